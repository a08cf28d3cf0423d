// Package spare keeps inodes of a private layer for the host. Overlayfs creates temporary files at each mount. Without
// spare inodes, a container that has used all others could not start, resume or migrate. They lie outside the upper
// directory, so the container cannot reach them.
//
// The one rule for callers: the container must not run during Lend, because it could take the inodes.
package spare

import (
	"fmt"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
)

// Share is a number of spare inodes.
type Share int

const (
	// ForMount is all of them, because a mount returns what it takes.
	ForMount Share = 16
	// ForBoot leaves enough for a mount, because the files that a boot writes stay.
	ForBoot = ForMount - mountNeeds

	mountNeeds = 4 // one more than findings/overlay-mount-needs-inodes.sh shows
)

func inodesOf(layer string) reserve.Inodes {
	return reserve.Inodes{Dir: filepath.Join(layer, "spare"), Count: int(ForMount)}
}

// Lend calls do after it has freed a share of the spare inodes of a mounted layer, if that has few others. After a
// success, it creates the missing ones as far as they fit. It thereby also equips a new layer.
func Lend(layer string, share Share, do func() error) error {
	inodes := inodesOf(layer)
	if reserve.HasFewerInodes(layer, int(share)) {
		if err := inodes.Shrink(int(ForMount - share)); err != nil {
			return fmt.Errorf("failed to free the spare inodes: %w", err)
		}
	}
	if err := do(); err != nil {
		return err
	}
	_ = inodes.Fill() // the container works without them, and IsExhausted reports when that matters
	return nil
}

// IsExhausted reports whether a mounted layer has neither enough free nor enough spare inodes for its next mount.
func IsExhausted(layer string) bool {
	return !inodesOf(layer).Has(mountNeeds) && reserve.HasFewerInodes(layer, mountNeeds)
}
