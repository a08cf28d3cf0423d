package state

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// The bugs that can be planted in the hosts of a diskSim.
const (
	mountsRecordedDisk   = "a new owner mounts the recorded disk"
	writesBeforeReport   = "the container runs before its disk is recorded"
	deletesWithoutLeader = "a host deletes a disk without a release"
	ignoresGeneration    = "a late report counts for the current generation"
	skipsLastPass        = "a migration commits without the last writes"
	wakesWithoutLeader   = "a container wakes without a withdrawal"
	ignoresTerm          = "a late offer counts for the current term"
)

// diskSim runs the real state against a model of three hosts and their shared storage. Container 101 changes hosts by
// migrations and takeovers, former owners go on writing, and commands arrive late and twice.
type diskSim struct {
	*rand.Rand
	bug   string
	state *State
	late  []Command

	writes    map[string]int    // by disk that exists: the writes that it has
	creator   map[string]string // by disk: a host
	attached  map[string]string // by host: a disk
	runs      map[string]uint64 // by host: the generation for which it has attached that disk
	confirmed int               // the writes that a client has seen
	serial    int
	asleep    map[string]bool // by host
	saved     map[string]int  // by memory disk: the writes that its container had made
	mismatch  bool            // memory was resumed on a disk that had changed
}

func (d *diskSim) commit(c Command) bool {
	next, _, err := d.state.Apply(c)
	if err == nil {
		d.state = next
	}
	return err == nil
}

func (d *diskSim) container() *cluster.Container { return d.state.Container(101) }

func (d *diskSim) anyHost() string { return fmt.Sprint("h", 1+d.IntN(3)) }

func (d *diskSim) isRunning() bool { return d.runs[d.container().Host] == d.container().Generation }

func (d *diskSim) clone(host, from string) string {
	d.serial++
	disk := fmt.Sprint("fast/", d.serial)
	d.writes[disk] = d.writes[from]
	d.creator[disk] = host
	return disk
}

// report returns the report of a disk, and lets a duplicate arrive later.
func (d *diskSim) report(host, operation, disk string) Command {
	r := owns(host, d.container().Generation)
	r.Operation = operation
	r.Refs.Layer = disk
	d.late = append(d.late, r)
	return r
}

func (d *diskSim) start() {
	c := d.container()
	if d.isRunning() {
		return
	}
	disk := d.state.DiskRefs(c).Layer
	if d.bug != mountsRecordedDisk {
		disk = d.clone(c.Host, disk)
	}
	if memory := d.state.PooledMemory(c); memory != "" && d.saved[memory] != d.writes[disk] {
		d.mismatch = true
	}
	d.asleep[c.Host] = false
	if report := d.report(c.Host, "", disk); d.bug == writesBeforeReport || d.commit(report) {
		d.attached[c.Host] = disk
		d.runs[c.Host] = c.Generation
	}
}

func (d *diskSim) write() {
	host := d.anyHost()
	disk := d.attached[host]
	if disk == "" || d.runs[host] == 0 || d.asleep[host] {
		return
	}
	d.writes[disk]++
	if hasLease := host == d.container().Host && d.isRunning(); hasLease {
		d.confirmed = d.writes[disk]
	}
}

// migrate begins a migration, or ends the one that has begun.
func (d *diskSim) migrate() {
	c := d.container()
	op := d.state.ActiveMigration(c.ID)
	if op == nil {
		to := d.anyHost()
		id := fmt.Sprint("m", d.serial)
		if d.isRunning() && d.commit(begin(id, c.ID, c.Host, to, c.Generation)) {
			d.attached[to] = d.clone(to, d.attached[c.Host])
			d.runs[to] = 0
			d.asleep[to] = false
			d.commit(d.report(to, id, d.attached[to]))
		}
		return
	}
	if d.bug != skipsLastPass {
		d.writes[d.attached[op.To]] = d.writes[d.attached[op.From]]
	}
	loser := op.To
	if d.IntN(3) > 0 && d.commit(CommitMigration{op.ID}) {
		d.runs[op.To] = d.container().Generation
		loser = op.From
		d.commit(FinishMigration{Operation: op.ID})
	} else {
		d.commit(AbortMigration{Operation: op.ID})
	}
	delete(d.attached, loser)
}

// sleep puts the container to sleep, or wakes it. An offer may arrive only after the wake.
func (d *diskSim) sleep() {
	c := d.container()
	switch {
	case !d.isRunning():
	case !d.asleep[c.Host]:
		d.asleep[c.Host] = true
		memory := d.clone(c.Host, "")
		d.saved[memory] = d.writes[d.attached[c.Host]]
		offer := OfferMemory{c.ID, c.Host, c.Generation, d.state.MemoryTerm(c), memory}
		if d.late = append(d.late, offer); d.IntN(2) == 0 {
			d.commit(offer)
		}
	case d.bug == wakesWithoutLeader || d.commit(WithdrawMemory{c.ID, c.Host, c.Generation}):
		d.asleep[c.Host] = false
	}
}

func (d *diskSim) takeOver() {
	c := d.container()
	d.commit(Reassign{c.ID, c.Host, c.Generation, d.anyHost(), true, at(9)})
}

// collect lets a host that has no part in the container give up its disks.
func (d *diskSim) collect() {
	host := d.anyHost()
	op := d.state.ActiveMigration(101)
	if isTarget := op != nil && op.To == host; isTarget || host == d.container().Host {
		return
	}
	delete(d.attached, host)
	for _, disk := range slices.Sorted(maps.Keys(d.writes)) {
		if d.creator[disk] == host && (d.bug == deletesWithoutLeader || d.commit(ReleaseDisk{Ref: disk})) {
			delete(d.writes, disk)
		}
	}
}

func (d *diskSim) deliver() {
	if len(d.late) == 0 {
		return
	}
	switch late := d.late[d.IntN(len(d.late))].(type) {
	case ReportDisks:
		if d.bug == ignoresGeneration {
			late.Generation = d.container().Generation
		}
		d.commit(late)
	case OfferMemory:
		if d.bug == ignoresTerm {
			late.Term = d.state.MemoryTerm(d.container())
		}
		d.commit(late)
	}
}

// violation returns the invariant that does not hold, or "".
func (d *diskSim) violation() string {
	disks := slices.Sorted(maps.Values(d.attached))
	if len(slices.Compact(disks)) < len(d.attached) {
		return "a disk is attached twice"
	}
	writes, exists := d.writes[d.state.DiskRefs(d.container()).Layer]
	if !exists {
		return "the recorded disk is deleted"
	}
	if d.mismatch {
		return "saved memory is resumed on a disk that has changed"
	}
	if writes < d.confirmed {
		return "the recorded disk lacks a confirmed write"
	}
	return ""
}

// simulateDisks returns the first violation in one schedule, or "".
func simulateDisks(s *State, bug string, seed uint64) string {
	first := s.DiskRefs(s.Container(101)).Layer
	d := &diskSim{
		Rand: rand.New(rand.NewPCG(seed, 0)), bug: bug, state: s,
		writes: map[string]int{first: 0}, creator: map[string]string{first: "h1"},
		attached: map[string]string{"h1": first}, runs: map[string]uint64{"h1": 1},
		asleep: map[string]bool{}, saved: map[string]int{},
	}
	steps := []func(){d.start, d.write, d.write, d.migrate, d.migrate, d.takeOver, d.collect, d.deliver, d.sleep}
	for i := range 100 {
		steps[d.IntN(len(steps))]()
		if v := d.violation(); v != "" {
			return fmt.Sprintf("seed %d, step %d: %s", seed, i, v)
		}
	}
	return ""
}

func TestSimulationOfSharedDisks(t *testing.T) {
	s := must(t, onSharedStorage(t), SetDesired{ID: 101, Desired: cluster.WantRunning},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running})
	for _, bug := range []string{
		"", mountsRecordedDisk, writesBeforeReport, deletesWithoutLeader, ignoresGeneration, skipsLastPass,
		wakesWithoutLeader, ignoresTerm,
	} {
		found := ""
		for seed := uint64(0); seed < 500 && found == ""; seed++ {
			found = simulateDisks(s, bug, seed)
		}
		if (found != "") != (bug != "") {
			t.Errorf("%s: %s", cmp.Or(bug, "without a bug"), cmp.Or(found, "the simulation did not find it"))
		}
		t.Log(bug, found)
	}
}
