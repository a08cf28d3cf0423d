package migrate

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Host lists the roles of the container runtime that a migration uses. runtime/engine implements them. Only the source
// uses Scanner and Freezer, and only the target uses Restorer and DiskChecker.
type Host struct {
	Lifecycle
	Inspector
	Destroyer
	Scanner
	Freezer
	Checkpointer
	Restorer
	DiskChecker

	Packets   PacketBuffer  // nil: senders repeat the packets of the downtime
	Snapshots SnapshotStore // nil: the host keeps no snapshots
	Clones    Cloner        // nil: the host has no shared storage pools
	Guests    stall.Guests  // nil: a migration without progress is not aborted
	// Usage may be nil. A migration then reports no OOM kills.
	Usage func(id int) (runtime.Usage, error)
	// StatImage and RetireImage are Stat and Unreserve of runtime.Storage. If they are nil, the host has only one
	// storage pool.
	StatImage   func(image string) (runtime.ImageInfo, error)
	RetireImage func(image string) error
	// SealOf returns the current seal of a file or an image. If it is nil, cached snapshots are sent again.
	SealOf func(path string) runtime.Seal
	// WatchWrites is runtime.Storage.WatchWrites for a layer and volumes. If it is nil, no wait is reported.
	WatchWrites func(id int, volumes []string) (stop func() time.Duration)
	// WaitBooted waits for the end of the boot of a container that was just started, and reports whether it saw it.
	// If it is nil, the downtime of a restart ends when init starts.
	WaitBooted func(ctx context.Context, s runtime.Spec) bool
}

// Lifecycle mounts, starts and stops containers.
type Lifecycle interface {
	Root(ctx context.Context, s runtime.Spec) (string, error)
	Start(ctx context.Context, s runtime.Spec) error
	Stop(ctx context.Context, id int, timeout time.Duration) error
	Kill(ctx context.Context, id int) error
}

// Inspector reports whether a container runs.
type Inspector interface {
	Status(id int) (runtime.Status, error)
	Wait(ctx context.Context, id int) error
}

// Destroyer deletes a copy of a container.
type Destroyer interface {
	Destroy(ctx context.Context, id int) error
	// RemoveImages is runtime.Storage.RemoveAll.
	RemoveImages(path string) error
}

// Scanner examines the processes of a container.
type Scanner interface {
	PIDs(id int) ([]int, error)
	Scan(id int, mounts ...runtime.DirMount) (runtime.Scan, error)
	ExecProcesses(id int) ([]runtime.Process, error)
	Recheck(id int) (runtime.Scan, error)
	Broken(id int) (bool, error)
}

// Freezer freezes a container for a checkpoint.
type Freezer interface {
	// BeginCheckpoint does the part of Checkpoint or CheckpointLazily that needs no freeze.
	BeginCheckpoint(s runtime.Spec, root, images string, pages *runtime.Pages, lazy bool) error
	Freeze(ctx context.Context, id int) error
	AssertFrozen(ctx context.Context, id int) (thawed bool, err error)
	Thaw(ctx context.Context, s runtime.Spec) error
}

// Checkpointer writes checkpoints.
type Checkpointer interface {
	PrepareCheckpoint(id int, images string) error
	Checkpoint(s runtime.Spec, root, images string, pages *runtime.Pages, ready func()) ([]runtime.StepTime, error)
	// CheckpointLazily omits most of the memory, which stays readable in the frozen processes.
	CheckpointLazily(s runtime.Spec, root, images string, ready func()) ([]runtime.StepTime, error)
	// WaitForCRIU also waits for a restore, so the target needs it too.
	WaitForCRIU(ctx context.Context, images string) error
}

// Restorer restores checkpoints.
type Restorer interface {
	PrepareRestore(ctx context.Context, s runtime.Spec, images string) error
	// Stage returns the stage of the restore that PrepareRestore has prepared, or nil if there is none.
	Stage(s runtime.Spec, images string) (runtime.Stage, error)
	// Restore restores a copy and holds it: the copy is frozen and disconnected.
	Restore(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error)
	// RestoreLazily restores the images of CheckpointLazily. A listener in the images directory supplies the remaining
	// memory.
	RestoreLazily(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error)
	Resume(ctx context.Context, s runtime.Spec, opened func()) error
}

// DiskChecker explains the errors of disks.
type DiskChecker interface {
	// ClassifyDiskFull marks a disk-full error if the container's own disk is full. Call it before any cleanup.
	ClassifyDiskFull(id int, err error) error
}

// PacketBuffer buffers the packets that arrive on the source during the downtime, and delivers them on the target.
type PacketBuffer interface {
	Hold(s runtime.Spec) (runtime.BufferedPackets, error)
	Replay(s runtime.Spec, packets [][]byte) error
}

// SnapshotStore keeps a container's snapshots and suspended memory in one directory. Nothing else writes there while a
// migration holds the container's lock.
type SnapshotStore interface {
	// SavedDir returns the path of the directory, which may not exist.
	SavedDir(id int) string
	CreateSavedDir(id int) (string, error)
}

// savedDir returns the directory of a container's snapshots and suspended memory, or "" if the host keeps none.
func (h Host) savedDir(id int) string {
	if h.Snapshots == nil {
		return ""
	}
	return h.Snapshots.SavedDir(id)
}
