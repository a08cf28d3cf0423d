package scan

import "github.com/vzcluster/vzcluster/runtime/sys/proc"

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
