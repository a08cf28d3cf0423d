package proc

import (
	"regexp"
	"strconv"
)

var systemdLibrary = regexp.MustCompile(`/libsystemd-core-(\d+)[^/\n]*\.so`)

// SystemdVersion returns the major version of a process that is systemd. It returns 0 for other processes, and for a
// systemd that is too old to have libsystemd-core.
func SystemdVersion(pid int) int {
	if Name(pid) != "systemd" {
		return 0
	}
	found := systemdLibrary.FindStringSubmatch(Read(pid, "maps"))
	if found == nil {
		return 0
	}
	version, _ := strconv.Atoi(found[1])
	return version
}
