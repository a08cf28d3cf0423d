package fstree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// DropOverlayOrigins removes from a tree of an overlay's upper directory the attributes that refer to inodes of the
// lower directory or to the overlay's index. The top of the tree is changed last. The overlay must not be mounted.
func DropOverlayOrigins(top string) error {
	drop := func(path string) error {
		for _, name := range []string{"trusted.overlay.nlink", "trusted.overlay.origin"} {
			err := unix.Lremovexattr(path, name)
			if err != nil && !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.ENOTSUP) {
				return &os.PathError{Op: "removexattr", Path: path, Err: err}
			}
		}
		return nil
	}
	err := filepath.WalkDir(top, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == top {
			return err
		}
		return drop(path)
	})
	if err != nil {
		return err
	}
	return drop(top)
}
