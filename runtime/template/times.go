//go:build linux

package template

import (
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// resetNewTimes gives the time epoch to the files and directories that an import has created or changed since it began.
// A container then sees the same times on every host, and after a restore.
func resetNewTimes(tree string, began time.Time) error {
	now := time.Now()
	return filepath.WalkDir(tree, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil || info.ModTime().Before(began) || info.ModTime().After(now) {
			return err
		}
		t := unix.NsecToTimespec(epoch().UnixNano())
		return os.NewSyscallError("utimensat",
			unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{t, t}, unix.AT_SYMLINK_NOFOLLOW))
	})
}
