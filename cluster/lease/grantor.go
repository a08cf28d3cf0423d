package lease

import (
	"maps"
	"slices"
	"time"
)

// Takeover records that a standby may have committed a failover. It must outlive a reboot: afterwards the replica may
// again show this host as the standby, while the container runs here or has moved on.
type Takeover struct {
	ID         int       `json:"id"`
	Created    time.Time `json:"created"`
	Generation uint64    `json:"generation"`
	Serial     uint64    `json:"serial"`
	Attempt    uint64    `json:"attempt"`
}

// forbids reports whether the takeover may have replaced the claimed copy.
func (t Takeover) forbids(c Claim, v View) bool {
	if !t.Created.Equal(c.Created) { // generations also order the containers that had the same CTID
		return c.Generation < t.Generation
	}
	if c.Serial != t.Serial {
		return c.Serial < t.Serial
	}
	aborted := v.HA.Serial == t.Serial && v.ended() >= t.Attempt // a commit would have changed the serial
	return !aborted
}

// newerThan reports whether the takeover belongs to a later generation or a later failover than v shows.
func (t Takeover) newerThan(v View) bool {
	if t.Generation > v.Generation {
		return true
	}
	return t.Created.Equal(v.Created) && t.Attempt > v.HA.Failover.Attempt
}

// Grantor grants leases for the containers whose standby is on this host, and decides when it may take over.
type Grantor struct {
	host      string
	duration  Duration
	takeovers map[int]Takeover
	waits     map[int]wait
}

// wait is what delays the takeover of one container. A restart may lose it: the wait for a failover then begins again,
// and outlasts all earlier grants.
type wait struct {
	until            time.Duration
	created          time.Time
	attempt, yielded uint64
	synced           uint64 // the last attempt for which the owner has yielded after a last sync
}

// over reports whether the wait is for the given failover, and the owner's leases have expired or it has yielded.
func (w wait) over(now time.Duration, attempt uint64) bool {
	if w.attempt != attempt {
		return false
	}
	return now >= w.until || w.yielded == attempt
}

// NewGrantor returns a Grantor with the takeovers that earlier agents have stored in the same cluster epoch.
func NewGrantor(host string, d Duration, stored []Takeover) *Grantor {
	g := &Grantor{host: host, duration: d, takeovers: map[int]Takeover{}, waits: map[int]wait{}}
	for _, t := range stored {
		g.takeovers[t.ID] = t
	}
	return g
}

// Takeovers returns what the caller must store, ordered by CTID.
func (g *Grantor) Takeovers() (all []Takeover) {
	for _, id := range slices.Sorted(maps.Keys(g.takeovers)) {
		all = append(all, g.takeovers[id])
	}
	return all
}

// Grant answers the request of a host. The view is from the local replica. A grant is the promise not to take over for
// the Duration, and this host can make it however old its replica is.
func (g *Grantor) Grant(now time.Duration, from string, r Request, v View) Reply {
	if !g.mayGrant(from, r, v) {
		return Reply{View: v}
	}

	w := g.waitOf(v)
	w.until = now + g.duration.Grant()
	w.yielded = max(w.yielded, r.Yielded)
	g.waits[r.ID] = w
	if !r.Unsynced {
		w.synced = max(w.synced, r.Yielded)
		g.waits[r.ID] = w
	}
	return Reply{Granted: true, View: v}
}

// mayGrant reports whether the host from may get a lease from this host.
func (g *Grantor) mayGrant(from string, r Request, v View) bool {
	if !r.describes(v) || r.Standby != g.host {
		return false
	}
	if v.HA.Serial > r.Serial { // the request is for an earlier assignment of the standby
		return false
	}
	if t, tried := g.takeovers[r.ID]; tried && t.forbids(r.Claim, v) {
		return false
	}

	// A host that has lost the container, or waits for a migration from a suspected owner, must not delay a takeover.
	if !r.heldBy(from, v) {
		return false
	}
	return v.Host == from || !v.HA.Failover.Pending()
}

// waitOf drops the attempt numbers of an earlier container with the same CTID.
func (g *Grantor) waitOf(v View) wait {
	w := g.waits[v.ID]
	if !w.created.Equal(v.Created) {
		return wait{until: w.until, created: v.Created}
	}
	return w
}

// Due reports whether this host may commit the pending failover in v. Usable says whether it has a complete copy. Call
// Due as soon as the replica shows the failover, and then repeatedly. After true, the Grantor grants nothing until the
// failover is aborted, and the caller must store Takeovers durably before it commits.
func (g *Grantor) Due(now time.Duration, v View, usable bool) bool {
	attempt := v.HA.Failover.Attempt
	if attempt == 0 || v.HA.Standby != g.host {
		return false
	}

	w := g.waitOf(v)
	if attempt > w.attempt { // the quorum may have granted a lease just before
		w.attempt = attempt
		w.until = now + g.duration.Grant()
		g.waits[v.ID] = w
	}

	if !usable {
		return false
	}
	if !w.over(now, attempt) {
		return false
	}
	if g.takeovers[v.ID].newerThan(v) {
		return false // the replica is behind
	}

	g.takeovers[v.ID] = Takeover{
		ID: v.ID, Created: v.Created, Generation: v.Generation, Serial: v.HA.Serial, Attempt: attempt,
	}
	return true
}

// Waited reports whether the leases no longer delay the pending failover in v, and whether the owner has sent a last
// sync for it. Unlike Due, it commits this host to nothing.
func (g *Grantor) Waited(now time.Duration, v View) (over, synced bool) {
	g.Due(now, v, false) // begins the wait
	w := g.waitOf(v)
	attempt := v.HA.Failover.Attempt
	return w.over(now, attempt), w.synced == attempt
}
