package criu

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestQueuedInotifyEventsAreDetected(t *testing.T) {
	dir, me := t.TempDir(), []int{os.Getpid()}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_CREATE); err != nil {
		t.Fatal(err)
	}
	unread := (&Criu{}).Watching(me)
	if err := os.Mkdir(filepath.Join(dir, "new"), 0o700); err != nil || !unread() {
		t.Errorf("an event is not seen: %v", err)
	}
	if (&Criu{}).Watching(me)() {
		t.Error("an unread queue delays the freeze")
	}
	if _, err := unix.Read(fd, make([]byte, 4096)); err != nil || unread() {
		t.Errorf("an event that was read is seen: %v", err)
	}
}
