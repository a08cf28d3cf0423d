// Package tmpfs keeps the files of every tmpfs and ramfs of a container. CRIU only restores their mounts.
//
// A Saver describes the file systems in passes. Each pass lists the system calls that turn the result of the previous
// pass into the current state. A migration sends passes while the container runs, and every dump adds the last ones. A
// Builder executes the passes in new file systems. All passes stay in the checkpoint, so a restore can be repeated.
//
// The one rule for callers: only a pass over a frozen container is exact.
package tmpfs

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// Extension is the extension of CRIU that this package needs; see vz-tmpfs.c in runtime/checkpoint/criu/patches. It is
// also the name of the notification with which CRIU passes a covered file system.
const Extension = "tmpfs"

// maxFileSystems is how many file systems a container may have. The builder has the same limit.
const maxFileSystems = 1000

// summary describes the passes of a checkpoint.
type summary struct {
	Passes int      `json:"passes"`
	Minors []uint32 `json:"minors"`
}

var summaryImage = checkpoint.File[summary]{
	Name:     "vz-tmpfs.img",
	Limit:    16 << 10,
	Required: true,
	Encoding: checkpoint.JSON[summary](),
}

// Minors returns the minor device numbers that the file systems of a checkpoint get again if they are free.
func Minors(images string) []uint32 {
	saved, _ := summaryImage.Read(images) // a restore reports the error
	return saved.Minors
}

func readPassCount(images string) (int, error) {
	saved, err := summaryImage.Read(images)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("the memory is incomplete, or an earlier version of vzcluster has saved it; "+
			"start the container from its disk: %w", err)
	}
	return saved.Passes, err
}

func passPath(images string, pass int) string {
	return filepath.Join(images, fmt.Sprintf("vz-tmpfs-%d.img", pass))
}

// externalKey returns the name by which CRIU knows a file system. The device is encoded as by proc.Mount.Device.
func externalKey(device uint64) string { return fmt.Sprintf("tmpfs[%d]", device) }
