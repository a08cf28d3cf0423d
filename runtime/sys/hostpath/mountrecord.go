package hostpath

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"

	"github.com/vzcluster/vzcluster/runtime"
)

// MountRecord remembers the mount point that holds a directory. Without it, a file system that is not mounted yet would
// look like an empty directory, and its late mount would hide what was written there. All containers of a host share
// the record, so it also protects one that has never run with the directory.
type MountRecord struct {
	Dir        string // an absolute path
	Containers string // the directory of the host's containers, below which the record is a link to the mount point
}

func (r MountRecord) link() string {
	sum := sha256.Sum256([]byte(r.Dir))
	return filepath.Join(r.Containers, ".mounts", fmt.Sprintf("%x", sum[:8]))
}

// Check returns a runtime.UnsupportedError if Dir is empty, and the file system that last held it is not mounted.
func (r MountRecord) Check() error {
	mountPoint, err := os.Readlink(r.link())
	if err != nil || IsMounted(mountPoint) || !IsEmptyDir(r.Dir) { // without a record, nothing is known to be missing
		return nil
	}
	return runtime.UnsupportedError(fmt.Sprintf("nothing is mounted on %s of this host; mount it, or create a file in "+
		"%s to use that directory as it is", mountPoint, r.Dir))
}

// Update records the mount point that holds Dir now.
func (r MountRecord) Update() error {
	mountPoint, err := MountPointOf(r.Dir)
	if err != nil {
		return err
	}
	if recorded, _ := os.Readlink(r.link()); recorded == mountPoint {
		return nil
	}
	if err := os.RemoveAll(r.link()); err != nil || mountPoint == "/" {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(r.link()), 0o700); err != nil {
		return err
	}
	if err := os.Symlink(mountPoint, r.link()); !errors.Is(err, fs.ErrExist) { // containers start concurrently
		return err
	}
	return nil
}

// MountPointOf returns the mount point of the file system that holds an existing directory.
func MountPointOf(dir string) (string, error) {
	dir, err := filepath.EvalSymlinks(dir)
	for err == nil && dir != "/" && !IsMounted(dir) {
		dir = filepath.Dir(dir)
	}
	return dir, err
}

// IsMounted reports whether a directory is known to be a mount point.
func IsMounted(dir string) bool {
	mounted, err := mountinfo.Mounted(dir)
	return mounted && err == nil
}
