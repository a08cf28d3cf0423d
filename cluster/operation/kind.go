package operation

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Place says which agents carry out an operation.
type Place int

// The values of Place.
const (
	Leader    Place = iota + 1
	Owner           // the container's host runs it as a task
	BothHosts       // the source and the target of a migration
)

// Kind describes all operations of one kind.
type Kind struct {
	Name   cluster.OperationKind
	RunsOn Place
	// Holds returns the holds of an operation that has not ended. It is nil if only its steps hold anything.
	Holds func(*cluster.Operation) []Hold

	Queues     bool // its request waits for conflicting operations, instead of being refused
	Evacuates  bool // it empties a host, so it waits for whatever keeps a container from migrating
	Routine    bool // schedules begin it at any time and its holds are short, so every plan waits for it
	UsesTarget bool // it works on a backup target, and has its own commands
	ByOperator bool // the users of a project cannot end it, not even with a forced stop of their container
}

var kinds = []Kind{
	{Name: cluster.OpMigrate, RunsOn: BothHosts, Holds: holdsOfMove, ByOperator: true},
	{Name: cluster.OpMoveStorage, RunsOn: Owner, Holds: holdsOfMove, ByOperator: true},
	{Name: cluster.OpSnapshot, RunsOn: Owner, Holds: holdsOfSnapshot},
	{Name: cluster.OpDropSnapshot, RunsOn: Owner, Holds: holdsOfDrop},
	{Name: cluster.OpSwitch, RunsOn: Owner, Holds: holdsOfReplacement},
	{Name: cluster.OpReinstall, RunsOn: Owner, Holds: holdsOfReplacement},
	{Name: cluster.OpMount, RunsOn: Owner, Holds: holdsOfReplacement},
	{Name: cluster.OpUnmount, RunsOn: Owner, Holds: holdsOfReplacement},
	{Name: cluster.OpClone, RunsOn: Owner, Holds: holdsOfClone, Queues: true},
	{Name: cluster.OpClones, RunsOn: Leader, Holds: holdsOfClones, Queues: true},
	{Name: cluster.OpBackup, RunsOn: Owner, Holds: holdsOfCopy, Routine: true, UsesTarget: true},
	{Name: cluster.OpRestore, RunsOn: Owner, Holds: holdsOfReplacement, UsesTarget: true},

	{Name: cluster.OpDrain, RunsOn: Leader, Evacuates: true, ByOperator: true},
	{Name: cluster.OpMaintain, RunsOn: Leader, Evacuates: true, ByOperator: true},
	{Name: cluster.OpConsolidate, RunsOn: Leader, ByOperator: true},
	{Name: cluster.OpRebalance, RunsOn: Leader, ByOperator: true},
	{Name: cluster.OpPreempt, RunsOn: Leader, ByOperator: true},

	{Name: cluster.OpBackupMany, RunsOn: Leader, UsesTarget: true, ByOperator: true},
	{Name: cluster.OpRestoreCluster, RunsOn: Leader, UsesTarget: true, ByOperator: true},
	{Name: cluster.OpVerify, RunsOn: Leader, UsesTarget: true, ByOperator: true},
	{Name: cluster.OpPrune, RunsOn: Leader, UsesTarget: true, ByOperator: true},
}

// Kinds returns the table of all kinds.
func Kinds() []Kind { return slices.Clone(kinds) }

// Tasks lists the kinds that state.BeginTask begins. Their only payload is a cluster.Task.
func Tasks() (names []cluster.OperationKind) {
	for _, k := range kinds {
		if k.RunsOn == Owner && !k.UsesTarget {
			names = append(names, k.Name)
		}
	}
	return names
}

// KindOf returns the row of an operation's kind, or the zero Kind if op is nil or its kind is unknown.
func KindOf(op *cluster.Operation) Kind {
	for _, k := range kinds {
		if op != nil && k.Name == op.Kind {
			return k
		}
	}
	return Kind{}
}

// HoldsOf returns the holds of an operation, which may be nil or have ended.
func HoldsOf(op *cluster.Operation) []Hold {
	holds := KindOf(op).Holds
	if holds == nil || op.Final() {
		return nil
	}
	return holds(op)
}

// Move returns the holds of a migration of a container, to another host or to another storage pool. It only reads the
// disks, because it ends the syncs itself, after its copy.
func Move(container int) []Hold {
	return append(writes(container, Record, Location, Processes), reads(container, Disks))
}

func holdsOfMove(op *cluster.Operation) []Hold { return Move(op.Container) }

func holdsOfCopy(op *cluster.Operation) []Hold {
	return append(writes(op.Container, Record), reads(op.Container, Disks))
}

func holdsOfSnapshot(op *cluster.Operation) []Hold {
	return append(holdsOfCopy(op), SnapshotChange(op.Container, op.Task.Snapshot)...)
}

func holdsOfDrop(op *cluster.Operation) []Hold {
	return append(writes(op.Container, Record), SnapshotChange(op.Container, op.Task.Snapshot)...)
}

func holdsOfReplacement(op *cluster.Operation) []Hold {
	return writes(op.Container, Record, Processes, Disks)
}

// holdsOfClone covers both a step of an OpClones, which runs on the clone, and a task of the original.
func holdsOfClone(op *cluster.Operation) []Hold {
	holds := writes(op.Task.Clone, Record, Processes, Disks)
	if op.Task.Source != 0 {
		return append(holds, readsSnapshot(op.Task.Source, op.Task.Snapshot))
	}
	return append(holds, holdsOfCopy(op)...)
}

// holdsOfClones keeps the snapshot where the hosts of the clones fetch it.
func holdsOfClones(op *cluster.Operation) []Hold {
	holds := []Hold{reads(op.Container, Location), readsSnapshot(op.Container, op.Task.Snapshot)}
	if op.Task.VolumesFrom != "" {
		holds = append(holds, readsSnapshot(op.Container, op.Task.VolumesFrom))
	}
	return holds
}
