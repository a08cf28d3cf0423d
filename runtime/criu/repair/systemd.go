package repair

import (
	"regexp"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/criu/proc"
)

// pidfdIDVersion is the first systemd version that identifies service processes by their unique pidfd ID. A restored
// process has a new ID, so systemd would ignore its notifications. For example, the watchdog would kill journald three
// minutes after a migration.
const pidfdIDVersion = 257

// reexec is the signal that makes systemd re-execute itself and keep its state, as after an update.
const reexec = unix.Signal(34 + 25) // SIGRTMIN+25 in glibc

// ReexecSystemd re-executes the restored system and user instances of systemd, so that they identify their processes
// again.
func ReexecSystemd(pids []int) {
	for _, pid := range pids {
		if systemdVersion(pid) >= pidfdIDVersion {
			_ = unix.Kill(pid, reexec) // it may have exited
		}
	}
}

var systemdLibrary = regexp.MustCompile(`/libsystemd-core-(\d+)[^/\n]*\.so`)

// systemdVersion returns the version of a systemd process, or 0 for any other process.
func systemdVersion(pid int) int {
	if proc.Read(pid, "comm") != "systemd\n" {
		return 0
	}
	found := systemdLibrary.FindStringSubmatch(proc.Read(pid, "maps"))
	if found == nil {
		return 0
	}
	version, _ := strconv.Atoi(found[1])
	return version
}
