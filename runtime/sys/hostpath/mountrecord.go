package hostpath

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"

	"github.com/vzcluster/vzcluster/runtime"
)

// MountRecord remembers the mount point that holds a directory. Without it, a file system that is not mounted yet would
// look like an empty directory, and its late mount would hide what was written there.
type MountRecord struct {
	Dir string // an absolute path
	In  string // the directory that keeps the record, as a symbolic link to the mount point
}

func (r MountRecord) link() string {
	sum := sha256.Sum256([]byte(r.Dir))
	return filepath.Join(r.In, fmt.Sprintf("mount-%x", sum[:8]))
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
	return os.Symlink(mountPoint, r.link())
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
