package reserve

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// ErrNoInodes says that a file system is full although it may have free blocks. It matches unix.ENOSPC.
var ErrNoInodes = fmt.Errorf("no inodes are free: %w", unix.ENOSPC)

// Inodes is a reserve of inodes, because ext4 itself can reserve only blocks. It consists of empty files that are
// numbered from 0 without gaps.
type Inodes struct {
	Dir   string // its parent must exist
	Count int    // of a whole reserve
}

// Has reports whether at least n inodes are left.
func (r Inodes) Has(n int) bool {
	_, err := os.Lstat(r.file(n - 1))
	return err == nil
}

// Fill creates the missing files, as far as they fit.
func (r Inodes) Fill() error {
	if r.Has(r.Count) {
		return nil
	}
	if err := os.Mkdir(r.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	for i := range r.Count {
		if err := unix.Mknod(r.file(i), unix.S_IFREG|0o600, 0); err != nil && !errors.Is(err, fs.ErrExist) {
			return &fs.PathError{Op: "mknod", Path: r.file(i), Err: err}
		}
	}
	return nil
}

// Shrink deletes all files but the first n.
func (r Inodes) Shrink(n int) error {
	for i := r.Count - 1; i >= n; i-- {
		if err := os.Remove(r.file(i)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (r Inodes) file(i int) string { return filepath.Join(r.Dir, strconv.Itoa(i)) }

// HasFewerInodes reports whether the file system of a directory limits its inodes, and has fewer than n free ones.
func HasFewerInodes(dir string, n int) bool {
	var st unix.Statfs_t
	countsInodes := unix.Statfs(dir, &st) == nil && st.Files > 0
	return countsInodes && st.Ffree < uint64(n)
}

// The inodes of a Dir.
const (
	inodesOfStep = 32 // what one step that frees space may need
	allInodes    = 8 * inodesOfStep

	// LowInodes is the number of free inodes below which a file system counts as full. One call of FreeInodes does not
	// lift it above that.
	LowInodes = 4 * inodesOfStep
)

// inodes reports false if the reserve holds none. ZFS lacks inodes only when it lacks space, and then deletes slowly.
func (d Dir) inodes() (_ Inodes, exists bool) {
	return Inodes{filepath.Join(string(d), "inodes"), allInodes}, d != "" && !d.IsOnZFS()
}

// GrowInodes replaces the inodes that were spent, unless they are short. It does nothing before the first Grow.
func (d Dir) GrowInodes() {
	if r, exists := d.inodes(); exists && !HasFewerInodes(string(d), 2*allInodes) {
		_ = r.Fill() // the next call tries again
	}
}

// FreeInodes frees the inodes for one step if the file system lacks them, and reports whether it did.
func (d Dir) FreeInodes() bool {
	r, exists := d.inodes()
	if !exists || !HasFewerInodes(r.Dir, inodesOfStep/2) {
		return false
	}
	for keep := allInodes - inodesOfStep; keep >= 0; keep -= inodesOfStep {
		if r.Has(keep + 1) {
			return r.Shrink(keep) == nil
		}
	}
	return false
}
