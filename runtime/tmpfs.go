package runtime

import (
	"context"
	"io"
)

// TmpfsCopier copies the files in the tmpfs and ramfs mounts of a running container to another host, in rounds. A Dump
// to the same images directory then saves only what has changed since.
type TmpfsCopier interface {
	// SendTmpfs writes the next round of the container whose init is pid. No Dump may follow an error.
	SendTmpfs(ctx context.Context, ct Checkpoint, pid int, images string, w io.Writer) (TmpfsRound, error)
	// ReceiveTmpfs adds a round to a checkpoint, and creates its files for the Restore. They count against the memory
	// limit of the container's cgroup, which must exist.
	ReceiveTmpfs(ct Checkpoint, images string, r io.Reader) error
	// ReleaseTmpfs frees what the rounds hold, if no Dump or Restore has taken it over. It is idempotent, and a part of
	// WaitForCRIU.
	ReleaseTmpfs(images string)
	// TmpfsMinors returns the minor device numbers that a restore of a checkpoint uses again if they are free.
	TmpfsMinors(images string) []uint32
}

// TmpfsRound is the result of a round. Sizes are in bytes.
type TmpfsRound struct {
	Sent int64
	Left int64 // what only a dump can copy, such as deleted files that are still open
}
