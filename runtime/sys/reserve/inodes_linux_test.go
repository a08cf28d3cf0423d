package reserve

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestEachStepGetsItsInodesUntilNoneAreLeft(t *testing.T) {
	testenv.NeedRoot(t)
	top := t.TempDir()
	testenv.Must(t, unix.Mount("tmpfs", top, "tmpfs", 0, "nr_inodes=1024"))
	t.Cleanup(func() { _ = unix.Unmount(top, unix.MNT_DETACH) })
	takeAll := func() (taken int) {
		for ; ; taken++ {
			if _, err := os.MkdirTemp(top, ""); err != nil {
				return taken
			}
		}
	}
	d := OfContainers(top)
	d.Grow()
	d.GrowInodes()
	if d.FreeInodes() {
		t.Error("it has freed inodes that nobody needs")
	}

	takeAll()
	for step := range allInodes / inodesOfStep {
		d.FreeIfFull()
		d.GrowInodes()
		if got := takeAll(); got != inodesOfStep {
			t.Fatalf("step %d got %d inodes", step, got)
		}
	}
	if d.FreeInodes() {
		t.Error("it has freed more than it held")
	}
}
