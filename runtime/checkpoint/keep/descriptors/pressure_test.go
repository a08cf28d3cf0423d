package descriptors

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A process that polls a restored pressure file does not spin on an error.
func TestPressureIsWatchedAgain(t *testing.T) {
	f, err := os.OpenFile("/proc/pressure/memory", os.O_RDWR, 0) // as CRIU restores it
	if err != nil {
		t.Skip(err) // the kernel lacks PSI
	}
	defer f.Close()
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(epoll)
	if err := unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, int(f.Fd()),
		&unix.EpollEvent{Events: unix.EPOLLPRI}); err != nil {
		t.Fatal(err)
	}
	woken := func() int {
		n, err := unix.EpollWait(epoll, make([]unix.EpollEvent, 1), 0)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if woken() == 0 {
		t.Error("the file has no error, and this is not needed any more")
	}
	own, err := os.Create(filepath.Join(t.TempDir(), "tank.pressure"))
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	images := t.TempDir()
	pids := []int{os.Getpid()}
	if err := Save(pids, images); err != nil {
		t.Fatal(err)
	}
	if err := Restore(pids, images); err != nil {
		t.Fatal(err)
	}
	if woken() != 0 {
		t.Error("poll returns although there is no pressure")
	}
	if info, err := own.Stat(); err != nil || info.Size() > 0 {
		t.Errorf("a file of the container's own was written to: %v", err)
	}
}
