package cluster

import (
	"fmt"
	"math"
)

// Tally is the number of a group's containers on a host or in a zone, and the lowest limit among them.
type Tally struct {
	Count int
	Max   int // 0: no limit
}

// Add counts one more container, with its own limit.
func (t Tally) Add(limit int) Tally {
	t.Count++
	stricter := t.Max == 0 || limit < t.Max
	if limit > 0 && stricter {
		t.Max = limit
	}
	return t
}

// Allows reports whether one more container fits both its own limit and the limits of the others.
func (t Tally) Allows(limit int) bool {
	n := t.Count + 1
	fitsOwn := limit == 0 || n <= limit
	fitsOthers := t.Max == 0 || n <= t.Max
	return fitsOwn && fitsOthers
}

// Candidate is a possible host for one container.
type Candidate struct {
	Host   *Host
	Free   Resources // unreserved capacity
	OnHost Tally     // of the container's group, without the container itself
	InZone Tally
	// HasDisks means that the host has the container's disks or their standby copy, so its pools need no more space.
	HasDisks bool
}

// ForRelief returns the candidate for a container that leaves a host that runs short. Reservations of CPU and memory do
// not hold it back, but guarantees do.
func (c Candidate) ForRelief() Candidate {
	c.Free.MilliCPU = math.MaxInt64
	c.Free.RAM = math.MaxInt64
	return c
}

// Admit returns why a container cannot run on a host, or "". The scheduler calls it on a snapshot, and the state calls
// it again at commit. It does not check that the host is alive or active.
func Admit(site Candidate, r *Rules, need Resources) string {
	if why := r.HostViolation(site.Host); why != "" {
		return why
	}
	if why := r.GroupViolation(site.OnHost, site.InZone); why != "" {
		return why
	}
	if why := site.Host.StorageViolation(need.Pools); why != "" {
		return why
	}
	if name := site.Host.FullStorage(need.Pools); name != "" && !site.HasDisks {
		return "storage pool " + name + " is nearly full"
	}
	if site.Free.Fits(need) {
		return ""
	}
	return site.Free.Lacks(need)
}

// HostViolation returns the pin or constraint that a host violates, or "".
func (r *Rules) HostViolation(h *Host) string {
	if r.Pinned != "" && r.Pinned != h.Name {
		return "it is pinned to " + r.Pinned
	}
	for _, c := range r.Constraints {
		switch {
		case c.Holds(h):
		case c.Key == powerKey:
			return "--ha with a writable shared mount needs the power method command or ipmi"
		case c.Key == wireGuardKey:
			return "an encrypted network needs WireGuard, which the host cannot use"
		default:
			return "constraint " + c.String() + " not met"
		}
	}
	return ""
}

// GroupViolation returns the group limit that one more container would exceed, or "".
func (r *Rules) GroupViolation(onHost, inZone Tally) string {
	switch {
	case r.Group == "":
		return ""
	case !onHost.Allows(r.MaxPerHost):
		return fmt.Sprintf("group %s already has %d on the host", r.Group, onHost.Count)
	case !inZone.Allows(r.MaxPerZone):
		return fmt.Sprintf("group %s already has %d in the zone", r.Group, inZone.Count)
	}
	return ""
}
