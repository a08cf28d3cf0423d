package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// HighlyAvailable returns the containers that have a standby or should have one, sorted by CTID.
func (s *State) HighlyAvailable() []*cluster.Container { return list(&s.containers.ha, 0) }

// StandbysOn returns the containers whose standby is on a host, sorted by CTID.
func (s *State) StandbysOn(host string) []*cluster.Container {
	return slices.DeleteFunc(s.HighlyAvailable(), func(c *cluster.Container) bool { return c.HA.Standby != host })
}

// ReplacedOn returns the containers whose replaced copy a host keeps until they have a ready standby, sorted by CTID.
func (s *State) ReplacedOn(host string) []*cluster.Container {
	return slices.DeleteFunc(s.HighlyAvailable(), func(c *cluster.Container) bool { return c.HA.Replaced != host })
}

// HABlocker returns what keeps a container from running on a second host and what to do about it, or "".
func (s *State) HABlocker(c *cluster.Container) string {
	for _, m := range c.Mounts {
		v := s.VolumeOf(c, m)
		if v == nil || !m.Managed() {
			continue
		}
		if o := s.volumeUser(v, c.ID, false); o != nil && !o.InTrash() {
			return fmt.Sprintf("%s also mounts volume %s, so the volume cannot fail over; unbind it from one of them",
				o.Ref(), m.Volume)
		}
	}
	device := slices.IndexFunc(c.Features, func(f string) bool { return strings.HasPrefix(f, "/") })
	switch m := c.LocalMount(); {
	case m != nil:
		return fmt.Sprintf("the directory %s exists on one host only and is not replicated; "+
			"use a managed volume ('vzcluster volume create') instead", m.Source)
	case c.Rules.Pinned != "":
		return fmt.Sprintf("it is pinned to %s; use --pin none", c.Rules.Pinned)
	case device >= 0:
		return fmt.Sprintf("the device %[1]s belongs to one host; use --feature %[1]s=off", c.Features[device])
	case c.Limits.CPUMask != "" && c.Limits.CPUMask != cluster.AllCPUs,
		c.Limits.NUMANodes != "" && c.Limits.NUMANodes != cluster.AllCPUs:
		return "another host may lack the CPUs or NUMA nodes that it names; use --cpu-mask none and --numa none"
	}
	if h := s.hosts[c.Host]; h != nil && c.NeedsPowerMethod() && !cluster.PowerConstraint().Holds(h) {
		return fmt.Sprintf("it writes to the shared mount %s, and %s cannot be switched off before a failover; "+
			"mount it read-only, or run 'vzcluster host set %[2]s --power' with %s or %s",
			c.Mounts[slices.IndexFunc(c.Mounts, cluster.Mount.SharedWritable)].Path, h.Name, cluster.PowerCommand,
			cluster.PowerIPMI)
	}
	return ""
}

// CheckHA returns an error if a container is highly available and cannot be.
func (s *State) CheckHA(c *cluster.Container) error {
	if c.RPOMS < 0 {
		return cluster.Refuse(cluster.ErrInvalid, "the RPO cannot be negative")
	}
	if !c.HighlyAvailable() {
		return nil
	}
	why := s.HABlocker(c)
	if why == "" {
		return nil
	}
	if old := s.containers.get(c.ID); old != nil && old.HighlyAvailable() {
		return cluster.Refuse(cluster.ErrConflict,
			"with this change %s could not fail over: %s, or switch high availability off with --ha=false",
			old.Ref(), why)
	}
	return cluster.Refuse(cluster.ErrConflict, "the container cannot be highly available: %s", why)
}

// assignStandby gives a container a standby on host, or none, if it fits there.
func (s *State) assignStandby(ct *cluster.Container, host string) error {
	if host == ct.HA.Standby {
		return nil
	}
	if ct.HA.Failover.Pending() {
		return cluster.Refuse(cluster.ErrConflict, "%s is failing over to %s; wait for the outcome", ct.Ref(),
			ct.HA.Standby)
	}
	if host != "" {
		if !ct.NeedsStandby() || ct.Host == host {
			return cluster.Refuse(cluster.ErrConflict, "%s cannot have a standby on %s", ct.Ref(), host)
		}
		if err := s.checkFits(host, ct); err != nil {
			return fmt.Errorf("cannot place the standby of %s: %w", ct.Ref(), err)
		}
	}
	setStandby(&ct.HA, host)
	return nil
}

// checkStandbyChange checks that the standby's host has capacity for increased limits and satisfies new rules.
func (s *State) checkStandbyChange(old, ct *cluster.Container) error {
	host := ct.HA.Standby
	if host == "" || host != old.HA.Standby || !ct.HighlyAvailable() {
		return nil
	}
	more := ct.Need().Sub(old.Need()).Positive()
	why := s.Free(host).Positive().Lacks(more)
	if why == "" && !ct.PlacementRules().Equal(old.PlacementRules()) {
		why = s.Forbids(ct, host)
	}
	if why != "" {
		return cluster.Refuse(cluster.ErrStandbyNoFit,
			"with this change the standby of %s would not fit on host %q: %s", ct.Ref(), host, why)
	}
	return nil
}

// checkPowerMethod checks that a host keeps a power method while a failover depends on it.
func (s *State) checkPowerMethod(old, h *cluster.Host) error {
	if !cluster.PowerConstraint().Holds(old) || cluster.PowerConstraint().Holds(h) {
		return nil
	}
	for _, c := range s.HighlyAvailable() {
		if !c.NeedsPowerMethod() {
			continue
		}
		if c.Host == h.Name || s.claim(c).holds(h.Name) {
			return cluster.Refuse(cluster.ErrConflict,
				"host %q needs the power method %s or %s, because %s is highly available and writes to a shared "+
					"mount; drain the host first, or run 'vzcluster set %s --ha=false'",
				h.Name, cluster.PowerCommand, cluster.PowerIPMI, c.Ref(), c.Name)
		}
	}
	return nil
}

// CheckNoneCanFailOver fails if removing a host by force would drop a container that has a complete copy elsewhere.
func (s *State) CheckNoneCanFailOver(host string) error {
	var errs []error
	for _, c := range s.HighlyAvailable() {
		if c.Host == host && c.HA.Ready && c.InTrash() {
			errs = append(errs, cluster.Refuse(cluster.ErrConflict,
				"%s is in the trash, and has a standby on %s; "+
					"restore it with 'vzcluster trash restore %d' and fail it over, "+
					"or delete it with 'vzcluster trash empty %[3]d'", c.Ref(), c.HA.Standby, c.ID))
		} else if c.Host == host && c.HA.Ready {
			errs = append(errs, cluster.Refuse(cluster.ErrConflict,
				"%s has a standby on %s and would be lost with host %s; "+
					"run 'vzcluster failover %s' first, or remove %[2]s first if it is also lost",
				c.Ref(), c.HA.Standby, host, c.Name))
		}
	}
	return errors.Join(errs...)
}

// dropStandbys unassigns the standbys of a host that is removed.
func (s *State) dropStandbys(host string) {
	for _, old := range s.StandbysOn(host) {
		ct := *old
		setStandby(&ct.HA, "")
		s.putContainer(&ct)
	}
	for _, old := range s.ReplacedOn(host) {
		ct := *old
		ct.HA.Replaced = ""
		s.putContainer(&ct)
	}
}
