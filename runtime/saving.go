package runtime

import (
	"context"
	"io"
	"time"
)

// Saving writes the memory of a running container to its host's disk. Call Copy, and then either Suspend, or Dump and
// Complete. Always call Close. After ErrBroken, the container cannot resume.
type Saving interface {
	// Copy writes most of the memory while the container runs. It only shortens the freeze, and may be left out.
	Copy(ctx context.Context) (Forecast, error)
	// Dump writes the rest while the container is frozen. It stays frozen.
	Dump(ctx context.Context) error
	// Complete compresses and syncs the memory, and proves it by a trial restore on the copies that were made of the
	// disks during the freeze. The container may run. Temporary memory only loses its zero pages, because each of its
	// clones would have to decompress it.
	Complete(ctx context.Context, disks DiskCopies, temporary bool) error
	// Suspend suspends the container for a restore that follows at once, and so compresses nothing.
	Suspend(ctx context.Context) error
	// Close ends the tracking of writes (idempotent). It deletes nothing.
	Close()
}

// DiskCopies names images that hold a container's disks as they were at one instant.
type DiskCopies struct {
	Layer   string
	Volumes []VolumeCopy
}

// Forecast predicts for how long a Saving freezes a container, without the time for its disks.
type Forecast struct {
	Dump    time.Duration // for Saving.Dump
	Suspend time.Duration // for Saving.Suspend and the restore after it
}

// Precopy writes the pages of processes into a checkpoint directory, as a live migration does.
type Precopy interface {
	// Rounds copies the pages of running processes until few are left. A further call copies what has changed since.
	Rounds(ctx context.Context, pids func() ([]int, error)) error
	// Forecast must follow Rounds. FullTrial says that the trial restore reads the memory too.
	Forecast(pids []int, fullTrial bool) Forecast
	// Serve is the Pages.Serve of the dump. It discards the remaining pages when ctx ends.
	Serve(ctx context.Context, criu io.ReadWriter) error
	// Close ends the tracking of writes (idempotent).
	Close()
}
