package state

import (
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestCreateFillsIn(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	c := create(0, "h2")
	c.Container.Labels = map[string]string{"a": "1", "none": ""}
	// Not the caller's to say.
	c.Container.State, c.Container.Operation, c.Container.Restarted = cluster.Running, "forged", 9
	s, ct := apply[*cluster.Container](t, s, c)
	want := cluster.Container{
		ID: 101, Spec: cluster.Spec{
			Name: "ct101", Hostname: "ct101", MAC: "02:76:7a:00:00:65",
			Template: "deb", Limits: cluster.Limits{RAM: gib, MilliCPU: 1000, Disk: 10 * gib, CPUUnits: 1024},
			Addresses: []string{"10.77.0.10/24"},
			Labels:    map[string]string{"a": "1"},
		}, Status: cluster.Status{
			Host: "h2", Generation: 1, Epoch: 1, Desired: cluster.WantStopped, State: cluster.Pending,
			Digest: digest("a"), UIDBase: 1048576, Created: at(3),
		},
	}
	if got, want := fmt.Sprintf("%+v", *ct), fmt.Sprintf("%+v", want); got != want {
		t.Errorf("created\n%s, want\n%s", got, want)
	}
	if s.Container(101) != ct || s.Find("101") != ct || s.Find("ct101") != ct || s.Find("nope") != nil ||
		s.Find("102") != nil {
		t.Error("it is not found by id and name")
	}
	if r := s.Reserved("h2"); r != (cluster.Resources{MilliCPU: 1000, RAM: gib, Disk: 10 * gib, Containers: 1}) {
		t.Errorf("reserved %+v", r)
	}
	if f := s.Free("h2"); f != (cluster.Resources{
		MilliCPU: 3000, RAM: 3 * gib, Disk: 90 * gib, Network: cluster.Unlimited, Containers: cluster.Unlimited - 1,
		Guaranteed: 4 * gib,
	}) {
		t.Errorf("free %+v", f)
	}
	if f := s.Free("nowhere"); f != (cluster.Resources{}) {
		t.Errorf("an unknown host has %+v free", f)
	}
	_, ct2 := apply[*cluster.Container](t, s, create(0, "h1"))
	if ct2.ID != 102 || ct2.UIDBase != 1048576+65536 || ct2.Addresses[0] != "10.77.0.11/24" {
		t.Errorf("the second one is %+v", ct2)
	}
}

func TestCTIDs(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	small := func(id int, name string) CreateContainer {
		c := create(id, "h1")
		c.Container.Limits = cluster.Limits{RAM: 64 * mib}
		c.Container.Name = name
		return c
	}
	s = must(t, s, small(0, ""), small(103, ""), small(500, "ct104"))
	for _, want := range []int{102, 105, 106} { // 103 is taken, the name ct104 too
		var ct *cluster.Container
		if s, ct = apply[*cluster.Container](t, s, small(0, "")); ct.ID != want {
			t.Errorf("got CTID %d, want %d", ct.ID, want)
		}
	}
	s = must(t, s, SetDesired{ID: 106, Desired: cluster.WantDestroyed}, RemoveContainer{106, "h1", 1})
	s, ct := apply[*cluster.Container](t, s, small(0, ""))
	if ct.ID != 107 {
		t.Errorf("a CTID was used again: %d", ct.ID)
	}
	g := ct.Generation
	s = must(t, s, begin("m", 107, "h1", "h2", g), CommitMigration{"m"}, FinishMigration{Operation: "m"},
		SetDesired{ID: 107, Desired: cluster.WantDestroyed}, RemoveContainer{107, "h2", g + 1})
	if _, ct = apply[*cluster.Container](t, s, small(107, "")); ct.Generation <= g+1 {
		t.Errorf("a CTID that is used again starts with generation %d, a removed copy had %d", ct.Generation, g+1)
	}
}

func TestCreateAddresses(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	for _, tc := range []struct{ ip, want string }{
		{"", "[10.77.0.10/24]"},
		{"auto", "[10.77.0.10/24]"},
		{"none", "[]"},
		{"10.77.0.20", "[10.77.0.20/24]"},
		{"10.77.0.10/24", "[10.77.0.10/24]"},
	} {
		c := create(0, "h1")
		c.IP = tc.ip
		if _, ct := apply[*cluster.Container](t, s, c); fmt.Sprint(ct.Addresses) != tc.want {
			t.Errorf("ip %q gave %v, want %s", tc.ip, ct.Addresses, tc.want)
		}
	}
}

func TestPoolRunsOut(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	c := create(0, "h1")
	c.Container.Limits = cluster.Limits{RAM: 4 * mib}
	for range 11 {
		s = must(t, s, c)
	}
	if _, _, err := s.Apply(c); err == nil {
		t.Fatal("a twelfth address was found in a pool of eleven")
	}
	s = must(t, s, SetDesired{ID: 103, Desired: cluster.WantDestroyed}, RemoveContainer{103, "h1", 1})
	if _, ct := apply[*cluster.Container](t, s, c); ct.Addresses[0] != "10.77.0.12/24" ||
		ct.UIDBase != 1048576+2*65536 {
		t.Errorf("the freed address and uid range were not given out again: %v %d", ct.Addresses, ct.UIDBase)
	}
}

func TestWithoutPool(t *testing.T) {
	s := must(t, NewState(), InitCluster{cluster.Settings{ID: "c"}, testHost(1)},
		PutTemplate{cluster.Template{Name: "deb", Digest: digest("a")}})
	if _, ct := apply[*cluster.Container](t, s, create(0, "h1")); len(ct.Addresses) != 0 {
		t.Errorf("addresses %v without a pool", ct.Addresses)
	}
	c := create(0, "h1")
	c.IP = "auto"
	if _, _, err := s.Apply(c); err == nil {
		t.Error("an address was found without a pool")
	}
}

// A replay must repeat every logged creation, or later containers would get other IDs.
func TestHugeSwapIsAccepted(t *testing.T) {
	c := create(0, "h1")
	c.Container.Limits.Swap = 1<<63 - 1
	must(t, must(t, NewState(), threeHosts()...), c)
}

func TestCreateRefusals(t *testing.T) {
	with := func(change func(*CreateContainer)) CreateContainer {
		c := create(0, "h1")
		change(&c)
		return c
	}
	ip := func(a string) CreateContainer { return with(func(c *CreateContainer) { c.IP = a }) }
	limits := func(l cluster.Limits) CreateContainer {
		return with(func(c *CreateContainer) { c.Container.Limits = l })
	}
	named := func(n string) CreateContainer { return with(func(c *CreateContainer) { c.Container.Name = n }) }
	one := []Command{create(101, "h1")}
	testRefusals(t, []refused{
		{"CTID too low", nil, create(100, "h1"), cluster.ErrInvalid, "100"},
		{"CTID negative", nil, create(-1, "h1"), cluster.ErrInvalid, "-1"},
		{"CTID too high", nil, create(1<<24, "h1"), cluster.ErrInvalid, "CTID"},
		{"CTID taken", one, create(101, "h2"), cluster.ErrConflict, "101"},
		{"name taken", one, named("ct101"), cluster.ErrConflict, `"ct101"`},
		{"name digits", nil, named("123"), cluster.ErrInvalid, "CTID"},
		{"name hostile", nil, named("../x"), cluster.ErrInvalid, "not a valid"},
		{"name upper case", nil, named("Web"), cluster.ErrInvalid, "lower-case"},
		{"name long", nil, named(fmt.Sprintf("%064d", 0)), cluster.ErrInvalid, "63"},
		{
			"hostname", nil, with(func(c *CreateContainer) { c.Container.Hostname = "a b" }), cluster.ErrInvalid,
			"host name",
		},
		{
			"template unknown", nil, with(func(c *CreateContainer) { c.Container.Template = "suse" }),
			cluster.ErrNotFound, `"suse"`,
		},
		{
			"digest unknown", nil, with(func(c *CreateContainer) { c.Container.Digest = digest("f") }),
			cluster.ErrNotFound, "template",
		},
		{
			"born destroyed", nil, with(func(c *CreateContainer) { c.Container.Desired = cluster.WantDestroyed }),
			cluster.ErrInvalid, "destroyed",
		},
		{"host unknown", nil, create(0, "h9"), cluster.ErrNotFound, `"h9"`},
		{
			"host cordoned",
			[]Command{SetHostState{Name: "h1", State: cluster.HostCordoned}},
			create(0, "h1"),
			cluster.ErrNoFit, "cordoned",
		},
		{"no memory at all", nil, limits(cluster.Limits{}), cluster.ErrInvalid, "4M"},
		{"too little memory", nil, limits(cluster.Limits{RAM: 4*mib - 1}), cluster.ErrInvalid, "at least 4M"},
		{"negative swap", nil, limits(cluster.Limits{RAM: gib, Swap: -1}), cluster.ErrInvalid, "swap"},
		{"few inodes", nil, limits(cluster.Limits{RAM: gib, Files: 1}), cluster.ErrInvalid, "inodes"},
		{
			"negative share of the network", nil, limits(cluster.Limits{RAM: gib, NetReserved: -1}), cluster.ErrInvalid,
			"reserved bandwidth",
		},
		{"negative cpu", nil, limits(cluster.Limits{RAM: gib, MilliCPU: -1}), cluster.ErrInvalid, "cpus"},
		{"negative disk", nil, limits(cluster.Limits{RAM: gib, Disk: -1}), cluster.ErrInvalid, "disk"},
		{"cpu units", nil, limits(cluster.Limits{RAM: gib, CPUUnits: 1}), cluster.ErrInvalid, "cpu units"},
		{
			"soft disk above hard", nil, limits(cluster.Limits{RAM: gib, Disk: gib, SoftDisk: gib + 1}),
			cluster.ErrInvalid, "soft disk limit",
		},
		{
			"soft above hard", nil, limits(cluster.Limits{RAM: gib, SoftRAM: gib + 1}), cluster.ErrInvalid,
			"soft memory limit",
		},
		{
			"mask and count", nil, limits(cluster.Limits{RAM: gib, CPUMask: "0", CPUCount: 1}), cluster.ErrInvalid,
			"choose one",
		},
		{"mask no list", nil, limits(cluster.Limits{RAM: gib, CPUMask: "0-"}), cluster.ErrInvalid, "invalid CPU mask"},
		{
			"mask backwards", nil, limits(cluster.Limits{RAM: gib, CPUMask: "3-1"}), cluster.ErrInvalid,
			"invalid CPU mask",
		},
		{"mask huge", nil, limits(cluster.Limits{RAM: gib, CPUMask: "0-8192"}), cluster.ErrInvalid, "invalid CPU mask"},
		{"numa no list", nil, limits(cluster.Limits{RAM: gib, NUMANodes: "x"}), cluster.ErrInvalid, "NUMA"},
		{
			"negative count", nil, limits(cluster.Limits{RAM: gib, CPUCount: -1}), cluster.ErrInvalid,
			"invalid CPU count",
		},
		{"few processes", nil, limits(cluster.Limits{RAM: gib, PIDs: 3}), cluster.ErrInvalid, "at least 8"},
		{"too many processes", nil, limits(cluster.Limits{RAM: gib, PIDs: 1<<60 + 1}), cluster.ErrInvalid, "too large"},
		{
			"too high a read rate", nil, limits(cluster.Limits{RAM: gib, ReadRate: 1<<60 + 1}), cluster.ErrInvalid,
			"too large",
		},
		{"too many iops", nil, limits(cluster.Limits{RAM: gib, WriteIOPS: 1<<60 + 1}), cluster.ErrInvalid, "too large"},
		{
			"too high a rate inwards", nil, limits(cluster.Limits{RAM: gib, NetIn: 1<<60 + 1}), cluster.ErrInvalid,
			"too large",
		},
		{"io weight", nil, limits(cluster.Limits{RAM: gib, IOWeight: 1001}), cluster.ErrInvalid, "I/O weight"},
		{"read rate", nil, limits(cluster.Limits{RAM: gib, ReadRate: 1}), cluster.ErrInvalid, "reading from"},
		{"write rate", nil, limits(cluster.Limits{RAM: gib, WriteRate: -1}), cluster.ErrInvalid, "writing to"},
		{"iops", nil, limits(cluster.Limits{RAM: gib, ReadIOPS: -1}), cluster.ErrInvalid, "operations per second"},
		{"rate inwards", nil, limits(cluster.Limits{RAM: gib, NetIn: 100}), cluster.ErrInvalid, "traffic to"},
		{"rate outwards", nil, limits(cluster.Limits{RAM: gib, NetOut: -1}), cluster.ErrInvalid, "traffic from"},
		{"too much memory", nil, limits(cluster.Limits{RAM: 5 * gib}), cluster.ErrNoFit, "memory: needs 5G, 4G free"},
		{"too much memory alongside others", one, limits(cluster.Limits{RAM: 3*gib + 1}), cluster.ErrNoFit, "memory"},
		{"too many cpus", nil, limits(cluster.Limits{RAM: gib, MilliCPU: 4001}), cluster.ErrNoFit, "cpu"},
		{"too much disk", nil, limits(cluster.Limits{RAM: gib, Disk: 101 * gib}), cluster.ErrNoFit, "disk"},
		{
			"huge", nil, limits(cluster.Limits{RAM: 1<<63 - 1, MilliCPU: 1<<63 - 1, Disk: 1<<63 - 1}), cluster.ErrNoFit,
			"memory",
		},
		{"ip no address", nil, ip("ten"), cluster.ErrInvalid, "invalid IP address"},
		{"ip outside", nil, ip("10.78.0.5"), cluster.ErrInvalid, "not in the address pool"},
		{"ip other family", nil, ip("fd00::5"), cluster.ErrInvalid, "not in the address pool"},
		{"ip mapped", nil, ip("::ffff:10.77.0.50"), cluster.ErrInvalid, "not in the address pool"},
		{"ip wrong length", nil, ip("10.77.0.50/16"), cluster.ErrInvalid, "prefix length"},
		{"ip gateway", nil, ip("10.77.0.1"), cluster.ErrInvalid, "gateway"},
		{"ip network", nil, ip("10.77.0.0"), cluster.ErrInvalid, "network's own"},
		{"ip broadcast", nil, ip("10.77.0.255"), cluster.ErrInvalid, "broadcast"},
		{
			"ip of a host",
			[]Command{UpdateHost{Name: "h2", Address: "10.77.0.15:1"}},
			ip("10.77.0.15"),
			cluster.ErrConflict, `host "h2"`,
		},
		{"ip before the first", nil, ip("10.77.0.9"), cluster.ErrInvalid, "10.77.0.10 to 10.77.0.20"},
		{"ip after the last", nil, ip("10.77.0.21"), cluster.ErrInvalid, "10.77.0.10 to 10.77.0.20"},
		{"ip taken", one, ip("10.77.0.10"), cluster.ErrConflict, "container 101"},
	})
}

// A disabled container is stopped, and nothing starts it: neither a user, nor its host's boot, nor a snapshot with
// memory.
func TestDisabled(t *testing.T) {
	yes, no := true, false
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	ct := *s.Container(101)
	ct.Snapshots = []cluster.Snapshot{{Name: "disk"}, {Name: "memory", Memory: true}}
	s.putContainer(&ct)
	running := must(t, s, SetDesired{ID: 101, Desired: cluster.WantRunning})
	s = must(t, s, SetContainer{ID: 101, Values: cluster.Values{"disabled": yes}})
	back := func(to string) Command {
		return BeginTask{Operation: cluster.Operation{
			ID: "t", Kind: cluster.OpSwitch, Container: 101, From: "h1", Generation: 1, Started: at(1),
			Task: &cluster.Task{Snapshot: to},
		}}
	}
	for _, r := range []struct {
		s *State
		c Command
	}{
		{running, SetContainer{ID: 101, Values: cluster.Values{"disabled": yes}}},
		{s, SetDesired{ID: 101, Desired: cluster.WantRunning}},
		{s, back("memory")},
	} {
		if next, _, err := r.s.Apply(r.c); !errors.Is(err, cluster.ErrConflict) || next != r.s {
			t.Errorf("%+v: %v", r.c, err)
		}
	}
	must(t, s, back("disk"))
	if booted := must(t, s,
		ReportContainer{
			ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped, Booted: true,
		}); booted.Container(101).Desired != cluster.WantStopped {
		t.Error("it is started with its host")
	}
	must(t, s, SetContainer{ID: 101, Values: cluster.Values{"disabled": no}},
		SetDesired{ID: 101, Desired: cluster.WantRunning})
}

func TestSetDesired(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	unchanged(t, s, SetDesired{ID: 101, Desired: cluster.WantStopped})
	s, ct := apply[*cluster.Container](t, s, SetDesired{ID: 101, Desired: cluster.WantRunning})
	if ct.Desired != cluster.WantRunning || ct.Epoch != 2 {
		t.Errorf("start gave %+v", ct)
	}
	s, ct = apply[*cluster.Container](t, s, SetDesired{ID: 101, Desired: cluster.WantRunning, Restart: true})
	if ct.Epoch != 3 {
		t.Errorf("restart gave epoch %d", ct.Epoch)
	}
	retry := SetDesired{ID: 101, Desired: cluster.WantRunning, Restart: true, IfFailed: true}
	unchanged(t, must(t, s, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Starting}), retry)
	retried := must(t, s, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Failed}, retry)
	if epoch := retried.Container(101).Epoch; epoch != 4 {
		t.Errorf("a start after a failure gave epoch %d", epoch)
	}
	locked := must(t, s, begin("m", 101, "h1", "h2", 1))
	unchanged(t, locked, SetDesired{ID: 101, Desired: cluster.WantRunning})
	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantDestroyed})
	unchanged(t, s, SetDesired{ID: 101, Desired: cluster.WantDestroyed})
}

func TestSetContainer(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	name, host := "web", "Web.Example"
	limits := cluster.Limits{RAM: 4 * gib, CPUUnits: 2048}
	old := s.Container(101)
	s, ct := apply[*cluster.Container](t, s, SetContainer{
		ID: 101, Labels: map[string]string{"tier": "1", "x": "2"},
		Values: merged(cluster.ValuesOf(limits), cluster.Values{"name": name, "hostname": host}),
	})
	if ct.Name != name || ct.Hostname != host || ct.Limits != limits || ct.Labels["tier"] != "1" ||
		s.Find("web") != ct || s.Find("ct101") != nil {
		t.Errorf("set gave %+v", ct)
	}
	if old.Name != "ct101" || old.Limits.RAM != gib {
		t.Error("the old container changed")
	}
	unchanged(t, s, SetContainer{
		ID: 101, Labels: map[string]string{"nope": ""},
		Values: merged(cluster.ValuesOf(limits), cluster.Values{"name": name}),
	})
	s, ct = apply[*cluster.Container](t, s, SetContainer{ID: 101, Labels: map[string]string{"tier": "", "y": "3"}})
	if !maps.Equal(ct.Labels, map[string]string{"x": "2", "y": "3"}) {
		t.Errorf("labels are %v", ct.Labels)
	}

	// The host has less than it promised.
	s = must(t, s, UpdateHost{Name: "h1", Capacity: cluster.Resources{MilliCPU: 4000, RAM: gib, Disk: 100 * gib}})
	less := cluster.Limits{RAM: 3 * gib, CPUUnits: 1024}
	if _, ct = apply[*cluster.Container](t, s,
		SetContainer{ID: 101, Values: cluster.ValuesOf(less)}); ct.Limits != less {
		t.Error("shrinking on an overcommitted host did not work")
	}
	more := cluster.Limits{RAM: 3 * gib, MilliCPU: 500, CPUUnits: 1024}
	if _, _, err := s.Apply(SetContainer{ID: 101, Values: cluster.ValuesOf(more)}); err != nil {
		t.Errorf("growing what is free on an overcommitted host: %v", err)
	}
}

func TestReportContainer(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	s, ct := apply[*cluster.Container](t, s,
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Failed, Detail: "no init"})
	if ct.State != cluster.Failed || ct.Detail != "no init" || ct.Restarted != 0 {
		t.Errorf("reported %+v", ct)
	}
	unchanged(t, s, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Failed, Detail: "no init"})
	_, ct = apply[*cluster.Container](t, s,
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running, Restarted: true})
	if ct.State != cluster.Running || ct.Detail != "" || ct.Restarted != 1 {
		t.Errorf("reported %+v", ct)
	}
}

func TestReturnOfAHostIsCountedOnce(t *testing.T) {
	report := func(state cluster.ContainerState, restarted bool) Command {
		return ReportContainer{
			ID: 101, Host: "h1", Generation: 1, State: state, Detail: "its host went down", Restarted: restarted,
		}
	}
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), report(cluster.Running, false))
	for range 2 { // the first answer was lost
		if s = must(t, s, report(cluster.Starting, true)); s.Container(101).Restarted != 1 {
			t.Errorf("it counts %d restarts", s.Container(101).Restarted)
		}
	}
	s = must(t, s, report(cluster.Running, false),
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running})
	if ct := s.Container(101); ct.Detail != "its host went down" {
		t.Errorf("while it runs it says %q", ct.Detail)
	}
	s = must(t, s, report(cluster.Running, false), report(cluster.Starting, true))
	if ct := s.Container(101); ct.Restarted != 2 || ct.Lost != "" {
		t.Errorf("after the second time it counts %d restarts, the last by %q", ct.Restarted, ct.Lost)
	}
}

func TestContainerRefusals(t *testing.T) {
	one := []Command{create(101, "h1"), create(102, "h1")}
	gone := append(one[:2:2], SetDesired{ID: 101, Desired: cluster.WantDestroyed})
	migrating := append(one[:2:2], begin("m", 101, "h1", "h2", 1))
	migrated := append(migrating[:3:3], CommitMigration{"m"})
	lim := func(l cluster.Limits) cluster.Values { l.CPUUnits = 1024; return cluster.ValuesOf(l) }
	testRefusals(t, []refused{
		{"desired: unknown", nil, SetDesired{ID: 101, Desired: cluster.WantRunning}, cluster.ErrNotFound, "101"},
		{"desired: nonsense", one, SetDesired{ID: 101, Desired: "flying"}, cluster.ErrInvalid, "flying"},
		{
			"restart to stopped", one,
			SetDesired{ID: 101, Desired: cluster.WantStopped, Restart: true},
			cluster.ErrInvalid, "restart",
		},
		{
			"destroy taken back", gone,
			SetDesired{ID: 101, Desired: cluster.WantRunning},
			cluster.ErrConflict,
			"destroyed",
		},
		{
			"stop while migrating", migrating,
			SetDesired{ID: 101, Desired: cluster.WantRunning},
			cluster.ErrLocked,
			"operation m",
		},
		{
			"destroy while migrating", migrating,
			SetDesired{ID: 101, Desired: cluster.WantDestroyed},
			cluster.ErrLocked, "operation m",
		},
		{
			"destroy before the migration has ended", migrated,
			SetDesired{ID: 101, Desired: cluster.WantDestroyed},
			cluster.ErrLocked, "operation m",
		},
		{"set: unknown", nil, SetContainer{ID: 101}, cluster.ErrNotFound, "101"},
		{
			"set while migrating", migrating,
			SetContainer{ID: 101, Values: cluster.Values{"name": "x"}},
			cluster.ErrLocked, "operation m",
		},
		{
			"set destroyed", gone,
			SetContainer{ID: 101, Values: cluster.Values{"name": "x"}},
			cluster.ErrConflict,
			"destroyed",
		},
		{
			"set taken name", one,
			SetContainer{ID: 101, Values: cluster.Values{"name": "ct102"}},
			cluster.ErrConflict, "102",
		},
		{
			"set without a check", one,
			SetContainer{ID: 101, Values: cluster.Values{"addresses": []string{"10.0.0.1/8"}}},
			cluster.ErrInvalid,
			"cannot be replaced",
		},
		{
			"set bad name", one,
			SetContainer{ID: 101, Values: cluster.Values{"name": ""}},
			cluster.ErrInvalid,
			"not a valid",
		},
		{
			"set bad hostname", one,
			SetContainer{ID: 101, Values: cluster.Values{"hostname": "-"}},
			cluster.ErrInvalid,
			"host name",
		},
		{
			"set too little", one,
			SetContainer{ID: 101, Values: lim(cluster.Limits{RAM: 1})},
			cluster.ErrInvalid,
			"memory",
		},
		{
			"set too much", one,
			SetContainer{ID: 101, Values: lim(cluster.Limits{RAM: 3*gib + 1})},
			cluster.ErrNoFit,
			"memory",
		},
		{
			"all or nothing", one,
			SetContainer{
				ID: 101, Labels: map[string]string{"a": "b"},
				Values: merged(lim(cluster.Limits{RAM: 9 * gib}), cluster.Values{"name": "fine"}),
			},
			cluster.ErrNoFit, "memory",
		},
		{
			"report: unknown", nil,
			ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running},
			cluster.ErrNotFound, "101",
		},
		{
			"report: not the owner", one,
			ReportContainer{ID: 101, Host: "h2", Generation: 1, State: cluster.Running},
			cluster.ErrStale, `"h1"`,
		},
		{
			"report: old generation", migrated,
			ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running},
			cluster.ErrStale,
			"generation 2",
		},
		{
			"report: unknown state", one,
			ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Unknown},
			cluster.ErrInvalid, "unknown",
		},
		{"remove: unknown", nil, RemoveContainer{101, "h1", 1}, cluster.ErrNotFound, "101"},
		{"remove: wanted", one, RemoveContainer{101, "h1", 1}, cluster.ErrConflict, "stopped"},
		{"remove: not the owner", gone, RemoveContainer{101, "h2", 1}, cluster.ErrStale, `"h1"`},
		{"remove: other generation", gone, RemoveContainer{101, "h1", 2}, cluster.ErrStale, "generation 1"},
	})
}

func merged(a, b cluster.Values) cluster.Values {
	maps.Copy(a, b)
	return a
}
