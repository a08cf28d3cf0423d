package lease

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster/state"
)

var (
	// ErrSuperseded means that this host's copy must never run again, because the container has another owner.
	ErrSuperseded = errors.New("this host no longer owns it")
	// ErrOldCopy means that a copy of an earlier generation must be killed first.
	ErrOldCopy = errors.New("an earlier copy of it still exists on this host")
)

// Lease is a host's lease for one container. It must outlive the agent, like the container, but not a reboot.
type Lease struct {
	Claim
	Expiry time.Duration `json:"expiry"` // the fence must be closed from then on
	Since  time.Duration `json:"since"`  // when the claim was made
	// Superseded means that the lease is never renewed. The fence stays until the copy is gone.
	Superseded bool `json:"superseded,omitempty"`
	// Released means that the standby can no longer take over. The caller removes the fence and calls Forget.
	Released bool `json:"released,omitempty"`
	// Outdated means that the claim is from an earlier cluster epoch, so the state may be older than it. The caller
	// sets it.
	Outdated bool `json:"outdated,omitempty"`
	// Withdrawn means that the holder lets the standby take over. The next agent decides that anew.
	Withdrawn bool `json:"-"`

	Ended   uint64 `json:"ended,omitempty"`   // the highest failover attempt that is known to be over
	Attempt uint64 `json:"attempt,omitempty"` // the pending failover, or 0
	// Yielding means that the owner gives way to Attempt. It counts no grant until it knows that Attempt is over.
	Yielding  bool          `json:"yielding,omitempty"`
	YieldedAt time.Duration `json:"yielded_at,omitempty"` // when the last sync for Attempt ended; 0: it has not
	Refused   bool          `json:"refused,omitempty"`    // that sync failed
	// Lossy means that the owner gives way even if that sync fails, and Unsynced that it has given way without it.
	Lossy      bool `json:"lossy,omitempty"`
	Unsynced   bool `json:"unsynced,omitempty"`
	DiskFailed bool `json:"disk_failed,omitempty"` // Attempt was begun only because of a disk fault
}

// Open reports whether the container may run and send.
func (l Lease) Open(now time.Duration) bool { return l.Released || now < l.Expiry }

// NeedsSync reports whether the caller must freeze the container, send a last sync, and call Holder.Synced.
func (l Lease) NeedsSync() bool {
	syncEnded := l.YieldedAt != 0 || l.Refused
	return l.active() && l.Yielding && !syncEnded
}

func (l Lease) active() bool { return !l.Superseded && !l.Released }

// defended reports whether the holder asks for grants and aborts failovers. A yielding one always does.
func (l Lease) defended() bool {
	givenUp := l.Withdrawn && !l.Yielding
	return l.active() && !givenUp
}

// Holder keeps the leases of one host. After each call that may change them, the caller stores Leases and passes their
// expiry to the kernel, before it acts on any other result.
type Holder struct {
	host     string
	duration Duration
	leases   map[int]*Lease
}

// NewHolder returns a Holder with the leases that an earlier agent has stored since the host booted.
func NewHolder(host string, d Duration, stored []Lease) *Holder {
	h := &Holder{host: host, duration: d, leases: map[int]*Lease{}}
	for _, l := range stored {
		h.leases[l.ID] = &l
	}
	return h
}

// Leases returns all leases, ordered by CTID.
func (h *Holder) Leases() []Lease {
	all := make([]Lease, 0, len(h.leases))
	for _, id := range slices.Sorted(maps.Keys(h.leases)) {
		all = append(all, *h.leases[id])
	}
	return all
}

// Lease returns the lease of a container, if it has one.
func (h *Holder) Lease(id int) (Lease, bool) {
	if l := h.leases[id]; l != nil {
		return *l, true
	}
	return Lease{}, false
}

// Own makes the lease match v, in which this host is the owner. Call it before the container starts, with a view from
// the leader, and before a standby is reported as ready. Running says whether a copy has processes on this host.
func (h *Holder) Own(now time.Duration, v View, running bool) error {
	if v.Host != h.host {
		return ErrSuperseded
	}
	h.Observe(now, v)
	claim := claimOf(v)
	if l := h.leases[v.ID]; l != nil {
		same := l.describes(v) && l.Generation == v.Generation
		switch {
		case l.describes(v) && l.Generation > v.Generation:
			return ErrSuperseded
		case same && l.Superseded:
			return ErrSuperseded
		case !same && running:
			return ErrOldCopy
		case same && l.Serial >= v.HA.Serial:
			return nil
		}
	}
	if l := h.claim(now, claim); l != nil && running {
		// The copy ran without this standby, which therefore is not ready. It can begin to wait only after this call.
		l.Expiry = now + h.duration.Valid()
	}
	h.Observe(now, v)
	return nil
}

// Expect claims the lease for a migration to this host. The view must be from the leader, after the migration began,
// and no copy may exist here.
func (h *Holder) Expect(now time.Duration, v View) {
	claim := claimOf(v)
	claim.Generation++
	if claim.Standby == h.host { // the commit ends the assignment
		claim.Standby = ""
	}
	h.claim(now, claim)
}

func claimOf(v View) Claim {
	return Claim{ID: v.ID, Created: v.Created, Generation: v.Generation, Standby: v.HA.Standby, Serial: v.HA.Serial}
}

// claim replaces a container's lease with an expired one. Without a standby it only releases the old one.
func (h *Holder) claim(now time.Duration, c Claim) *Lease {
	if c.Standby == "" && h.leases[c.ID] == nil {
		return nil
	}
	h.leases[c.ID] = &Lease{Claim: c, Since: now, Released: c.Standby == ""}
	return h.leases[c.ID]
}

// Forget deletes a released lease, or a superseded one whose copy is gone and is not being started.
func (h *Holder) Forget(id int) { delete(h.leases, id) }

// Withdraw ends a lease and its renewals until Resume. The container must be cut off and frozen.
func (h *Holder) Withdraw(id int) {
	if l := h.leases[id]; l != nil {
		l.Withdrawn = true
		l.Expiry = 0
	}
}

// Resume undoes Withdraw. The lease stays expired until the next grant.
func (h *Holder) Resume(id int) {
	if l := h.leases[id]; l != nil {
		l.Withdrawn = false
	}
}

// Observe learns from a view of any age. It relies only on numbers that never decrease.
func (h *Holder) Observe(now time.Duration, v View) {
	l := h.leases[v.ID]
	switch {
	case l == nil || l.Released:
	case l.Outdated && v.Host == h.host && l.describes(v):
		h.claim(now, claimOf(v)).Expiry = l.Expiry
	case l.Outdated:
		l.Superseded = l.Superseded || v.Host != ""
	case l.Superseded || !l.describes(v) || v.Generation < l.Generation:
	case !l.heldBy(h.host, v):
		l.Superseded = true
	case v.HA.Serial > l.Serial: // the next standby is not ready before Own was called for it
		l.Released = true
	default:
		l.observeFailover(v)
	}
}

func (l *Lease) observeFailover(v View) {
	l.Ended = max(l.Ended, v.ended())
	if l.Attempt <= l.Ended {
		l.Attempt = 0
		l.Yielding = false
		l.YieldedAt = 0
		l.Refused = false
		l.Unsynced = false
	}

	if f := v.HA.Failover; f.Attempt > l.Ended && l.Attempt == 0 {
		l.Attempt = f.Attempt
		l.Lossy = f.AcceptLoss || f.DiskFailed
		l.DiskFailed = f.DiskFailed && !f.Forced
		askedToYield := f.Forced || f.DiskFailed
		// With a writable shared mount, giving way would get this host switched off.
		l.Yielding = askedToYield && !v.Shared
		if l.Yielding {
			l.Expiry = 0
		}
	}
}

// Requests returns the requests of one renewal, ordered by CTID. Each goes to the standby that it names.
func (h *Holder) Requests() (all []Request) {
	for _, l := range h.Leases() {
		if r := (Request{Claim: l.Claim}); l.defended() {
			if l.YieldedAt != 0 {
				r.Yielded = l.Attempt
				r.Unsynced = l.Unsynced
			}
			all = append(all, r)
		}
	}
	return all
}

// FromStandby handles the reply to a request that was sent at the time asked. It reports whether the lease was renewed.
// If not, the caller asks the quorum.
func (h *Holder) FromStandby(asked, now time.Duration, r Request, reply Reply) bool {
	h.Observe(now, reply.View)
	if !reply.Granted {
		return false
	}

	l := h.leases[r.ID]
	if l == nil || asked < l.Since { // the grant is for an earlier lease
		return false
	}
	return h.renew(l, asked)
}

// FromQuorum handles a view that the leader read after a barrier, for a request that was sent at the time asked. Such
// a view is a grant unless it shows a failover, because a failover that begins later waits for the grant to expire.
func (h *Holder) FromQuorum(asked, now time.Duration, v View) {
	h.Observe(now, v)
	switch l := h.leases[v.ID]; {
	case l == nil || !l.active() || asked < l.Since:
	case !l.heldBy(h.host, v): // the migration was aborted, or the container was deleted
		// The claimed generation does not exist then. A takeover may yet create it, on this host.
		l.Superseded = true
		l.Generation = min(l.Generation, v.Generation)
	case !v.HA.Failover.Pending():
		h.renew(l, asked)
	}
}

func (h *Holder) renew(l *Lease, asked time.Duration) bool {
	if !l.active() || l.Yielding || l.Outdated {
		return false
	}
	if l.Withdrawn { // the request was sent before
		return false
	}
	l.Expiry = max(l.Expiry, asked+h.duration.Valid())
	return true
}

// Synced records the result of the last sync for a forced failover. The kernel's fence must be closed.
func (h *Holder) Synced(now time.Duration, id int, attempt uint64, ok bool) {
	if l := h.leases[id]; l != nil && l.NeedsSync() && l.Attempt == attempt {
		l.Refused = !ok && !l.Lossy
		if !l.Refused {
			l.YieldedAt = now
			l.Unsynced = !ok
		}
	}
}

// Skipped is Synced for an owner that has no data to send. The standby then decides by its lag.
func (h *Holder) Skipped(now time.Duration, id int, attempt uint64) {
	if l := h.leases[id]; l != nil && l.NeedsSync() && l.Attempt == attempt {
		l.YieldedAt = now
		l.Unsynced = true
	}
}

// Aborts returns the commands that end the failovers of a host that is alive. A forced failover is aborted only if the
// last sync failed, or if the standby has not taken over in time. An owner whose disk has failed gains nothing by that.
func (h *Holder) Aborts(now time.Duration) (all []state.AbortFailover) {
	for _, l := range h.Leases() {
		if !l.defended() || l.Attempt == 0 {
			continue
		}
		late := l.YieldedAt != 0 && !l.DiskFailed && now > l.YieldedAt+2*h.duration.Grant()
		if !l.Yielding || l.Refused || late {
			all = append(all, state.AbortFailover{ID: l.ID, Host: h.host, Attempt: l.Attempt})
		}
	}
	return all
}
