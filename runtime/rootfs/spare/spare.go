// Package spare keeps inodes of a private layer for the host. Overlayfs creates temporary files at each mount, and ext4
// can reserve only blocks. Without spare inodes, a container that has used all others could not start, resume or
// migrate. They are empty files outside the upper directory, so the container cannot reach them.
//
// The one rule for callers: the container must not run during Lend, because it could take the inodes.
package spare

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// Share is a number of spare inodes.
type Share int

const (
	// ForMount is all of them, because a mount returns what it takes.
	ForMount Share = 16
	// ForBoot leaves enough for a mount, because the files that a boot writes stay.
	ForBoot = ForMount - mountNeeds

	mountNeeds = 4 // one more than findings/overlay-mount-needs-inodes.sh shows
	dirName    = "spare"
)

// Lend calls do after it has freed a share of the spare inodes of a mounted layer, if that has few others. After a
// success, it creates the missing ones as far as they fit. It thereby also equips a new layer.
func Lend(layer string, share Share, do func() error) error {
	dir := filepath.Join(layer, dirName)
	if hasFewerThan(layer, share) {
		if err := release(dir, share); err != nil {
			return fmt.Errorf("failed to free the spare inodes: %w", err)
		}
	}
	if err := do(); err != nil {
		return err
	}
	_ = refill(dir) // the container works without them, and IsExhausted reports when that matters
	return nil
}

// IsExhausted reports whether a mounted layer has neither enough free nor enough spare inodes for its next mount.
func IsExhausted(layer string) bool {
	_, missing := os.Lstat(file(filepath.Join(layer, dirName), mountNeeds-1))
	return missing != nil && hasFewerThan(layer, mountNeeds)
}

func hasFewerThan(layer string, inodes Share) bool {
	var st unix.Statfs_t
	countsInodes := unix.Statfs(layer, &st) == nil && st.Files > 0
	return countsInodes && st.Ffree < uint64(inodes)
}

// release deletes the last files, and refill creates the first ones first. The files that exist thus have no gaps.
func release(dir string, share Share) error {
	for i := range share {
		if err := os.Remove(file(dir, ForMount-1-i)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func refill(dir string) error {
	if _, err := os.Lstat(file(dir, ForMount-1)); err == nil {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for i := range ForMount {
		if err := unix.Mknod(file(dir, i), unix.S_IFREG|0o600, 0); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

func file(dir string, i Share) string { return filepath.Join(dir, strconv.Itoa(int(i))) }
