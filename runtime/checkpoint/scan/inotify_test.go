package scan

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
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
	unread := (Scanner{}).Watching(me)
	if err := os.Mkdir(filepath.Join(dir, "new"), 0o700); err != nil || !unread() {
		t.Errorf("an event is not seen: %v", err)
	}
	if (Scanner{}).Watching(me)() {
		t.Error("an unread queue delays the freeze")
	}
	if _, err := unix.Read(fd, make([]byte, 4096)); err != nil || unread() {
		t.Errorf("an event that was read is seen: %v", err)
	}
}

// On cgroup v2 the freeze itself causes events for systemd. They must not refuse the checkpoint, but others must.
func TestCgroupEventsDoNotCount(t *testing.T) {
	testenv.NeedRoot(t)
	mounts, _ := proc.Mounts(os.Getpid())
	i := slices.IndexFunc(mounts, func(m proc.Mount) bool { return m.FSType == "cgroup2" })
	if i < 0 {
		t.Skip("cgroup v2 is not mounted")
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	for n, dir := range []string{mounts[i].Mountpoint, t.TempDir()} {
		if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_OPEN); err != nil {
			t.Fatal(err)
		}
		_, _ = os.ReadDir(dir) // the size of the queue shows whether it has worked
		size, _ := unix.IoctlGetUint32(fd, unix.TIOCINQ)
		err := CheckQueues([]Queue{{os.Getpid(), fd}})
		if size == 0 || (err != nil) != (n == 1) {
			t.Errorf("with %d bytes of events after opening %s: %v", size, dir, err)
		}
	}
}
