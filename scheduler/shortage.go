package scheduler

import "time"

// Shortage is a host that needs relief.
type Shortage struct {
	Host string
	CPU  bool // it lacks CPU; otherwise memory
}

// cpuHold is how long a host must lack CPU before it is relieved. A shorter burst is not worth a migration.
const cpuHold = 2 * time.Minute

// ShortageWatch finds the hosts that need relief. The zero value is ready for use.
type ShortageWatch struct {
	busy map[string]Hold
}

// Find returns the shortages at this time. A lack of memory counts at once, and a lack of CPU once it has lasted.
func (w *ShortageWatch) Find(hosts []HostView, now time.Time) (found []Shortage) {
	busy := map[string]Hold{}
	for _, h := range hosts {
		if stuck(h.unavailable()) {
			continue
		}
		hold := w.busy[h.Name]
		lacksCPU := hold.Lasted(h.cpuFill().Short(), now, cpuHold)
		busy[h.Name] = hold
		if lacksMemory := h.Memory.Soon().Short(); lacksMemory || lacksCPU {
			found = append(found, Shortage{Host: h.Name, CPU: !lacksMemory})
		}
	}
	w.busy = busy
	return found
}

// cpuFill describes the CPU use of the last minute, in millicores.
func (h HostView) cpuFill() Fill { return Fill{Size: h.Capacity.Cores, Used: h.RecentUse} }

// Resource names what the host lacks.
func (s Shortage) Resource() string {
	if s.CPU {
		return "CPU"
	}
	return "memory"
}
