package engine

import (
	"sync/atomic"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/neighbors"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Stats measures the resource usage of containers.
type Stats struct {
	guests  *guestReader
	cgroups runtime.CgroupStats
	network runtime.HostNetwork
	measure atomic.Pointer[func(id int)]
}

// AroundReset sets a function that runs immediately before and after the engine resets the CPU time or the traffic of a
// container.
func (s *Stats) AroundReset(measure func(id int)) { s.measure.Store(&measure) }

// reset calls do, which resets counters of a container.
func (s *Stats) reset(id int, do func(id int) error) error {
	if measure := s.measure.Load(); measure != nil {
		(*measure)(id)
		defer (*measure)(id)
	}
	return do(id)
}

// Traffic returns the traffic of a container since it arrived on this host.
func (s *Stats) Traffic(id int) (runtime.Traffic, error) { return s.network.Traffic(id) }

// Denials returns what the firewalls of a container's NICs have dropped.
func (s *Stats) Denials(id int, nics []runtime.NIC) (runtime.Denials, error) {
	return s.network.Denials(id, nics)
}

// Drops returns what the source filter has dropped, by CTID.
func (s *Stats) Drops() (map[int][]runtime.Drop, error) { return s.network.Drops() }

// RelaxedUnits returns the sandbox options that are turned off in a running container, by unit.
func (s *Stats) RelaxedUnits(id int) map[string][]string {
	return s.guests.relaxedUnits(id)
}

// Usage returns the current resource usage of a container.
func (s *Stats) Usage(id int) (u runtime.Usage, err error) {
	if u, err = s.cgroups.Usage(id); err != nil {
		return u, err
	}
	if t, err := s.network.Traffic(id); err == nil { // otherwise the traffic stays 0
		u.Received = t.LocalIn + t.OutsideIn
		u.Sent = t.LocalOut + t.OutsideOut
	}
	return u, nil
}

// CPUTime returns the CPU time of a running container in microseconds.
func (s *Stats) CPUTime(id int) (int64, error) { return s.cgroups.CPUTime(id) }

// Pressure returns the stall times of this host, or nil if the kernel does not measure them.
func (s *Stats) Pressure() *runtime.Pressure { return s.cgroups.Pressure() }

// Beans returns the usage of each resource and how often the container hit its limit.
func (s *Stats) Beans(id int) ([]runtime.Bean, error) { return s.cgroups.Beans(id) }

// HostNeighbors counts the ARP and IPv6 neighbor entries of the host and all its containers.
func (*Stats) HostNeighbors() int { return neighbors.Total() }

// Neighbors counts the ARP and IPv6 neighbor entries of a container, up to limit.
func (s *Stats) Neighbors(id, limit int) int {
	pids, _ := s.cgroups.PIDs(id) // the container may have exited
	return neighbors.Count(pids, limit)
}

// OpenFiles counts the file descriptors of a container's processes, and the distinct sockets among them. If the budget
// ends first, the counts are lower bounds.
func (s *Stats) OpenFiles(id int) (files, sockets int64, err error) {
	const entryCost = 32 // bytes
	pids, err := s.cgroups.PIDs(id)
	b := budget.Of(budget.Memory/4, budget.Time)
	seen := map[uint64]uint64{} // a bit set of inode numbers, 64 in each entry
	for _, pid := range pids {
		_ = proc.EachDescriptor(pid, func(fd proc.Descriptor) error { // the process may have exited
			files++
			before := len(seen)
			inode, isSocket := fd.SocketInode()
			if bit := uint64(1) << (inode % 64); isSocket && seen[inode/64]&bit == 0 {
				seen[inode/64] |= bit
				sockets++
			}
			return b.Spend("the sockets", entryCost*(len(seen)-before))
		})
	}
	return files, sockets, err
}
