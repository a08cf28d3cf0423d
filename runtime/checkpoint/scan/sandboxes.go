package scan

import (
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/sandbox"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// sandboxes reports the namespaces that a CRIU without sandbox.Extension cannot dump.
func (s *reader) sandboxes(hasExtension func(string) bool) {
	for _, kind := range []string{"ipc", "net", "uts"} {
		common := proc.Link(s.scan.Init, "ns/"+kind)
		for i := range s.scan.Processes {
			p := &s.scan.Processes[i]
			id := p.Namespaces[kind]
			if id == "" || id == common || hasExtension(sandbox.Extension) {
				continue
			}
			p.Obstacles = append(p.Obstacles, runtime.Obstacle{
				What:   "it has a " + kind + " namespace of its own, and this host's CRIU lacks the extension for that",
				Remedy: "install the CRIU of the vzcluster package, or migrate the container with --offline",
			})
		}
	}
}

// networks returns one process for each network namespace, beginning with init.
func networks(init int, pids []int) []int {
	found := []int{init}
	seen := map[string]bool{"": true, proc.Link(init, "ns/net"): true}
	for _, pid := range pids {
		if link := proc.Link(pid, "ns/net"); !seen[link] {
			seen[link] = true
			found = append(found, pid)
		}
	}
	return found
}
