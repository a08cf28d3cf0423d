package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// commit changes the metadata of the mounted disk in one transaction, with a number of new files.
func (h *diskHost) commit(files int) {
	dir, err := os.MkdirTemp(h.root, "")
	must(h.t, err)
	for i := range files {
		must(h.t, os.Mkdir(filepath.Join(dir, fmt.Sprint(i)), 0o700))
	}
	must(h.t, os.RemoveAll(dir)) // that revokes their blocks
	root, err := os.Open(h.root)
	must(h.t, err)
	must(h.t, unix.Syncfs(int(root.Fd())), root.Close())
}

// backUp copies the image as it is, and returns a function that writes the copy over it.
func (h *diskHost) backUp() (restore func()) {
	backup := filepath.Join(h.t.TempDir(), "backup")
	must(h.t, run("cp", "--sparse=always", h.image, backup))
	return func() { must(h.t, run("cp", "--sparse=always", backup, h.image)) }
}

func (h *diskHost) wantRolledBack(want bool, when string) {
	h.t.Helper()
	found, err := Images{}.Verify(h.image) // without the seals, so that only the mark decides
	must(h.t, err)
	if want != (found == runtime.RolledBack) || found == runtime.Changed || found == runtime.Diverged {
		h.t.Errorf("%s, the integrity is %d", when, found)
	}
}

func newEmptyOwner(t *testing.T) *diskHost {
	h := newDiskHost(t)
	must(t, h.Create(h.image, movedLimit))
	h.start()
	return h
}

// All backups are of one mount, as those of a server that runs for months.
func TestMarkShowsARestoreByOneTransaction(t *testing.T) {
	for _, files := range []int{1, 600} { // the second one needs several descriptors, and soon wraps the journal
		h := newEmptyOwner(t)
		for range 5 {
			h.commit(files)
			must(t, h.Mark(h.image))
		}
		restoreEarlier := h.backUp()
		h.commit(files)
		must(t, h.Mark(h.image))
		loseOnlyPower := h.backUp()
		h.stop()
		h.wantRolledBack(false, "after a stop")

		restoreEarlier()
		h.wantRolledBack(true, "after a restore")
		_ = run("e2fsck", "-fy", h.image) // its status says that it has replayed the journal
		h.wantDoubted("after a restore and e2fsck")
		loseOnlyPower()
		_ = run("e2fsck", "-fy", h.image)
		h.wantRolledBack(false, "after e2fsck has replayed the journal")
		loseOnlyPower()
		h.wantRolledBack(false, "after a power failure")
		h.start()
		h.wantRolledBack(false, "after the kernel has replayed the journal")
		h.stop()
	}
}

func TestBusyDiskIsNeverBehindItsMark(t *testing.T) {
	h := newEmptyOwner(t)
	var writer sync.WaitGroup
	done := make(chan struct{})
	writer.Go(func() {
		defer close(done)
		for range 40 {
			h.commit(200)
		}
	})
	defer writer.Wait()
	for {
		must(t, h.Mark(h.image))
		h.wantRolledBack(false, "under load")
		select {
		case <-done:
			return
		default:
		}
	}
}

func TestDiskThatTheAgentReplacesHasNoMark(t *testing.T) {
	h := newEmptyOwner(t)
	h.stop()
	snapshot := filepath.Join(h.dir, "snapshot.img")
	must(t, run("cp", "--sparse=always", h.image, snapshot))
	restore := h.backUp()
	for name, replace := range map[string]func(){
		"a switch to a snapshot": func() { must(t, h.Rename(snapshot, h.image)) },
		"a new disk":             func() { must(t, h.Remove(h.image), h.Create(h.image, movedLimit)) },
		"an incoming copy":       func() { must(t, h.Unmark(h.image)); restore() },
	} {
		h.start()
		h.commit(1)
		h.stop()
		must(t, h.Mark(h.image))
		replace()
		h.wantRolledBack(false, "after "+name)
	}
}

func TestAnotherFileSystemIsNotTheMarkedOne(t *testing.T) {
	former := newEmptyOwner(t)
	for range 5 {
		former.commit(1)
	}
	former.stop()
	h := newDiskHost(t)
	must(t, h.Create(h.image, movedLimit), h.Mark(h.image))
	must(t, run("cp", "--sparse=always", former.image, h.image))
	h.wantRolledBack(true, "after a restore from before a reinstall")
}

// An operation that is refused for a restored disk still runs its undo steps.
func TestDiskThatStaysKeepsItsMark(t *testing.T) {
	h := newEmptyOwner(t)
	restore := h.backUp()
	h.commit(1)
	h.stop()
	must(t, h.Mark(h.image))
	restore()

	raw, err := h.Write(h.image, mustSize(t, h.image), movedLimit)
	must(t, err)
	must(t, raw.Close())
	h.wantRolledBack(true, "after a reservation")
	if h.Rename(filepath.Join(h.dir, "missing.img"), h.image) == nil {
		t.Fatal("a missing image was renamed")
	}
	h.wantRolledBack(true, "after a rename has failed")
	if h.replace(h.image, func(place) error { return unix.ENOSPC }) == nil {
		t.Fatal("the image was replaced")
	}
	h.wantRolledBack(true, "after a replacement has failed")
}

func (h *diskHost) wantDoubted(when string) {
	h.t.Helper()
	found, err := Images{}.Verify(h.image)
	must(h.t, err)
	if found != runtime.RolledBack && found != runtime.Diverged {
		h.t.Errorf("%s, the integrity is %d", when, found)
	}
}

// awaitNextSecond gives the next mount another time than the last one. The kernel's coarse clock lags by a tick.
func awaitNextSecond() {
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second + 50*time.Millisecond)))
}

func TestWritesOfAnotherProgramDoNotHideARestore(t *testing.T) {
	h := newEmptyOwner(t)
	must(t, h.Mark(h.image))
	h.stop()
	awaitNextSecond()
	h.start()
	h.wantRolledBack(false, "after a second start")
	restore := h.backUp()
	h.commit(1)
	must(t, h.Mark(h.image))
	h.stop()
	restore()

	awaitNextSecond()
	must(t, run("mount", "-o", "loop", h.image, h.root))
	for range 5 {
		h.commit(1)
	}
	must(t, run("umount", h.root))
	h.wantDoubted("after a restore and writes by hand")
	h.start()
	h.stop()
	h.wantDoubted("after a mount by the agent")
	must(t, h.Mark(h.image))
	h.wantRolledBack(false, "after a new mark")
}

// The checks before a migration or a resume mount the layer, and only the operation itself asks for its integrity.
func TestOwnMountsDoNotHideARestore(t *testing.T) {
	h := newEmptyOwner(t)
	restore := h.backUp()
	h.commit(1)
	h.stop()
	must(t, h.Mark(h.image))
	putBack := h.backUp()
	restore()
	awaitNextSecond()
	for range 3 {
		h.start()
		h.commit(1)
		if found, err := h.Verify(h.image); found != runtime.RolledBack {
			t.Errorf("while it is mounted, the integrity is %d: %v", found, err)
		}
		h.stop()
		h.wantRolledBack(true, "after a mount")
	}
	putBack()
	h.wantRolledBack(false, "after the newer image was put back")
}

func TestCrashDuringAMountRaisesNoDoubt(t *testing.T) {
	h := newEmptyOwner(t)
	h.stop()
	awaitNextSecond()
	must(t, h.Mark(h.image), h.announceMount(h.image))
	must(t, run("mount", "-o", "loop", h.image, h.root), run("umount", h.root))
	h.wantRolledBack(false, "after a mount that was announced")
}
