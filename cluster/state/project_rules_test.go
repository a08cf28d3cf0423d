package state

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func withRules(r cluster.ProjectRules) Command { return SetQuota{Project: "acme", Rules: &r} }

func granting(network string) Command {
	return withRules(cluster.ProjectRules{Networks: map[string]int64{cluster.DefaultNetwork: 0, network: 0}})
}

func cloneOf(s *State, id int, snapshot string) BeginTask {
	clone := taskOn(id, cluster.OpClone, cluster.Task{Snapshot: snapshot})
	clone.Clone.Limits, clone.Clone.Network = s.Container(id).Limits, s.Container(id).Network
	return clone
}

// origins returns a cluster in which acme/web (101) exists and 102 is in the trash, and one command for each way in
// which a container like them comes to be.
func origins(t *testing.T) (*State, map[string]Command) {
	s := must(t, must(t, NewState(), threeHosts()...), addTarget(), addProject("acme", cluster.Quota{}),
		createIn("acme", 101, "web"), createIn("acme", 102, "old"), TrashContainer{ID: 102, At: at(4)})
	m := s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, at(9))
	orphan := cluster.Orphan{ID: "o", Host: "h1", Name: "found", Record: s.ContainerRecord(s.Container(101))}
	return s, map[string]Command{
		"create":  createIn("acme", 103, "new"),
		"clone":   cloneOf(s, 101, ""),
		"restore": beginRestore("r", *m, cluster.RestoreOptions{Host: "h2", Name: "copy"}),
		"adopt":   AdoptOrphan{Orphan: orphan, At: at(9)},
		"trash":   RestoreContainer{ID: 102},
	}
}

func TestRulesHoldHoweverAContainerComesToBe(t *testing.T) {
	s, all := origins(t)
	for name, c := range all {
		t.Run(name, func(t *testing.T) {
			must(t, s, c)
			refuses(t, must(t, s, withRules(cluster.ProjectRules{Maxima: cluster.Values{"disk": gib}})), c,
				cluster.ErrQuota)
			slow := must(t, s, withRules(cluster.ProjectRules{Maxima: cluster.Values{"net_out": cluster.BitRate(1e6)}}))
			switch name {
			case "create":
				refuses(t, slow, c, cluster.ErrQuota)
			case "clone":
				slow = must(t, slow, cloneOf(slow, 101, ""))
			default:
				slow = must(t, slow, c)
			}
			for _, ct := range slow.Containers() {
				if ct.NetOut != 1e6 {
					t.Errorf("%s may send %s", ct.Ref(), ct.NetOut)
				}
			}
			refuses(t, must(t, s, withRules(cluster.ProjectRules{Networks: map[string]int64{}})), c, cluster.ErrQuota)
			if name == "trash" { // it has kept its address, which counts for the quota
				return
			}
			two := map[string]int64{cluster.DefaultNetwork: 2}
			refuses(t, must(t, s, withRules(cluster.ProjectRules{Networks: two})), c, cluster.ErrQuota)
			must(t, s, withRules(cluster.ProjectRules{Networks: map[string]int64{cluster.DefaultNetwork: 3}}), c)
		})
	}
}

func TestSecondInterfaceIsClonedButNotMultipliedUnderAMaximum(t *testing.T) {
	s, _ := origins(t)
	create := createIn("acme", 110, "two")
	create.Container.NICs = []cluster.NIC{{Name: "eth1"}}
	s = must(t, s, create)
	cloned := must(t, s, cloneOf(s, 110, ""))
	if was, is := s.Container(110).NICs[0], cloned.Container(cloned.Operation("task").Task.Clone).NICs; len(is) != 1 ||
		is[0].MAC == was.MAC || len(is[0].Addresses) != len(was.Addresses) || is[0].Addresses[0] == was.Addresses[0] {
		t.Errorf("the original has %+v, and the clone has %+v", was, is)
	}
	s = must(t, s, withRules(cluster.ProjectRules{Maxima: cluster.Values{"net_out": cluster.BitRate(1e6)}}))
	refuses(t, s, cloneOf(s, 110, ""), cluster.ErrQuota)
	refuses(t, must(t, s, TrashContainer{ID: 110, At: at(5)}), RestoreContainer{ID: 110}, cluster.ErrQuota)
}

func TestCopyOfADisabledContainerIsDisabled(t *testing.T) {
	s, all := origins(t) // the backup and the orphan are older than the lock
	s = must(t, s, SetContainer{ID: 101, Values: cluster.Values{"disabled": true}})
	for _, name := range []string{"clone", "restore", "adopt"} {
		if c := must(t, s, all[name]).Container(103); !c.Disabled {
			t.Errorf("%s: the copy is enabled", name)
		}
	}
}

func TestLoweredMaximumShrinksNothing(t *testing.T) {
	s, all := origins(t)
	set := func(key string, value any) Command { return SetContainer{ID: 101, Values: cluster.Values{key: value}} }
	s = must(t, s, taskOn(101, cluster.OpSnapshot, cluster.Task{Snapshot: "big"}), EndTask{Operation: "task"},
		withRules(cluster.ProjectRules{Maxima: cluster.Values{
			"ram": 256 * mib, "disk": gib, "swap": int64(0), "io_weight": int64(100), "pids": int64(99),
		}}))
	inPlace := all["restore"].(BeginRestore)
	inPlace.Options = cluster.RestoreOptions{Host: "h2", Replace: true}
	must(t, s, inPlace)
	s = must(t, s, set("description", "x"), set("ram", 512*mib), set("disk", 5*gib), set("pids", 100))
	back := taskOn(101, cluster.OpSwitch, cluster.Task{Snapshot: "big"})
	back.Operation.ID = "switch"
	for _, c := range []Command{
		set("ram", gib), set("swap", mib), set("io_weight", 101), set("pids", 0), set("disk", 0), back,
	} {
		refuses(t, s, c, cluster.ErrQuota)
	}
}

func TestInvalidRules(t *testing.T) {
	s, _ := origins(t)
	for _, r := range []cluster.ProjectRules{
		{Maxima: cluster.Values{"name": "x"}},
		{Maxima: cluster.Values{"cpu_mask": "0"}},
		{Maxima: cluster.Values{"ram": "1G"}},
		{Maxima: cluster.Values{"net_in": cluster.BitRate(1)}},
		{Maxima: cluster.Values{"pids": int64(9)}, Defaults: cluster.Values{"pids": int64(0)}},
		{Networks: map[string]int64{"x": -1}},
		{Firewall: &cluster.Firewall{In: "maybe"}},
	} {
		refuses(t, s, withRules(r), cluster.ErrInvalid)
	}
}

func TestNetworkGrants(t *testing.T) {
	s, _ := origins(t)
	attach := func(name, network, ip string) Command {
		return SetContainer{ID: 101, NICAdd: []cluster.NIC{{Name: name, Network: network, Addresses: []string{ip}}}}
	}
	s = must(t, s, overlayIn("", "shared", "10.8.0"), overlayIn("acme", "own", "10.9.0"), attach("eth1", "own", "auto"))
	refuses(t, s, attach("eth2", "shared", "none"), cluster.ErrQuota)
	s = must(t, s, granting("shared"))
	again := must(t, s, DropNetwork{"shared"}, overlayIn("", "shared", "10.8.0"))
	refuses(t, again, attach("eth2", "shared", "auto"), cluster.ErrQuota)

	s = must(t, s, attach("eth2", "shared", "auto"), withRules(cluster.ProjectRules{Networks: map[string]int64{}}),
		SetDesired{ID: 101, Desired: cluster.WantRunning})
	refuses(t, s, SetContainer{ID: 101, IP: new("10.77.0.19")}, cluster.ErrQuota)

	s = must(t, s, withRules(cluster.ProjectRules{Maxima: cluster.Values{"net_in": cluster.BitRate(1e6)}}))
	refuses(t, s, attach("eth3", "default", "auto"), cluster.ErrQuota)
}

func TestSuspendedProject(t *testing.T) {
	running := func(c *cluster.Container) { c.Desired, c.RAM, c.MilliCPU = cluster.WantRunning, 64*mib, 100 }
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{}),
		createIn("acme", 101, "runs", running), createIn("acme", 102, "stopped"),
		createIn("acme", 103, "migrates", running), begin("m", 103, "h1", "h2", 1),
		createIn("acme", 104, "sleeps", running), ReportSleep{ID: 104, Host: "h1", Generation: 1, Epoch: 1},
		createIn("acme", 105, "locked", running), createIn("acme", 106, "halted", running),
		createIn("", 107, "other", running))
	want := func(text string) {
		t.Helper()
		var got []string
		for _, c := range s.Containers() {
			got = append(got, string(c.Desired))
		}
		if strings.Join(got, " ") != text {
			t.Fatalf("the desired states are %v, want %s", got, text)
		}
		if again, err := ReadState(strings.NewReader(dump(t, s))); err != nil || dump(t, again) != dump(t, s) {
			t.Fatalf("a snapshot has changed the state: %v", err)
		}
	}
	suspend := SuspendProject{"acme", &cluster.Suspension{Since: at(6)}}
	s = must(t, s, suspend, suspend)
	want("stopped stopped running stopped stopped stopped running")
	s = must(t, s, CommitMigration{"m"}, FinishMigration{Operation: "m", At: at(7)},
		ReportContainer{ID: 102, Host: "h1", Generation: 1, State: cluster.Starting, Booted: true},
		SetContainer{ID: 105, Values: cluster.Values{"disabled": true}},
		SetDesired{ID: 106, Desired: cluster.WantStopped})
	want("stopped stopped stopped stopped stopped stopped running")
	refuses(t, s, SetDesired{ID: 101, Desired: cluster.WantRunning}, cluster.ErrConflict)
	refuses(t, s, createIn("acme", 108, "new", running), cluster.ErrConflict)
	refuses(t, s, SuspendProject{"default", suspend.Suspension}, cluster.ErrInvalid)

	s = must(t, s, taskOn(101, cluster.OpSnapshot, cluster.Task{Snapshot: "s"}), SuspendProject{Project: "acme"})
	want("stopped stopped running running stopped stopped running")
	s = must(t, s, EndTask{Operation: "task"})
	want("running stopped running running stopped stopped running")
	for _, c := range s.Containers() {
		if c.Held != "" {
			t.Errorf("%s is still held", c.Ref())
		}
	}
}
