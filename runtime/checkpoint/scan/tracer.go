package scan

import (
	"fmt"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// tracerOf returns the process that traces a thread of a process, or 0.
func tracerOf(pid int) int {
	threads, _ := proc.Threads(pid) // it may have exited
	for _, tid := range threads {
		if tracer := proc.Status(tid).Int("TracerPid"); tracer > 0 {
			return max(0, proc.Status(tracer).Int("Tgid"))
		}
	}
	return 0
}

// findTracer tells a debugger in the container from one on the host, and both from the programs of vzcluster.
func (s *reader) findTracer(p *runtime.Process) {
	tracer := tracerOf(p.PID)
	if tracer == 0 {
		return
	}
	name := proc.Name(tracer)
	isOurs := name == "criu" || proc.Link(tracer, "exe") == proc.Link(os.Getpid(), "exe")
	switch {
	case s.has(tracer):
		p.Traced = true
	case isOurs:
		p.Held = true
	default:
		p.Obstacles = append(p.Obstacles, runtime.Obstacle{
			What:   fmt.Sprintf("the program %s on the host traces it", name),
			Remedy: "ask the host's administrator to detach that program",
		})
	}
}
