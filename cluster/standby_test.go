package cluster

import (
	"errors"
	"slices"
	"testing"
)

// withStandby creates the highly available container 101 on h1, with its standby on h2.
func withStandby(change func(*Container)) CreateContainers {
	c := create(0, "").Container
	c.HA.RPOMS = 5000
	if change != nil {
		change(&c)
	}
	return CreateContainers{Specs: []Container{c}, Items: []NewContainer{{Host: "h1", Standby: "h2"}}}
}

func TestChangesThatWouldBreakAFailoverAreRefused(t *testing.T) {
	on, pdu := new(int64(5000)), &Power{Method: PowerCommand, Hook: "pdu"}
	shared, own := []Mount{{Source: "/nfs", Path: "/srv", Shared: true}}, []Mount{{Volume: "own", Path: "/own"}}
	ha := []Command{withStandby(nil)}
	writer := []Command{SetHost{Name: "h1", Power: pdu}, SetHost{Name: "h2", Power: pdu}, withStandby(func(c *Container) { c.Mounts, c.Desired = shared, WantRunning })}
	volume := AddVolume{Volume{Name: "own", Source: "own.1", Size: gib}}
	filler := create(102, "h2")
	filler.Container.Limits.RAM, filler.Container.Limits.Disk = 3*gib, 89*gib
	sharer := func(id int) Command {
		c := create(id, "h1")
		c.Container.Mounts, c.Container.Rules.Pinned = []Mount{{Volume: "own", Path: "/own", ReadOnly: true}}, "h1"
		return c
	}
	withVolume := []Command{volume, withStandby(func(c *Container) { c.Mounts = own })}
	testRefusals(t, []refused{
		{"pin", ha, SetContainer{ID: 101, Rules: &Rules{Pinned: "h1"}}, ErrConflict, "--pin none"},
		{"host directory", ha, SetContainer{ID: 101, MountAdd: []Mount{{Source: "/srv", Path: "/srv"}}}, ErrConflict, "not replicated"},
		{"device", ha, SetContainer{ID: 101, Features: map[string]bool{"/dev/ttyUSB0": true}}, ErrConflict, "/dev/ttyUSB0=off"},
		{"CPU mask", ha, SetContainer{ID: 101, Limits: &Limits{RAM: gib, CPUUnits: 1024, CPUMask: "3"}}, ErrConflict, "--cpu-mask none"},
		{"second user of its volume", withVolume, sharer(102), ErrConflict, "fails over with"},
		{"volume with two users", []Command{volume, sharer(101), sharer(102)}, SetContainer{ID: 101, RPOMS: on}, ErrConflict, "also mounts"},
		{"shared mount without power method", ha, SetContainer{ID: 101, MountAdd: shared}, ErrConflict, "host set h1 --power"},
		{"standby without power method", []Command{SetHost{Name: "h1", Power: pdu}, withStandby(nil)}, SetContainer{ID: 101, MountAdd: shared}, ErrStandbyNoFit, "power method"},
		{"owner loses its power method", writer, SetHost{Name: "h1", Power: &Power{Method: PowerWOL, MAC: "02:00:00:00:00:01"}}, ErrConflict, "power method"},
		{"standby loses its power method", writer, SetHost{Name: "h2", Power: &Power{}}, ErrConflict, "power method"},
		{"target without power method", writer, begin("m", 101, "h1", "h3", 1), ErrNoFit, "power method"},
		{"shared mount still in use", writer, SetContainer{ID: 101, MountDel: []string{"/srv"}}, ErrConflict, "stop it"},
		{"growth", append(ha, filler), SetContainer{ID: 101, Limits: &Limits{RAM: 2 * gib, CPUUnits: 1024}}, ErrStandbyNoFit, "memory"},
		{"growth of a volume", append(withVolume, filler), ResizeVolume{"own", 2 * gib}, ErrStandbyNoFit, "disk"},
		{"rules", ha, SetContainer{ID: 101, Rules: &Rules{Constraints: []Constraint{{NameKey, OpNotIn, []string{"h2"}}}}}, ErrStandbyNoFit, "name!=h2"},
		{"cordoned host", append(ha, SetHostState{Name: "h3", State: HostCordoned}), AssignStandby{ID: 101, Serial: 1, Host: "h3"}, ErrNoFit, "cordoned"},
		{"the standby's capacity", append(ha, filler), create(103, "h2"), ErrNoFit, "memory"},
		{"parking", ha, SetHostState{Name: "h2", State: HostParking}, ErrConflict, "keeps the standby"},
		{"parking before the new standby is ready", append(ha,
			ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 1, Layout: digest("a")},
			AssignStandby{ID: 101, Serial: 1, Host: "h3"}, AssignStandby{ID: 101, Serial: 2},
		), SetHostState{Name: "h2", State: HostParking}, ErrConflict, "last standby copy"},
	})
}

func TestMigrationOntoTheStandbyUsesItsReservation(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), withStandby(func(c *Container) { c.Limits.RAM = 4 * gib }))
	want := s.Reserved("h2")
	for _, c := range []Command{begin("m", 101, "h1", "h2", 1), CommitMigration{"m"}, FinishMigration{Operation: "m"}} {
		if s = must(t, s, c); s.Reserved("h2") != want {
			t.Errorf("after %T, h2 has %+v reserved, want %+v", c, s.Reserved("h2"), want)
		}
	}
	if former, _ := s.Container(101).FormerOwner(); s.Container(101).HA.Standby != "" || former != "h1" {
		t.Errorf("the standby is %q and the former owner %q", s.Container(101).HA.Standby, former)
	}
}

func TestRemovalOfHostsWithStandbys(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), withStandby(nil))
	s = must(t, s, ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 1, Layout: s.Container(101).DiskLayout()})
	if err := s.CheckNoneCanFailOver("h1"); !errors.Is(err, ErrConflict) {
		t.Errorf("removing the owner: %v", err)
	}
	s = must(t, s, RemoveHost{Name: "h2"})
	if h := s.Container(101).HA; h.Standby != "" || h.Ready || s.CheckNoneCanFailOver("h1") != nil {
		t.Errorf("after the standby's host was removed: %+v", h)
	}
}

func TestRecurringLagKeepsTheMovesInTheHistory(t *testing.T) {
	var c Container
	for _, what := range append([]string{EventFailedOver}, slices.Repeat([]string{EventLagging}, 2*maxEvents)...) {
		c.recordEvent(Event{What: what})
	}
	if len(c.History) != maxEvents || c.History[0].What != EventFailedOver {
		t.Errorf("the history is %+v", c.History)
	}
}
