package criu

import (
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/runtime"
)

// Devices of terminals.
const (
	ctty = "char 5:0" // /dev/tty, the controlling terminal
	ptmx = "char 5:2" // masters of pseudo-terminals
)

// terminal holds the terminal fields of /proc/PID/stat.
type terminal struct{ session, device, foreground int }

func readTerminal(pid int) (t terminal) {
	f := stat(pid)
	if len(f) < 6 {
		return t
	}
	t.session, _ = strconv.Atoi(f[3])
	t.device, _ = strconv.Atoi(f[4])
	t.foreground, _ = strconv.Atoi(f[5])
	return t
}

// number returns the number of a pseudo-terminal.
func (t terminal) number() int { return t.device&0xff | t.device>>12&0xfff00 }

// terminals marks the processes whose use of /dev/tty CRIU rejects. CRIU requires such a process to also have the
// terminal open by name, to lead its session and to be in the foreground. If other processes have the same terminal,
// the result depends on their order.
func (s *scanner) terminals() {
	for i := range s.scan.Processes {
		p := &s.scan.Processes[i]
		if !slices.ContainsFunc(p.Files, func(f runtime.File) bool { return f.Device == ctty }) {
			continue
		}
		t := readTerminal(p.PID)
		master, held := s.masters[t.number()]
		p.Borrowing = t.session != p.PID || t.foreground != t.session || held && master != p.PID ||
			slices.ContainsFunc(s.scan.Processes, func(o runtime.Process) bool { return o.PID != p.PID && readTerminal(o.PID).device == t.device })
	}
}
