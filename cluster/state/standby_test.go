package state

import (
	"errors"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// withStandby creates the highly available container 101 on h1, with its standby on h2.
func withStandby(change func(*cluster.Container)) CreateContainers {
	c := create(0, "").Container
	c.RPOMS = 5000
	if change != nil {
		change(&c)
	}
	return CreateContainers{Specs: []cluster.Container{c}, Items: []NewContainer{{Host: "h1", Standby: "h2"}}}
}

func TestChangesThatWouldBreakAFailoverAreRefused(t *testing.T) {
	on, pdu := new(int64(5000)), &cluster.Power{Method: cluster.PowerCommand, Hook: "pdu"}
	shared, own := []cluster.Mount{{Source: "/nfs", Path: "/srv", Shared: true}},
		[]cluster.Mount{{Volume: "own", Path: "/own"}}
	ha := []Command{withStandby(nil)}
	writer := []Command{
		SetHost{Name: "h1", Power: pdu},
		SetHost{Name: "h2", Power: pdu},
		withStandby(func(c *cluster.Container) { c.Mounts, c.Desired = shared, cluster.WantRunning }),
	}
	volume := AddVolume{cluster.Volume{Name: "own", Source: "own.1", Size: gib}}
	filler := create(102, "h2")
	filler.Container.Limits.RAM, filler.Container.Limits.Disk = 3*gib, 89*gib
	sharer := func(id int) Command {
		c := create(id, "h1")
		c.Container.Mounts, c.Container.Rules.Pinned =
			[]cluster.Mount{{Volume: "own", Path: "/own", ReadOnly: true}}, "h1"
		return c
	}
	withVolume := []Command{volume, withStandby(func(c *cluster.Container) { c.Mounts = own })}
	testRefusals(t, []refused{
		{
			"pin", ha,
			SetContainer{ID: 101, Values: cluster.ValuesOf(cluster.Rules{Pinned: "h1"})},
			cluster.ErrConflict, "--pin none",
		},
		{
			"host directory", ha,
			SetContainer{ID: 101, MountAdd: []cluster.Mount{{Source: "/srv", Path: "/srv"}}},
			cluster.ErrConflict, "not replicated",
		},
		{
			"device", ha,
			SetContainer{ID: 101, Features: map[string]bool{"/dev/ttyUSB0": true}},
			cluster.ErrConflict,
			"/dev/ttyUSB0=off",
		},
		{
			"CPU mask", ha, SetContainer{
				ID: 101, Values: cluster.ValuesOf(cluster.Limits{RAM: gib, CPUUnits: 1024, CPUMask: "3"}),
			}, cluster.ErrConflict, "--cpu-mask none",
		},
		{"second user of its volume", withVolume, sharer(102), cluster.ErrConflict, "fails over with"},
		{
			"volume with two users",
			[]Command{volume, sharer(101), sharer(102)},
			SetContainer{ID: 101, Values: cluster.Values{"rpo": cluster.Millis(*on)}},
			cluster.ErrConflict,
			"also mounts",
		},
		{
			"shared mount without power method", ha,
			SetContainer{ID: 101, MountAdd: shared},
			cluster.ErrConflict,
			"host set h1 --power",
		},
		{
			"standby without power method",
			[]Command{SetHost{Name: "h1", Power: pdu}, withStandby(nil)},
			SetContainer{ID: 101, MountAdd: shared},
			cluster.ErrStandbyNoFit, "power method",
		},
		{
			"owner loses its power method", writer,
			SetHost{Name: "h1", Power: &cluster.Power{Method: cluster.PowerWOL, MAC: "02:00:00:00:00:01"}},
			cluster.ErrConflict, "power method",
		},
		{
			"standby loses its power method", writer,
			SetHost{Name: "h2", Power: &cluster.Power{}},
			cluster.ErrConflict,
			"power method",
		},
		{"target without power method", writer, begin("m", 101, "h1", "h3", 1), cluster.ErrNoFit, "power method"},
		{
			"shared mount still in use", writer,
			SetContainer{ID: 101, MountDel: []string{"/srv"}},
			cluster.ErrConflict,
			"stop it",
		},
		{
			"growth", append(ha, filler),
			SetContainer{ID: 101, Values: cluster.ValuesOf(cluster.Limits{RAM: 2 * gib, CPUUnits: 1024})},
			cluster.ErrStandbyNoFit, "memory",
		},
		{
			"growth of a volume", append(withVolume, filler),
			ResizeVolume{"own", 2 * gib},
			cluster.ErrStandbyNoFit, "disk",
		},
		{
			"rules", ha, SetContainer{
				ID: 101,
				Values: cluster.ValuesOf(cluster.Rules{Constraints: []cluster.Constraint{
					{Key: cluster.NameKey, Op: cluster.OpNotIn, Values: []string{"h2"}},
				}}),
			}, cluster.ErrStandbyNoFit, "name!=h2",
		},
		{
			"cordoned host", append(ha, SetHostState{Name: "h3", State: cluster.HostCordoned}),
			AssignStandby{ID: 101, Serial: 1, Host: "h3"},
			cluster.ErrNoFit, "cordoned",
		},
		{"the standby's capacity", append(ha, filler), create(103, "h2"), cluster.ErrNoFit, "memory"},
		{"parking", ha, SetHostState{Name: "h2", State: cluster.HostParking}, cluster.ErrConflict, "keeps the standby"},
		{"parking before the new standby is ready", append(ha,
			ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 1, Layout: digest("a")},
			AssignStandby{ID: 101, Serial: 1, Host: "h3"}, AssignStandby{ID: 101, Serial: 2},
		), SetHostState{Name: "h2", State: cluster.HostParking}, cluster.ErrConflict, "last standby copy"},
	})
}

func TestMigrationOntoTheStandbyUsesItsReservation(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...),
		withStandby(func(c *cluster.Container) { c.Limits.RAM = 4 * gib }))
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
	if err := s.CheckNoneCanFailOver("h1"); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("removing the owner: %v", err)
	}
	s = must(t, s, RemoveHost{Name: "h2"})
	if h := s.Container(101).HA; h.Standby != "" || h.Ready || s.CheckNoneCanFailOver("h1") != nil {
		t.Errorf("after the standby's host was removed: %+v", h)
	}
}

func TestRecurringLagKeepsTheMovesInTheHistory(t *testing.T) {
	var c cluster.Container
	for _, what := range append([]string{cluster.EventFailedOver},
		slices.Repeat([]string{cluster.EventLagging}, 2*maxEvents)...) {
		recordEvent(&c, cluster.Event{What: what})
	}
	if len(c.History) != maxEvents || c.History[0].What != cluster.EventFailedOver {
		t.Errorf("the history is %+v", c.History)
	}
}
