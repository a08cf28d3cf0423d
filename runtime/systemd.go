package runtime

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
)

// pidfdIDVersion is the first systemd version that identifies service processes by their unique pidfd ID. A restored
// process has a new ID, so systemd would ignore its notifications. For example, the watchdog would kill journald three
// minutes after a migration.
const pidfdIDVersion = 257

var systemdLibrary = regexp.MustCompile(`/libsystemd-core-(\d+)[^/\n]*\.so`)

// ReexecutesAfterRestore reports whether a process is a systemd that a restore must make re-execute itself.
func ReexecutesAfterRestore(pid int) bool {
	if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) != "systemd\n" {
		return false
	}
	maps, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid)) // it may have exited
	found := systemdLibrary.FindSubmatch(maps)
	if found == nil {
		return false
	}
	version, _ := strconv.Atoi(string(found[1]))
	return version >= pidfdIDVersion
}
