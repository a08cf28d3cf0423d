package reserve

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func countParts(d Dir) int {
	parts, _ := os.ReadDir(string(d))
	return len(parts)
}

func TestSpendDeletesOnlyWhatAWriteNeeds(t *testing.T) {
	d := OfContainers(t.TempDir())
	if err := d.Spend(func() error { return unix.ENOSPC }); err == nil {
		t.Error("a write has succeeded without a reserve")
	}
	for d.Grow() {
	}
	whole := countParts(d)
	if d.FreeIfFull(); whole == 0 || countParts(d) != whole {
		t.Fatalf("a disk with space has left %d of %d parts", countParts(d), whole)
	}

	needsTwoParts := func() error {
		if countParts(d) > whole-2 {
			return unix.EDQUOT
		}
		return nil
	}
	if err := d.Spend(needsTwoParts); err != nil || countParts(d) != whole-2 {
		t.Errorf("%d of %d parts are left: %v", countParts(d), whole, err)
	}
	if err := d.Spend(func() error { return unix.EIO }); err == nil || countParts(d) != whole-2 {
		t.Errorf("another error has left %d parts: %v", countParts(d), err)
	}
}

// The parent may be the mount point of a disk that is still to come.
func TestGrowCreatesNoParent(t *testing.T) {
	parent := filepath.Join(t.TempDir(), "absent")
	if OfContainers(parent).Grow() || Dir("").Grow() {
		t.Error("it has grown")
	}
}
