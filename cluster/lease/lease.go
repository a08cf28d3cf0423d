// Package lease is the protocol that keeps a highly available container from running on two hosts. It has one type for
// each side: Holder on the host that runs the container, Grantor on its standby's host, and Detector on the leader. It
// has no goroutines, clock or I/O, so the agent and the simulation run the same code. docs/internals/failover.md
// explains why the protocol is safe.
//
// The one rule for callers: all times are readings of one monotonic clock of the calling host, and the time of a
// request is read before the request is sent.
package lease

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Duration is the time for which a grant keeps a standby from taking over. All hosts must use the same. The other
// times of the protocol derive from it.
type Duration time.Duration

// Grant returns d, which is how long a standby waits.
func (d Duration) Grant() time.Duration { return time.Duration(d) }

// Valid returns how long a holder counts a grant. The rest of d allows for clocks that run at different rates.
func (d Duration) Valid() time.Duration { return d.Grant() * 13 / 14 }

// Renew returns the interval between renewals, and between the leader's probes.
func (d Duration) Renew() time.Duration { return d.Grant() / 14 }

// Suspect returns how long an owner must fail the leader's probes before a failover begins.
func (d Duration) Suspect() time.Duration { return d.Grant() * 3 / 14 }

// View is what a replica says about a container. It is committed, but may be outdated.
type View struct {
	ID         int        `json:"id"`
	Created    time.Time  `json:"created,omitzero"`
	Host       string     `json:"host,omitempty"` // empty: the replica has no such container
	Generation uint64     `json:"generation,omitempty"`
	Target     string     `json:"target,omitempty"` // of a migration that is not committed yet
	Shared     bool       `json:"shared,omitempty"` // see cluster.Container.WritesShared
	HA         cluster.HA `json:"ha,omitzero"`
}

// ViewOf returns what a state says about a container.
func ViewOf(s *state.State, id int) View {
	c := s.Container(id)
	if c == nil {
		return View{ID: id}
	}
	v := RecordView(c)
	if op := s.ActiveMigration(id); op != nil && op.Status == cluster.OpRunning {
		v.Target = op.To
	}
	return v
}

// RecordView returns the view of a record. It has no Target.
func RecordView(c *cluster.Container) View {
	return View{
		ID: c.ID, Created: c.Created, Host: c.Host, Generation: c.Generation, Shared: c.WritesShared(), HA: c.HA,
	}
}

// ended returns the highest attempt that the view proves to be over.
func (v View) ended() uint64 {
	if v.HA.Failover.Pending() {
		return v.HA.Failover.Attempt - 1
	}
	return v.HA.Attempts
}

// Claim identifies the copy of a container that a lease is for, and the standby whose grants count.
type Claim struct {
	ID      int       `json:"id"`
	Created time.Time `json:"created"`
	// Generation is the one in which the holder owns the container. On a migration target it does not exist yet.
	Generation uint64 `json:"generation"`
	Standby    string `json:"standby"`
	Serial     uint64 `json:"serial"`
}

// describes reports whether v is about the claimed container, and not about another with the same CTID.
func (c Claim) describes(v View) bool {
	return v.Host != "" && v.Created.Equal(c.Created)
}

// heldBy reports whether v shows host as the owner in the claimed generation, or as the target of the migration that
// would create it.
func (c Claim) heldBy(host string, v View) bool {
	if !c.describes(v) {
		return false
	}
	isOwner := v.Generation == c.Generation && v.Host == host
	isTarget := v.Generation+1 == c.Generation && v.Target == host
	return isOwner || isTarget
}

// Request asks a standby for a grant.
type Request struct {
	Claim
	// Yielded is a forced failover for which the holder has closed the fence and sent its last sync, or 0.
	Yielded uint64 `json:"yielded,omitempty"`
	// Unsynced means that the last sync for Yielded has failed or was left out.
	Unsynced bool `json:"unsynced,omitempty"`
}

// Reply is the standby's answer to a Request.
type Reply struct {
	Granted bool `json:"granted"`
	View    View `json:"view"`
}
