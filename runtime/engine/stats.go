package engine

import (
	"fmt"
	"os"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// Stats measures the resource usage of containers.
type Stats struct {
	cgroups runtime.CgroupStats
	network runtime.HostNetwork
}

// Traffic says what went through a container's NICs since it came to this host.
func (s *Stats) Traffic(id int) (runtime.Traffic, error) { return s.network.Traffic(id) }

// Usage says what a container uses now.
func (s *Stats) Usage(id int) (u runtime.Usage, err error) {
	if u, err = s.cgroups.Usage(id); err != nil {
		return u, err
	}
	if t, err := s.network.Traffic(id); err == nil { // else it is not counted
		u.Received, u.Sent = t.LocalIn+t.OutsideIn, t.LocalOut+t.OutsideOut
	}
	return u, nil
}

// CPUTime is the CPU time of a running container, microseconds.
func (s *Stats) CPUTime(id int) (int64, error) { return s.cgroups.CPUTime(id) }

// Pressure says how long processes of this host have waited; nil: its kernel does not measure it.
func (s *Stats) Pressure() *runtime.Pressure { return s.cgroups.Pressure() }

// Beans counts what a container uses, and how often it met a limit.
func (s *Stats) Beans(id int) ([]runtime.Bean, error) { return s.cgroups.Beans(id) }

// OpenFiles counts the descriptors of all processes of a container, and the different sockets among them.
func (s *Stats) OpenFiles(id int) (files, sockets int64, err error) {
	pids, err := s.cgroups.PIDs(id)
	seen := map[string]bool{}
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd/", pid)
		fds, _ := os.ReadDir(dir) // it has ended
		files += int64(len(fds))
		for _, fd := range fds {
			if to, _ := os.Readlink(dir + fd.Name()); strings.HasPrefix(to, "socket:") {
				seen[to] = true
			}
		}
	}
	return files, int64(len(seen)), err
}
