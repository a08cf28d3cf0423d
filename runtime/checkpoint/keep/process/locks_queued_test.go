package process

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestQueuedFilesThatCannotBeKeptAreRefused(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	must(err)
	defer closeAll(pair[:])
	file, err := os.Create(filepath.Join(t.TempDir(), "leased"))
	must(err)
	defer file.Close()
	_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	must(err)
	for _, message := range []string{"x", ""} {
		must(unix.Sendmsg(pair[1], []byte(message), unix.UnixRights(int(file.Fd())), nil, 0))
	}

	c := checker{frozen: true}
	must(c.checkQueue(holder{task: &task{}}, pair[0], false, false))
	if len(c.found) == 0 {
		t.Error("the lease is no obstacle")
	}
	if _, err := c.readQueuedLocks(pair[0]); err == nil {
		t.Error("the file in the empty datagram is dropped without an error")
	}
}
