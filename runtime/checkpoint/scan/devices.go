package scan

import (
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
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
			p.Obstacles = append(p.Obstacles, runtime.Obstacle{
				What:   "it has " + p.Files[at].Target + " open, and this host's CRIU lacks the extension for that",
				Remedy: "install the CRIU of the vzcluster package, or migrate the container with --offline",
			})
		}
	}
}
