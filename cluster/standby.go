package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The default and the limits of a recovery point objective.
const (
	DefaultRPO = 5 * time.Second
	MinRPO     = time.Second
	MaxRPO     = 24 * time.Hour
)

// The default maximum lag is MaxLagFactor times the RPO. A user may choose at most MaxLagLimit.
const (
	MaxLagFactor = 6
	MaxLagLimit  = 365 * 24 * time.Hour
)

// ErrStandbyNoFit is an ErrNoFit that concerns only the standby's host, so another standby may help.
var ErrStandbyNoFit = fmt.Errorf("the standby does not fit: %w", ErrNoFit)

// StandbyMove is what a plan does with the standby of one container, after its migrations.
type StandbyMove struct {
	Container int    `json:"container"`
	Name      string `json:"name"`
	From      string `json:"from"`
	To        string `json:"to"` // empty: no host can take it, so the container has no standby afterwards
	Why       string `json:"why"`
}

// HighlyAvailable returns the containers that have a standby or should have one, sorted by CTID.
func (s *State) HighlyAvailable() []*Container { return list(s.containers.ha.root(), 0) }

// StandbysOn returns the containers whose standby is on a host, sorted by CTID.
func (s *State) StandbysOn(host string) []*Container {
	return slices.DeleteFunc(s.HighlyAvailable(), func(c *Container) bool { return c.HA.Standby != host })
}

// needsStandby reports whether the container should have a standby now.
func (c *Container) needsStandby() bool {
	return c.HA.Enabled() && !c.Waiting() && !c.InTrash() && c.Desired != WantDestroyed
}

// AwaitsStandby reports whether the container should have a ready standby and has none.
func (c *Container) AwaitsStandby() bool { return c.needsStandby() && !c.HA.Ready }

// ReplacedOn returns the containers whose replaced copy a host keeps until they have a ready standby, sorted by CTID.
func (s *State) ReplacedOn(host string) []*Container {
	return slices.DeleteFunc(s.HighlyAvailable(), func(c *Container) bool { return c.HA.Replaced != host })
}

// FormerOwner returns the host from which the container last migrated or failed over, or "", and whether it has left
// because of a disk fault.
func (c *Container) FormerOwner() (host string, diskFailed bool) {
	for _, e := range slices.Backward(c.History) {
		if e.What == EventMoved || e.What == EventFailedOver {
			return e.From, e.DiskFailed
		}
	}
	return "", false
}

// powerKey matches a host's power method in a constraint. Users cannot write this key.
const powerKey = "power method"

// powerConstraint holds for the hosts that can be switched off without their help.
func powerConstraint() Constraint {
	return Constraint{Key: powerKey, Op: OpIn, Values: []string{string(PowerCommand), string(PowerIPMI)}}
}

// needsPowerMethod reports whether the container's owner must be switched off before a failover. No lease stops its
// writes to shared storage.
func (c *Container) needsPowerMethod() bool {
	return c.HA.Enabled() && c.WritesShared()
}

func (m Mount) sharedWritable() bool { return m.Shared && !m.ReadOnly }

// PlacementRules returns the rules that the container's hosts must satisfy: its own, and those that follow from high
// availability.
func (c *Container) PlacementRules() Rules {
	r := c.Rules
	r.Group = c.Group()
	if c.needsPowerMethod() {
		r.Constraints = append(slices.Clone(r.Constraints), powerConstraint())
	}
	return r
}

// HABlocker returns what keeps a container from running on a second host and what to do about it, or "".
func (s *State) HABlocker(c *Container) string {
	for _, m := range c.Mounts {
		v := s.VolumeOf(c, m)
		if v == nil || !m.managed() {
			continue
		}
		if o := s.volumeUser(v, c.ID, false); o != nil && !o.InTrash() {
			return fmt.Sprintf("%s also mounts volume %s, so the volume cannot fail over; unbind it from one of them", o.Ref(), m.Volume)
		}
	}
	device := slices.IndexFunc(c.Features, func(f string) bool { return strings.HasPrefix(f, "/") })
	switch m := c.localMount(); {
	case m != nil:
		return fmt.Sprintf("the directory %s exists on one host only and is not replicated; use a managed volume ('vzcluster volume create') instead", m.Source)
	case c.Rules.Pinned != "":
		return fmt.Sprintf("it is pinned to %s; use --pin none", c.Rules.Pinned)
	case device >= 0:
		return fmt.Sprintf("the device %[1]s belongs to one host; use --feature %[1]s=off", c.Features[device])
	case c.Limits.CPUMask != "" && c.Limits.CPUMask != AllCPUs, c.Limits.NUMANodes != "" && c.Limits.NUMANodes != AllCPUs:
		return "another host may lack the CPUs or NUMA nodes that it names; use --cpu-mask none and --numa none"
	}
	if h := s.hosts[c.Host]; h != nil && c.needsPowerMethod() && !powerConstraint().Holds(h) {
		return fmt.Sprintf("it writes to the shared mount %s, and %s cannot be switched off before a failover; mount it read-only, or run 'vzcluster host set %[2]s --power' with %s or %s",
			c.Mounts[slices.IndexFunc(c.Mounts, Mount.sharedWritable)].Path, h.Name, PowerCommand, PowerIPMI)
	}
	return ""
}

// CheckHA returns an error if a container is highly available and cannot be.
func (s *State) CheckHA(c *Container) error {
	if c.HA.RPOMS < 0 {
		return Refuse(ErrInvalid, "the RPO cannot be negative")
	}
	if !c.HA.Enabled() {
		return nil
	}
	why := s.HABlocker(c)
	if why == "" {
		return nil
	}
	if old := s.containers.get(c.ID); old != nil && old.HA.Enabled() {
		return Refuse(ErrConflict, "with this change %s could not fail over: %s, or switch high availability off with --ha=false", old.Ref(), why)
	}
	return Refuse(ErrConflict, "the container cannot be highly available: %s", why)
}

// assignStandby gives a container a standby on host, or none, if it fits there.
func (s *State) assignStandby(ct *Container, host string) error {
	if host == ct.HA.Standby {
		return nil
	}
	if ct.HA.Failover.Pending() {
		return Refuse(ErrConflict, "%s is failing over to %s; wait for the outcome", ct.Ref(), ct.HA.Standby)
	}
	if host != "" {
		if !ct.needsStandby() || ct.Host == host {
			return Refuse(ErrConflict, "%s cannot have a standby on %s", ct.Ref(), host)
		}
		if err := s.checkFits(host, ct); err != nil {
			return fmt.Errorf("cannot place the standby of %s: %w", ct.Ref(), err)
		}
	}
	ct.HA.setStandby(host)
	return nil
}

// setHA is the last step of SetContainer, because high availability depends on the other settings.
func (c SetContainer) setHA(s *State, old, ct *Container) error {
	if err := s.CheckHA(ct); err != nil {
		return err
	}
	for _, m := range old.Mounts {
		if ct.HA.Enabled() && m.sharedWritable() && !slices.Contains(ct.Mounts, m) && !ct.isQuiescent() {
			return Refuse(ErrConflict, "%s may write to the shared mount %s until it is stopped, and a failover must know that; stop it before you unbind the mount", ct.Ref(), m.Path)
		}
	}
	if c.Standby != nil {
		if err := s.assignStandby(ct, *c.Standby); err != nil {
			return err
		}
	}
	return s.checkStandbyChange(old, ct)
}

// checkStandbyChange checks that the standby's host has capacity for increased limits and satisfies new rules.
func (s *State) checkStandbyChange(old, ct *Container) error {
	host := ct.HA.Standby
	if host == "" || host != old.HA.Standby || !ct.HA.Enabled() {
		return nil
	}
	more := ct.Need().Sub(old.Need()).Positive()
	why := s.Free(host).Positive().Lacks(more)
	if why == "" && !ct.PlacementRules().Equal(old.PlacementRules()) {
		why = s.Forbids(ct, host)
	}
	if why != "" {
		return Refuse(ErrStandbyNoFit, "with this change the standby of %s would not fit on host %q: %s", ct.Ref(), host, why)
	}
	return nil
}

// checkPowerMethod checks that a host keeps a power method while a failover depends on it.
func (s *State) checkPowerMethod(old, h *Host) error {
	if !powerConstraint().Holds(old) || powerConstraint().Holds(h) {
		return nil
	}
	for _, c := range s.HighlyAvailable() {
		if c.needsPowerMethod() && (c.Host == h.Name || s.claim(c).holds(h.Name)) {
			return Refuse(ErrConflict, "host %q needs the power method %s or %s, because %s is highly available and writes to a shared mount; drain the host first, or run 'vzcluster set %s --ha=false'",
				h.Name, PowerCommand, PowerIPMI, c.Ref(), c.Name)
		}
	}
	return nil
}

// CheckNoneCanFailOver fails if removing a host by force would drop a container that has a complete copy elsewhere.
func (s *State) CheckNoneCanFailOver(host string) error {
	var errs []error
	for _, c := range s.HighlyAvailable() {
		if c.Host == host && c.HA.Ready && c.InTrash() {
			errs = append(errs, Refuse(ErrConflict, "%s is in the trash, and has a standby on %s; restore it with 'vzcluster trash restore %d' and fail it over, "+
				"or delete it with 'vzcluster trash empty %[3]d'", c.Ref(), c.HA.Standby, c.ID))
		} else if c.Host == host && c.HA.Ready {
			errs = append(errs, Refuse(ErrConflict, "%s has a standby on %s and would be lost with host %s; run 'vzcluster failover %s' first, or remove %[2]s first if it is also lost",
				c.Ref(), c.HA.Standby, host, c.Name))
		}
	}
	return errors.Join(errs...)
}

// dropStandbys unassigns the standbys of a host that is removed.
func (s *State) dropStandbys(host string) {
	for _, old := range s.StandbysOn(host) {
		ct := *old
		ct.HA.setStandby("")
		s.putContainer(&ct)
	}
	for _, old := range s.ReplacedOn(host) {
		ct := *old
		ct.HA.Replaced = ""
		s.putContainer(&ct)
	}
}
