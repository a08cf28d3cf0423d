package descriptors

import (
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// psiTrigger is an open pressure stall information file that a process may poll. The kernel stores the trigger with the
// open file and does not expose it. Without a trigger, polling the restored file reports an error, and systemd 254 and
// later then spins on it.
type psiTrigger struct{ PID, FD int } // PID in the container's namespace

// defaultTrigger is the trigger of systemd and its services: 200 ms of stall within two seconds.
const defaultTrigger = "some 200000 2000000\x00"

// isPressure reports whether path is a pressure file of the host or of a cgroup.
func isPressure(path string) bool {
	return strings.HasPrefix(path, "/proc/pressure/") || strings.HasSuffix(path, ".pressure")
}

// set installs defaultTrigger. It verifies the file first, because t comes from another host. A process that uses epoll
// stops spinning but gets no pressure events, because epoll registered the file before it had a trigger.
func (t psiTrigger) set(process int) {
	fd, err := unix.PidfdGetfd(process, t.FD, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	var of unix.Statfs_t
	if unix.Fstatfs(fd, &of) != nil {
		return
	}
	if of.Type != unix.PROC_SUPER_MAGIC && of.Type != unix.CGROUP2_SUPER_MAGIC {
		return // an ordinary file with such a name
	}
	if isPressure(proc.OwnLink(fd)) {
		_, _ = unix.Write(fd, []byte(defaultTrigger)) // fails for a read-only file, which needs no trigger
	}
}
