package scan

import (
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// devicesExtension lets CRIU dump descriptors of /dev/tty and of TUN devices.
const devicesExtension = "devices"

// devices reports the descriptors that a CRIU without devicesExtension cannot dump.
func (s *reader) devices(hasExtension func(string) bool) {
	const controllingTerminal, tun = "char 5:0", "char 10:200"
	for i := range s.scan.Processes {
		p := &s.scan.Processes[i]
		at := slices.IndexFunc(p.Files, func(f runtime.File) bool {
			return f.Device == controllingTerminal || f.Device == tun
		})
		if at >= 0 && !hasExtension(devicesExtension) {
			p.Obstacles = append(p.Obstacles, needsExtension("it has "+p.Files[at].Target+" open"))
		}
	}
}

// jitExtension makes CRIU inject its code into the first executable mapping that is private.
const jitExtension = "jit"

// sharedCode reports the processes into which a CRIU without jitExtension cannot inject its code.
func (s *reader) sharedCode(hasExtension func(string) bool) {
	if hasExtension(jitExtension) {
		return
	}
	for i := range s.scan.Processes {
		p := &s.scan.Processes[i]
		if startsWithSharedCode(proc.Read(p.PID, "maps")) {
			p.Obstacles = append(p.Obstacles, needsExtension("it has shared executable memory, as with PHP's JIT"))
		}
	}
}

// startsWithSharedCode reports whether the first executable mapping of a process is shared and read-only.
func startsWithSharedCode(maps string) bool {
	for line := range strings.Lines(maps) {
		if m, ok := proc.ParseMapping(line); ok && m.Executable() {
			return !m.Writable() && m.Shared()
		}
	}
	return false
}

func needsExtension(what string) runtime.Obstacle {
	return runtime.Obstacle{
		What:   what + ", and this host's CRIU lacks the extension for that",
		Remedy: "install the CRIU of the vzcluster package, or migrate the container with --offline",
	}
}
