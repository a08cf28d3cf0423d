// Package operation declares each kind of operation once: where it runs, what it holds, and what it gives way to. The
// state, the locks of a host, syncs, wakes, drains and upgrades all ask this table. It keeps no state.
//
// The one rule for callers: to learn whether some work may run now, compare its holds with those of the operations in
// progress, as state.State.Obstacle does. Do not decide that by the kind.
package operation

import "slices"

// Part is a part of a container that can be held.
type Part string

// The parts of a container.
const (
	// Record is its settings and its desired state. An operation that writes it locks the container; see
	// cluster.Status.Operation. Its holds on that container end with the lock.
	Record    Part = "record"
	Location  Part = "location" // its host, its storage pools and its project, and that it exists
	Processes Part = "processes"
	Disks     Part = "disks" // the current images; a writer replaces or resizes them
	Snapshot  Part = "snapshot"
)

// Hold is a claim on a part of a container. Any number of readers can share a part.
type Hold struct {
	Container int // CTID; it cannot pass to another container while anything holds it
	Part      Part
	Snapshot  string // the name, if Part is Snapshot
	Write     bool
}

func reads(container int, part Part) Hold { return Hold{Container: container, Part: part} }

func writes(container int, parts ...Part) (holds []Hold) {
	for _, part := range parts {
		holds = append(holds, Hold{Container: container, Part: part, Write: true})
	}
	return holds
}

func readsSnapshot(container int, name string) Hold {
	return Hold{Container: container, Part: Snapshot, Snapshot: name}
}

// Conflicts reports whether two holders cannot run at the same time.
func Conflicts(a, b []Hold) bool {
	return slices.ContainsFunc(a, func(one Hold) bool { return slices.ContainsFunc(b, one.Excludes) })
}

// Excludes reports whether two holds are on the same part, and one of them writes it.
func (h Hold) Excludes(other Hold) bool {
	samePart := h.Container == other.Container && h.Part == other.Part && h.Snapshot == other.Snapshot
	oneWrites := h.Write || other.Write
	return samePart && oneWrites
}

// The following functions return the holds of work that has no record of its own.

// Change is a change of a container's settings or desired state, or its move to the trash.
func Change(container int) []Hold { return writes(container, Record) }

// Removal is the deletion of a container's data, or its move to another project.
func Removal(container int) []Hold { return writes(container, Record, Location) }

// Sync is the copy of a container's changes to its standby.
func Sync(container int) []Hold { return []Hold{reads(container, Disks)} }

// Wake is the wake of a sleeping container. A task that does not conflict with it is interrupted, and runs again.
func Wake(container int) []Hold { return writes(container, Processes) }

// SnapshotChange is any change of a snapshot's files, such as the replay of its journal by a mount.
func SnapshotChange(container int, name string) []Hold {
	return []Hold{{Container: container, Part: Snapshot, Snapshot: name, Write: true}}
}
