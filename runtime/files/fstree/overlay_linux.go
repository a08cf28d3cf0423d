package fstree

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// DropOverlayOrigins removes from a tree of an overlay's upper directory the attributes that refer to inodes of the
// lower directory or to the overlay's index. The top of the tree is changed last. The overlay must not be mounted.
func DropOverlayOrigins(top string) error {
	root, err := Open(top, ".")
	if err != nil {
		return err
	}
	defer root.Close()
	drop := func(e *Entry) error {
		for _, name := range []string{"trusted.overlay.nlink", "trusted.overlay.origin"} {
			if err := e.removexattr(name); err != nil && !absent(err) {
				return pathError("removexattr", e.Name, err)
			}
		}
		return nil
	}
	err = new(Reader).Walk(context.Background(), root, func(e *Entry) error {
		if e == root {
			return nil
		}
		return drop(e)
	})
	if err != nil {
		return err
	}
	return drop(root)
}

// DropUpperHandles removes from the work directory of an overlay what refers to inode numbers of the upper directory.
// Overlayfs takes a directory whose number has changed for deleted, and then fails each lookup of it with EIO; see
// findings/overlay-loses-directory-after-shrink.sh. The index of hard links stays. The overlay must not be mounted,
// and work need not exist.
func DropUpperHandles(work string) error {
	index, err := os.Open(filepath.Join(work, "index"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer index.Close()
	if err := unix.Fremovexattr(int(index.Fd()), "trusted.overlay.upper"); err != nil && !absent(err) {
		return pathError("removexattr", index.Name(), err)
	}
	for {
		entries, err := index.ReadDir(256)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, e := range entries {
			if !e.IsDir() {
				continue
			}
			if err := os.RemoveAll(filepath.Join(index.Name(), e.Name())); err != nil {
				return err
			}
		}
	}
}
