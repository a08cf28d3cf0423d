package spare

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// fill uses all free inodes, and returns their number.
func fill(layer string) (taken Share) {
	for ; ; taken++ {
		if _, err := os.MkdirTemp(layer, ""); err != nil {
			return taken
		}
	}
}

func TestBootsLeaveTheInodesOfAMount(t *testing.T) {
	testenv.NeedRoot(t)
	layer := t.TempDir()
	if err := unix.Mount("tmpfs", layer, "tmpfs", 0, "nr_inodes=64"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(layer, unix.MNT_DETACH) })
	nothing := func() error { return nil }
	if err := Lend(layer, ForMount, nothing); err != nil {
		t.Fatal(err)
	}
	fill(layer)

	for i, step := range []struct{ share, want Share }{{ForBoot, ForBoot}, {ForBoot, 0}, {ForMount, mountNeeds}} {
		if IsExhausted(layer) {
			t.Fatalf("it is exhausted before step %d", i)
		}
		var got Share
		take := func() error {
			got = fill(layer)
			return nil
		}
		err := errors.Join(Lend(layer, ForMount, nothing), Lend(layer, step.share, take))
		if err != nil || got != step.want {
			t.Errorf("step %d got %d inodes, want %d: %v", i, got, step.want, err)
		}
	}
	if !IsExhausted(layer) {
		t.Error("it is not exhausted without any inode")
	}
}
