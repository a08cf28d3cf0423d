package scan

import (
	"os"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// parasiteDescriptors is how many file descriptors CRIU opens inside each process that it dumps.
const parasiteDescriptors = 4

// atFileLimit reports whether a process is too close to its RLIMIT_NOFILE for a dump. sshd puts itself there on purpose
// until a client has authenticated. It also lowers the hard limit, so the limit cannot be raised for the dump without
// CAP_SYS_RESOURCE.
func atFileLimit(pid int) bool {
	limit, err := proc.FileLimit(pid)
	if err != nil {
		return false // it has exited
	}
	dir := proc.Path(pid, "fd")
	// Since Linux 6.2 the size is the number of descriptors. That saves listing them while the container is frozen.
	if info, err := os.Stat(dir); err == nil && info.Size() > 0 &&
		uint64(info.Size())+parasiteDescriptors <= limit.Cur {
		return false
	}
	free := limit.Cur
	_ = proc.EachDescriptor(pid, func(d proc.Descriptor) error { // the status shows whether it has exited
		if uint64(d.FD) < limit.Cur {
			free--
		}
		return nil
	})
	if free >= parasiteDescriptors {
		return false
	}
	st := proc.Status(pid)
	return st != "" && st.Word("State") != "Z"
}
