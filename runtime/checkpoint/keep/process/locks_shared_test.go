package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestLocksThatAFUSEServerKeepsAreFound(t *testing.T) {
	testenv.NeedRoot(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	shared := t.TempDir()
	root, err := fs.NewLoopbackRoot(t.TempDir())
	must(err)
	server, err := fs.Mount(shared, root, &fs.Options{
		MountOptions: fuse.MountOptions{EnableLocks: true, DirectMountStrict: true},
	})
	must(err)
	defer func() { must(server.Unmount()) }()

	part := &unix.Flock_t{Type: unix.F_RDLCK, Start: 100, Len: 1}
	for name, lock := range map[string]func(fd int) error{
		"none":  func(int) error { return nil },
		"POSIX": func(fd int) error { return unix.FcntlFlock(uintptr(fd), unix.F_SETLK, part) },
		"OFD":   func(fd int) error { return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, part) },
		"flock": func(fd int) error { return unix.Flock(fd, unix.LOCK_SH) },
	} {
		fd, err := unix.Open(filepath.Join(shared, name), unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
		must(err)
		must(lock(fd))
		in, err := takeInventory(Container{PIDs: []int{os.Getpid()}, Shared: []string{shared}}, nil)
		must(err)
		c := &checker{inventory: in}
		must(c.checkSharedLocks())
		if found := len(c.found) > 0; found != (name != "none") {
			t.Errorf("%s: got %v", name, c.found)
		}
		in.close()
		must(unix.Close(fd))
	}
}
