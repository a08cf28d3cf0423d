package state

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// checkInvariants checks what must be true of every state that commands can lead to.
func checkInvariants(t interface{ Errorf(string, ...any) }, s *State) {
	addresses, macs, names := map[string]int{}, map[string]int{}, map[string]int{}
	uids := map[uint32]int{}
	taken := func(what string, by, other int) {
		if other != 0 {
			t.Errorf("containers %d and %d share %s", by, other, what)
		}
	}
	reserved := map[string]cluster.Resources{}
	if derived := s.containers; !sameTable(derived, rebuilt(s)) {
		t.Errorf("what is derived from the containers is not what one gets from them anew")
	}
	for _, c := range s.Containers() {
		id := c.ID
		if s.Container(id) != c || id < cluster.FirstCTID || id > s.highID {
			t.Errorf("container %d is kept as %d, the highest CTID is %d", c.ID, id, s.highID)
		}
		for _, a := range c.Addresses {
			taken("the address "+a, id, addresses[a])
			addresses[a] = id
		}
		taken("the MAC "+c.MAC, id, macs[c.MAC])
		if !c.InTrash() {
			taken("the name "+c.Name, id, names[c.Key()])
			names[c.Key()] = id
		}
		taken("a uid range", id, uids[c.UIDBase])
		macs[c.MAC], uids[c.UIDBase] = id, id
		if c.UIDBase < 1<<20 || c.UIDBase%65536 != 0 {
			t.Errorf("container %d has uid base %d", id, c.UIDBase)
		}
		if s.hosts[c.Host] == nil && !c.Waiting() {
			t.Errorf("container %d is owned by %q, which does not exist", id, c.Host)
		}
		if c.Generation == 0 || c.Epoch == 0 {
			t.Errorf("container %d has generation %d and epoch %d", id, c.Generation, c.Epoch)
		}
		reserved[c.Host] = reserved[c.Host].Add(c.Need())
		checkLock(t, s, c, reserved)
		checkStandby(t, s, c, reserved)
	}
	for _, o := range s.operations {
		if c := s.Container(o.Container); o.Kind == cluster.OpMigrate && !o.Final() &&
			(c == nil || c.Operation != o.ID) {
			t.Errorf("migration %s is %s but does not hold container %d", o.ID, o.Status, o.Container)
		}
	}
	checkGroups(t, s)
	checkProjects(t, s)
	checkVolumes(t, s)
	for name := range s.hosts {
		if s.Reserved(name) != reserved[name] {
			t.Errorf("host %s has %+v reserved, counted %+v", name, s.Reserved(name), reserved[name])
		}
	}
}

// checkGroups checks that no host has more members of a group than any member allows.
func checkGroups(t interface{ Errorf(string, ...any) }, s *State) {
	on := map[string]map[string]int{}
	add := func(host string, c *cluster.Container) {
		if on[host] == nil {
			on[host] = map[string]int{}
		}
		on[host][c.Group()]++
	}
	for _, c := range s.Containers() {
		if c.InTrash() || c.Waiting() {
			continue
		}
		if c.HA.TakenOver == c.Generation {
			return // a failover does not wait for a member that arrived after the standby
		}
		add(c.Host, c)
		if o := s.operations[c.Operation]; o != nil && o.To != c.Host {
			add(o.To, c)
		}
	}
	for _, c := range s.Containers() {
		if r := c.Rules; !c.InTrash() && r.MaxPerHost > 0 && on[c.Host][c.Group()] > r.MaxPerHost {
			t.Errorf("host %s has %d of group %s, container %d allows %d", c.Host, on[c.Host][c.Group()], r.Group, c.ID,
				r.MaxPerHost)
		}
	}
}

// checkVolumes checks that one container at a time may write to a volume, and that each has the directory that is the
// volume.
func checkVolumes(t interface{ Errorf(string, ...any) }, s *State) {
	writers := map[string]int{}
	for _, c := range s.Containers() {
		for _, m := range c.Mounts {
			v := s.Volume(cluster.Qualify(c.Project, m.Volume))
			if v == nil || m.Source != v.Source {
				t.Errorf("container %d has %+v of the volume %+v", c.ID, m, v)
				continue
			}
			if c.InTrash() {
				continue
			}
			other := s.volumeUser(v, c.ID, false)
			stays := v.Managed() && other != nil && !other.InTrash() || !v.Managed() && v.Host != ""
			if m.Shared != (!v.Managed() && v.Host == "") || stays && c.Rules.Pinned != cmp.Or(v.Host, c.Rules.Pinned,
				"none") || v.Managed() && c.Host != "" && c.Host != v.Host {
				t.Errorf("container %d on %s is pinned to %q and has %+v of the volume %+v", c.ID, c.Host,
					c.Rules.Pinned, m, v)
			}
			if m.ReadOnly {
				continue
			}
			if other := writers[v.Key()]; other != 0 {
				t.Errorf("containers %d and %d write to volume %s", other, c.ID, m.Volume)
			}
			writers[v.Key()] = c.ID
		}
	}
}

// rebuilt recomputes all derived state from the containers.
func rebuilt(s *State) table {
	n := *s
	n.containers = newTable()
	for _, c := range s.Containers() {
		n.putContainer(c)
	}
	return n.containers
}

func sameTable(a, b table) bool {
	return sameTree(a.byName, b.byName) && sameTree(a.byHost, b.byHost) && sameTree(a.use, b.use) &&
		sameTree(a.addresses, b.addresses) && sameTree(a.uids, b.uids) && sameTree(a.digests, b.digests) &&
		sameTree(a.groups, b.groups) &&
		sameTree(a.ha, b.ha) && sameTree(a.projects, b.projects)
}

func sameTree[T any](a, b tree[T]) bool {
	same := a.len() == b.len()
	a.walk(nil, func(k []byte, v T) bool {
		w, ok := b.get(k)
		same = same && ok && reflect.DeepEqual(v, w)
		return !same
	})
	return same
}

// checkLock checks a container against its migration, and counts what that reserves on the target.
func checkLock(
	t interface{ Errorf(string, ...any) }, s *State, c *cluster.Container, reserved map[string]cluster.Resources,
) {
	if c.Operation == "" {
		return
	}
	o := s.operations[c.Operation]
	switch {
	case o != nil && o.Kind == cluster.OpClone && o.Task.Clone == c.ID && !o.Final():
	case o != nil && operation.KindOf(o).RunsOn == operation.Owner:
		if o.Final() || o.Container != c.ID || c.Host != o.From || c.Generation != o.Generation {
			t.Errorf("container %d (%s, %d) is locked by %+v", c.ID, c.Host, c.Generation, o)
		}
	case o == nil || o.Final() || o.Container != c.ID:
		t.Errorf("container %d is locked by %+v", c.ID, o)
	case o.Status == cluster.OpRunning:
		if c.Host != o.From || c.Generation != o.Generation || s.hosts[o.To] == nil {
			t.Errorf("container %d (%s, %d) does not match its migration %+v", c.ID, c.Host, c.Generation, o)
		}
		reserved[o.To] = reserved[o.To].Add(c.Need())
	case c.Host != o.To || c.Generation != o.Generation+1:
		t.Errorf("container %d (%s, %d) does not match its committed migration %+v", c.ID, c.Host, c.Generation, o)
	}
}

// drawCommand draws a command that is often, not always, acceptable.
func drawCommand(t *rapid.T, s *State, step int) Command {
	id := rapid.IntRange(101, 104).Draw(t, "id")
	host := rapid.SampledFrom([]string{"h1", "h2", "h3", "h4"}).Draw(t, "host")
	op := fmt.Sprintf("m%d", rapid.IntRange(0, 40).Draw(t, "op"))
	owner, generation := host, uint64(1)
	if c := s.Container(id); c != nil && rapid.IntRange(0, 9).Draw(t, "forge") < 9 {
		owner, generation = c.Host, c.Generation
		if rapid.IntRange(0, 3).Draw(t, "ha") == 3 {
			return drawHACommand(t, c, host, step)
		}
		if c.Operation != "" {
			op = c.Operation
			if rapid.Bool().Draw(t, "continue") {
				return rapid.SampledFrom([]Command{
					CommitMigration{op},
					FinishMigration{Operation: op, Result: cluster.MoveResult{Restarted: step%2 == 0}, At: at(step)},
					AbortMigration{Operation: op, At: at(step)},
					EndTask{Operation: op, At: at(step)},
				}).Draw(t, "next")
			}
		}
	}
	limits := cluster.Limits{
		RAM:      rapid.Int64Range(0, 24).Draw(t, "ram") * 100 * mib,
		MilliCPU: cluster.Millicores(rapid.Int64Range(0, 20).Draw(t, "cpu") * 100), CPUUnits: 1024,
		Disk: rapid.Int64Range(0, 40).Draw(t, "disk") * gib,
	}
	name := rapid.SampledFrom([]string{"", "web", "db", "ct103"}).Draw(t, "name")
	c := create(rapid.SampledFrom([]int{0, 0, id}).Draw(t, "ctid"), host)
	c.Container.Limits, c.Container.Name = limits, name
	c.Container.Rules = cluster.Rules{
		Group:     rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "group"),
		Guarantee: rapid.Int64Range(0, 8).Draw(t, "guarantee") * 100 * mib,
		Pinned:    rapid.SampledFrom([]string{"", "", "", host}).Draw(t, "pinned"),
	}
	if c.Container.Rules.Group != "" {
		c.Container.Rules.MaxPerHost = rapid.IntRange(0, 2).Draw(t, "max per host")
	}
	volumes := []cluster.Mount{
		{Volume: "data", Path: "/data"},
		{Volume: "site", Path: "/site", ReadOnly: step%3 == 0},
		{Volume: "own", Path: "/own", ReadOnly: step%7 == 0},
	}
	if step%4 == 0 {
		c.Container.Mounts = volumes[step/4%3:][:1]
	}
	c.Container.RPOMS = rapid.SampledFrom([]cluster.Millis{0, 0, 5000}).Draw(t, "rpo")
	capacity := int64(rapid.IntRange(0, 4).Draw(t, "max containers"))
	c.IP = rapid.SampledFrom([]string{"", "none", "10.77.0.12", "10.77.0.1"}).Draw(t, "ip")
	desired := rapid.SampledFrom([]cluster.Desired{
		cluster.WantRunning, cluster.WantStopped, cluster.WantDestroyed,
	}).Draw(t, "desired")
	tok, plan := fmt.Sprintf("x%d", step%5), fmt.Sprintf("d%d", step/20)
	return rapid.SampledFrom([]Command{
		c, c, c,
		CreateContainers{
			Specs: []cluster.Container{
				c.Container, {
					Spec:   cluster.Spec{Template: "deb", Limits: limits},
					Status: cluster.Status{Desired: cluster.WantRunning},
				},
			},
			Items: []NewContainer{
				{Spec: step % 3, Host: host, IP: c.IP},
				{Name: name, Spec: step % 2, Waits: true},
				{Host: host, Standby: []string{"", "h2"}[step/2%2]},
			},
		},
		CreateContainers{
			Specs: []cluster.Container{c.Container},
			Items: []NewContainer{
				{Host: host, IP: c.IP}, {Host: host}, {Name: name, Host: host}, {Host: host}, {Host: host},
			},
			Parts: [][]int{{3, 2}, {1, 4}, {5}, {3, 1}}[step%4],
		},
		PlaceContainer{ID: id, Host: host, At: at(step)},
		SetDesired{ID: id, Desired: desired, Restart: step%3 == 0},
		SetContainer{ID: id, Labels: map[string]string{name: "x"}, Values: cluster.ValuesOf(limits)},
		SetContainer{ID: id, Values: cluster.Values{"name": name}},
		SetHost{Name: host, Power: &[]cluster.Power{{}, {Method: cluster.PowerCommand, Hook: "pdu"}}[min(step%3, 1)]},
		SetContainer{ID: id, Values: cluster.ValuesOf(c.Container.Rules)},
		SetHost{Name: host, MaxContainers: &capacity, Reserve: &cluster.Resources{RAM: capacity * 100 * mib}},
		AddNetwork{cluster.Network{
			Name: "inner", Kind: cluster.NetworkOverlay,
			Pools: []cluster.AddressPool{{Prefix: "10.9.0.0/24", First: "10.9.0.2", Last: "10.9.0.9"}},
		}},
		DropNetwork{"inner"},
		[]Command{
			AddNetwork{cluster.Network{
				Name: "inner", Kind: cluster.NetworkOverlay, NAT: true,
				Pools: []cluster.AddressPool{
					{Prefix: "10.9.0.0/24", First: "10.9.0.2", Last: "10.9.0.9", Gateway: "10.9.0.1"},
				},
			}},
			SetFloating{"inner", []string{"192.0.2.9"}[step/3%2:]},
			ClaimFloating{
				Network: "inner", Term: uint64(1 + step/3%2), Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")},
				Host: host,
			},
		}[step%3],
		AddVolume{
			[]cluster.Volume{
				{Name: "data", Source: "/srv/data", Host: host},
				{Name: "site", Source: "/mnt/site"},
				{Name: "own", Source: "own.1", Size: 100 * mib},
			}[step%3],
		},
		DropVolume{[]string{"data", "own"}[step%2]},
		ResizeVolume{"own", int64(step%3) << 28},
		[]Command{
			SetContainer{ID: id, MountAdd: volumes[step/2%3:][:1]},
			SetContainer{ID: id, MountDel: []string{volumes[step/2%3].Path}},
		}[step%2],
		SetContainer{
			ID: id, Features: map[string]bool{cluster.FeatureNesting: step%3 > 0, cluster.FeatureTUN: step%2 > 0},
			Scripts: cluster.Scripts{cluster.ScriptStart: {Text: name}},
		},
		AddPool{"", cluster.AddressPool{Prefix: "fd00::/64", First: "fd00::1", Last: "fd00::4"}},
		SetContainer{ID: id, IP: &c.IP},
		SetContainer{
			ID: id, IPAdd: []string{
				rapid.SampledFrom([]string{autoAddress, autoAddress6, "10.77.0.13", "fd00::2"}).Draw(t, "ip-add"),
			},
		},
		SetContainer{ID: id, IPDel: []string{"10.77.0.13"}},
		SetPolicy{cluster.Policy{Placement: cluster.Pack, RAMPercent: 100 + capacity*20}},
		ReportContainer{ID: id, Host: owner, Generation: generation, State: cluster.Running, Restarted: step%4 == 0},
		ReportPreflight{
			ID: id, Host: owner, Generation: generation,
			Result: cluster.NewPreflightResult(make([]cluster.Blocker, step%11)),
		},
		RemoveContainer{id, owner, generation},
		begin(op, id, owner, host, generation), begin(op, id, owner, host, generation),
		CommitMigration{op},
		CommitMigration{op},
		AbortMigration{Operation: op, At: at(step)},
		FinishMigration{
			Operation: op, Result: cluster.MoveResult{Restarted: step%2 == 0},
			At: at(step),
		},
		SetHostState{
			Name: host, Settled: step%2 == 0,
			State: rapid.SampledFrom([]cluster.HostState{
				cluster.HostActive, cluster.HostActive, cluster.HostActive, cluster.HostCordoned, cluster.HostParking,
			}).Draw(t, "state"),
		},
		RemoveHost{Name: host},
		AddToken{cluster.Token{ID: tok, Hash: "h", Created: at(step), Expires: at(step + 13)}},
		AddHost{Host: testHost(1 + step%4), TokenID: tok, At: at(step)},
		PutTemplate{cluster.Template{Name: "deb", Digest: digest(string("ab"[step%2])), Hosts: []string{host}}},
		AddTemplateCopy{digest("a"), host},
		RemoveTemplateCopy{digest("a"), host},
		DropTemplate{Name: "deb"},
		BeginPlan{cluster.Operation{
			ID: plan, Kind: cluster.OpDrain, Plan: cluster.Plan{Host: host, Steps: make([]cluster.Move, 2)},
		}},
		StepPlan{Operation: plan, Step: step % 3, Migration: op, Status: "done"},
		SetPlan{
			Operation: plan,
			Status: rapid.SampledFrom([]cluster.OperationStatus{
				cluster.OpRunning, cluster.OpPaused, cluster.OpDone,
			}).Draw(t, "plan"),
		},
		ExtendPlan{Operation: plan, Known: 2, Steps: make([]cluster.Move, step%2)},
		EndPlan{plan, cluster.OpDone, "", at(step)},
		drawTask(t, cluster.Operation{ID: op, Container: id, From: owner, Generation: generation}, c.Container),
		EndTask{Operation: op, Error: name, At: at(step)},
		TrashContainer{ID: id, At: at(step + 1)},
		RestoreContainer{ID: id, Name: name},
		[]Command{TickTrash{}, ReportData{ID: id, Created: at(3), Host: owner, Volumes: []string{"own.1"}}}[min(step%4,
			1)],
		AdoptOrphan{At: at(step), AdoptOptions: cluster.AdoptOptions{Name: name}, Orphan: cluster.Orphan{
			ID: op, Name: "found", Host: host,
			Record: cluster.OwnerRecord{Settings: cmp.Or(s.Container(id), &c.Container)},
		}},
	}).Draw(t, "command")
}

// checkStandby checks that a standby could take its container over, and counts what it reserves.
func checkStandby(
	t interface{ Errorf(string, ...any) }, s *State, c *cluster.Container, reserved map[string]cluster.Resources,
) {
	if c.NeedsStandby() && s.HABlocker(c) != "" {
		t.Errorf("container %d is highly available, although %s", c.ID, s.HABlocker(c))
	}
	if h := c.HA; h.Ready && h.CopyLost || h.Failover.Pending() && !h.Ready {
		t.Errorf("container %d could fail over without a copy: %+v", c.ID, h)
	}
	if h := s.hosts[c.HA.Replaced]; c.HA.Replaced != "" &&
		(h == nil || h.State == cluster.HostParking || !c.AwaitsStandby()) {
		t.Errorf("container %+v has its replaced copy on %+v", c, h)
	}
	host := c.HA.Standby
	if host == "" {
		if c.HA.Leased() || c.HA.Failover.Pending() {
			t.Errorf("container %d has no standby, but %+v", c.ID, c.HA)
		}
		return
	}
	if h := s.hosts[host]; h == nil || !h.State.Awake() || host == c.Host || !c.NeedsStandby() && !c.InTrash() ||
		c.NeedsPowerMethod() && !cluster.PowerConstraint().Holds(h) {
		t.Errorf("container %+v has its standby on %+v", c, h)
	}
	if o := s.ActiveMigration(c.ID); o == nil || o.To != host {
		reserved[host] = reserved[host].Add(c.Need())
	}
}

// drawHACommand draws a command about the standby of c, most often the next one on the way to a failover.
func drawHACommand(t *rapid.T, c *cluster.Container, host string, step int) Command {
	h := c.HA
	report := ReportCopy{
		ID: c.ID, Host: h.Standby, Generation: c.Generation, Serial: h.Serial, Layout: c.DiskLayout(),
		Usable: step%3 == 0,
	}
	all := []Command{
		SetContainer{ID: c.ID, Values: cluster.Values{"rpo": cluster.Millis(5000)}},
		AssignStandby{ID: c.ID, Serial: h.Serial, Host: host},
		ReportStandby{
			ID: c.ID, Host: c.Host, Generation: c.Generation, Serial: h.Serial, Layout: c.DiskLayout(),
			Lagging: step%2 == 0,
		},
		BeginFailover{ID: c.ID, Host: c.Host, Generation: c.Generation},
		CommitFailover{ID: c.ID, Host: h.Standby, Attempt: h.Failover.Attempt},
		AbortFailover{ID: c.ID, Host: c.Host, Attempt: h.Failover.Attempt},
		SetContainer{ID: c.ID, Standby: &host, Values: cluster.Values{"rpo": cluster.Millis(step % 2)}},
		report, report,
		ReportLag{
			ID: c.ID, Host: c.Host, Generation: c.Generation, Serial: h.Serial, Layout: c.DiskLayout(),
			Stale: step%2 == 0,
		},
		BlockFailover{ID: c.ID, Host: h.Standby, Attempt: h.Failover.Attempt, Why: "full"},
		ReportDiskFault{
			ID: c.ID, Host: c.Host, Generation: c.Generation,
			Fault: cluster.DiskFault{Reason: "errors", Epoch: c.Epoch},
		},
	}
	next := all[slices.Index([]bool{c.HighlyAvailable(), h.Standby != "", h.Ready, h.Failover.Pending(), false}, false)]
	return rapid.SampledFrom(append(slices.Repeat([]Command{next}, len(all)), all...)).Draw(t, "ha command")
}

// drawTask draws a command that starts a local operation.
func drawTask(t *rapid.T, op cluster.Operation, clone cluster.Container) Command {
	op.Kind = rapid.SampledFrom(operation.Tasks()).Draw(t, "kind")
	op.Task = &cluster.Task{
		Snapshot: rapid.SampledFrom([]string{"", "one"}).Draw(t, "snapshot"), Memory: rapid.Bool().Draw(t, "memory"),
	}
	if op.Kind == cluster.OpReinstall && rapid.Bool().Draw(t, "other template") {
		op.Task.Template = "deb"
	}
	return BeginTask{Operation: op, Clone: clone}
}

// Whatever commands arrive in whatever order, the invariants hold, refused ones change nothing, older states never
// change, nothing is overcommitted, and a replica that reads commands or a snapshot from the wire is the same.
func TestAnySequenceOfCommands(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := NewState()
		for _, c := range threeHosts() {
			s, _, _ = s.Apply(c)
		}
		projects := rapid.Bool().Draw(t, "projects")
		if projects {
			s, _, _ = s.Apply(AddProject{cluster.Project{Name: "acme"}})
		}
		replica := s
		for step := range rapid.IntRange(1, 60).Draw(t, "steps") {
			c := drawInProjects(t, s, step, projects)
			before := snapshotOf(t, s)
			next, _, err := s.Apply(c)
			if snapshotOf(t, s) != before {
				t.Fatalf("%T changed the old state", c)
			}
			if err != nil && next != s {
				t.Fatalf("%T was refused (%v) and yet returned another state", c, err)
			}
			checkInvariants(t, next)
			checkCapacity(t, s, next)
			checkOwners(t, c, s, next)
			checkQuotas(t, c, err, s, next)
			replica = sendTo(t, replica, c)
			s = next
		}
		text := snapshotOf(t, s)
		if snapshotOf(t, replica) != text {
			t.Fatal("a replica that read the commands from the wire differs")
		}
		restored, err := ReadState(strings.NewReader(text))
		if err != nil || snapshotOf(t, restored) != text {
			t.Fatalf("the restored snapshot differs (error %v)", err)
		}
	})
}

func snapshotOf(t *rapid.T, s *State) string {
	var b strings.Builder
	if err := s.Snapshot(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func sendTo(t *rapid.T, s *State, c Command) *State {
	b, err := Encode(c)
	if err != nil {
		t.Fatal(err)
	}
	if c, err = Decode(b); err != nil {
		t.Fatal(err)
	}
	s, _, _ = s.Apply(c)
	return s
}

// checkCapacity checks that reservations never grow beyond a host's capacity.
func checkCapacity(t *rapid.T, old, s *State) {
	for _, h := range s.Hosts() {
		more := s.Reserved(h.Name).Sub(old.Reserved(h.Name)).Positive()
		if free := old.Free(h.Name).Positive(); !free.Fits(more) {
			t.Errorf("host %s had %+v free and gave %+v more", h.Name, free, more)
		}
	}
}

// checkOwners checks that only a commit changes an owner, that it raises the generation by one, and that generations
// never decrease.
func checkOwners(t *rapid.T, c Command, old, s *State) {
	for _, now := range s.Containers() {
		was := old.Container(now.ID)
		if was == nil {
			continue
		}
		_, commit := c.(CommitMigration)
		_, failover := c.(CommitFailover)
		_, placed := c.(PlaceContainer)
		handed := was.Host != now.Host
		if handed && !commit && !failover && !(placed && was.Waiting()) {
			t.Errorf("%T migrated container %d from %s to %s", c, now.ID, was.Host, now.Host)
		}
		if (handed && now.Generation != was.Generation+1) || (!handed && now.Generation != was.Generation) {
			t.Errorf("%T changed the generation of container %d from %d to %d", c, now.ID, was.Generation,
				now.Generation)
		}
		if now.Epoch < was.Epoch || (was.Desired == cluster.WantDestroyed && now.Desired != cluster.WantDestroyed) {
			t.Errorf("%T took back what was wanted of container %d", c, now.ID)
		}
	}
}

// The property test is useless if all its commands are refused. The draws are random, so this test draws until every
// command has been accepted or chance can be ruled out.
func TestDrawnCommandsReachTheInterestingStates(t *testing.T) {
	const sequences = 20_000
	reached := map[string]bool{}
	missing := func() (names []string) {
		for _, c := range everyCommand() {
			switch c.(type) {
			// Not drawn.
			case InitCluster, UpdateHost, SetVoter, RevokeToken, SetAutomation, ReleaseVolumes, ReportPowerOff:
				continue
			}
			if name := fmt.Sprintf("%T", c); !reached[name] && kindOf(c) < firstGroupedKind {
				names = append(names, name)
			}
		}
		return names
	}
	sequence := rapid.Custom(func(t *rapid.T) *State {
		s := NewState()
		for _, c := range threeHosts() {
			s, _, _ = s.Apply(c)
		}
		for step := range 60 {
			c := drawCommand(t, s, step)
			next, _, err := s.Apply(c)
			if err == nil && next != s {
				reached[fmt.Sprintf("%T", c)] = true
			}
			s = next
		}
		return s
	})
	for seed := 0; seed < sequences && len(missing()) > 0; seed++ {
		sequence.Example(seed)
	}
	if names := missing(); len(names) > 0 {
		t.Errorf("never accepted: %v", names)
	}
}
