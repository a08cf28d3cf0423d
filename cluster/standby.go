package cluster

import (
	"fmt"
	"slices"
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

// NeedsStandby reports whether the container should have a standby now.
func (c *Container) NeedsStandby() bool {
	deleted := c.InTrash() || c.Desired == WantDestroyed
	return c.HighlyAvailable() && !c.Waiting() && !deleted
}

// AwaitsStandby reports whether the container should have a ready standby and has none.
func (c *Container) AwaitsStandby() bool { return c.NeedsStandby() && !c.HA.Ready }

// MayGetStandbyOn reports whether a host is, or may soon be, sent the first sync of the container's next standby.
func (c *Container) MayGetStandbyOn(host string) bool {
	candidate := c.HA.Standby == host || c.HA.Standby == ""
	return c.AwaitsStandby() && c.Host != host && candidate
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

// PowerConstraint holds for the hosts that can be switched off without their help.
func PowerConstraint() Constraint {
	return Constraint{Key: powerKey, Op: OpIn, Values: []string{string(PowerCommand), string(PowerIPMI)}}
}

// NeedsPowerMethod reports whether the container's owner must be switched off before a failover. No lease stops its
// writes to shared storage.
func (c *Container) NeedsPowerMethod() bool {
	return c.HighlyAvailable() && c.WritesShared()
}

func (m Mount) SharedWritable() bool { return m.Shared && !m.ReadOnly }

// PlacementRules returns the rules that the container's hosts must satisfy: its own, and those that follow from high
// availability.
func (c *Container) PlacementRules() Rules {
	r := c.Rules
	r.Group = c.Group()
	if c.NeedsPowerMethod() {
		r.Constraints = append(slices.Clone(r.Constraints), PowerConstraint())
	}
	return r
}

// DefaultRPOMS is DefaultRPO as a value of Spec.RPOMS.
const DefaultRPOMS = Millis(DefaultRPO / time.Millisecond)
