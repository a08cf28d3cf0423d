package lease

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// host is one machine. Its fields outlive the agent.
type host struct {
	w     *world
	index int
	name  string
	rate  float64 // of its clock

	powered bool
	booted  time.Duration
	agent   *agent // nil: not running

	pausedUntil, leaderlessUntil, staleUntil, slowUntil, unmountedUntil time.Duration

	// The kernel and run_dir.
	copy      *process
	leased    bool
	expiry    time.Duration
	leases    []Lease
	migration *migration

	// The disk. Contents are measured by the time for which the container has written.
	disk, diskAt  time.Duration
	standbyDisk   time.Duration
	standbySerial uint64 // 0: no standby copy
	promoted      uint64 // generation
	takeovers     []Takeover
	applied       int // the highest index that the replica has had
}

// process is a copy of the container.
type process struct {
	generation uint64
	frozen     bool // by a migration, which also closes its port
	paused     bool // by the fence
}

func (h *host) clock() time.Duration {
	return time.Second + time.Duration(float64(h.w.now-h.booted)*h.rate)
}

// sends reports whether frames of the host's copy get out. The kernel of a paused copy still sends.
func (h *host) sends() bool {
	return h.copy != nil && !h.copy.frozen && (!h.leased || h.clock() < h.expiry)
}

// hasCopy reports whether the host can read a complete standby copy of an assignment.
func (h *host) hasCopy(serial uint64) bool {
	return h.standbySerial == serial && h.w.now >= h.unmountedUntil
}

func (h *host) writes() bool { return h.copy != nil && !h.copy.frozen && !h.copy.paused }

// contents returns what the disk holds now.
func (h *host) contents() time.Duration {
	if h.writes() {
		h.disk += h.w.now - h.diskAt
	}
	h.diskAt = h.w.now
	return h.disk
}

func (h *host) setCopy(p *process) {
	h.contents()
	if h.copy != nil || p != nil {
		h.w.logf(h, "has the copy %+v", p)
	}
	h.copy = p
}

func (h *host) setPaused(paused bool) {
	if h.copy != nil && h.copy.paused != paused {
		h.setCopy(&process{h.copy.generation, h.copy.frozen, paused})
		if !paused {
			h.w.thaws++
		}
	}
}

func (h *host) setFrozen(frozen bool) {
	if h.copy != nil {
		h.setCopy(&process{h.copy.generation, frozen, h.copy.paused})
	}
}

// agent does in a few lines what agent/worker/lease, the reconciler, replication and migrations do around the protocol.
type agent struct {
	*host
	holder  *Holder
	grantor *Grantor
	replica int // index in the log

	starting   bool
	admitted   func() // what to do once the lease is valid
	syncedAt   time.Duration
	syncing    uint64 // the forced failover whose last sync has begun
	takingOver bool
}

// startAgent starts an agent whose replica may be much older than that of the last one.
func (h *host) startAgent() {
	if !h.powered || h.agent != nil {
		return
	}
	a := &agent{
		host: h, holder: NewHolder(h.name, duration, h.leases), grantor: NewGrantor(h.name, duration, h.takeovers),
		replica: h.applied,
	}
	if h.applied > 0 && h.w.rand.IntN(2) == 0 {
		a.replica = h.w.rand.IntN(h.applied + 1)
		h.staleUntil = max(h.staleUntil, h.w.now+h.w.between(0, 10*time.Second))
	}
	h.w.logf(h, "starts its agent at log %d", a.replica)
	if h.agent = a; h.migration != nil {
		h.migration.deadline, h.migration.decided = 0, false
	}
	a.later(h.w.between(0, 100*time.Millisecond), a.tick)
}

// do calls f as soon as the agent is not paused, unless it has exited.
func (a *agent) do(f func()) {
	switch {
	case a.host.agent != a:
	case a.w.now < a.pausedUntil:
		a.w.after(a.pausedUntil-a.w.now+a.w.between(0, 20*time.Millisecond), func() { a.do(f) })
	default:
		f()
	}
}

func (a *agent) later(d time.Duration, f func()) { a.w.after(d, func() { a.do(f) }) }

func (a *agent) known() *entry { return a.w.log[a.replica] }

// follow brings the replica up to date, if the leader reaches this host.
func (a *agent) follow() {
	w := a.w
	if l := w.leader; l != nil && w.now >= max(a.staleUntil, a.leaderlessUntil) && w.connected(l.host, a.host) &&
		w.leads(l.agent) {
		a.replica, a.applied = len(w.log)-1, len(w.log)-1
	}
	if !a.takingOver {
		a.takeOver()
	}
	a.stepMigration()
	a.reconcile()
}

func (a *agent) tick() {
	w := a.w
	a.later(duration.Renew(), a.tick)
	a.follow()
	if w.leads(a) {
		w.leader.tick()
	}
	if len(a.leases) > 0 {
		a.holder.Observe(a.clock(), a.known().view)
		a.update()
		a.renew()
		for _, abort := range a.holder.Aborts(a.clock()) {
			a.onLeader(abort, nil)
		}
	}
	a.replicate()
	a.watchCopy()
}

// watchCopy reports whether the standby has a copy. Unlike the agent, it also does so before the standby was ready.
func (a *agent) watchCopy() {
	e := a.known()
	v := e.view
	if usable := a.hasCopy(v.HA.Serial); v.HA.Standby == a.name && usable != v.HA.Ready && a.w.rand.IntN(4) == 0 {
		layout := e.state.Container(ctid).DiskLayout()
		a.onLeader(state.ReportCopy{
			ID: ctid, Host: a.name, Generation: v.Generation, Serial: v.HA.Serial, Layout: layout, Usable: usable,
		}, nil)
	}
}

// update stores and enforces the lease.
func (a *agent) update() {
	l, held := a.holder.Lease(ctid)
	if l.Released || l.Superseded && a.copy == nil && !a.starting && a.migration == nil {
		a.holder.Forget(ctid)
		held = false
	}
	if a.leases, a.leased, a.expiry = a.leases[:0], held, l.Expiry; held {
		a.leases = append(a.leases, l)
	}
	open := !held || l.Open(a.clock())
	a.setPaused(!open)
	if held && l.NeedsSync() && a.syncing != l.Attempt {
		a.syncing = l.Attempt
		synced := func(ok bool) {
			a.holder.Synced(a.clock(), ctid, l.Attempt, ok)
			a.update()
		}
		a.sync(l.Standby, l.Serial, func() { synced(true) })
		a.later(10*time.Second, func() { synced(false) })
	}
	if then := a.admitted; then != nil && (l.Superseded || open) {
		if a.admitted = nil; !l.Superseded {
			then()
		} else {
			a.starting = false
		}
	}
}

func (a *agent) renew() {
	for _, r := range a.holder.Requests() {
		asked, renewed := a.clock(), false
		a.call(a.w.host(r.Standby), func(b *agent) func() {
			reply := b.grantor.Grant(b.clock(), a.name, r, b.known().view)
			return func() {
				renewed = a.holder.FromStandby(asked, a.clock(), r, reply)
				a.update()
			}
		})
		a.later(duration.Renew()/2, func() {
			if asked := a.clock(); !renewed {
				a.onLeader(nil, func(e *entry, _ error) {
					a.holder.FromQuorum(asked, a.clock(), e.view)
					a.update()
				})
			}
		})
	}
}

func (a *agent) takeOver() {
	v := a.known().view
	if a.takingOver = v.HA.Failover.Pending() && v.HA.Standby == a.name; !a.takingOver {
		return
	}
	a.later(duration.Renew()/5, a.takeOver)
	if a.grantor.Due(a.clock(), v, a.hasCopy(v.HA.Serial)) {
		if a.takeovers = a.grantor.Takeovers(); a.standbySerial == 0 {
			a.w.fail("%s takes over without a copy", a.name)
		}
		a.onLeader(state.CommitFailover{ID: ctid, Host: a.name, Attempt: v.HA.Failover.Attempt}, nil)
	} else if v.HA.Failover.Forced && !a.hasCopy(v.HA.Serial) {
		a.onLeader(state.AbortFailover{ID: ctid, Host: a.name, Attempt: v.HA.Failover.Attempt}, nil)
	}
}

// reconcile starts the container on its owner, and kills it elsewhere.
func (a *agent) reconcile() {
	e := a.known()
	v := e.view
	switch {
	case a.starting || a.migration != nil || e.op != nil:
	case a.copy != nil && (v.Host != a.name || v.Generation > a.copy.generation || a.copy.frozen):
		a.onLeader(nil, func(now *entry, _ error) {
			if a.copy != nil && a.migration == nil && now.op == nil &&
				(now.view.Generation > a.copy.generation || a.copy.frozen) {
				a.setCopy(nil)
			}
		})
	case v.Host == a.name && a.copy == nil:
		if v.HA.TakenOver == v.Generation && a.promoted < v.Generation {
			a.promoted, a.disk, a.standbySerial = v.Generation, a.standbyDisk, 0
		}
		a.start(v)
	}
}

func (a *agent) start(v View) {
	a.starting = true
	answered := false
	a.later(2*time.Second, func() {
		if !answered {
			answered, a.starting = true, false
		}
	})
	a.onLeader(state.ReportContainer{
		ID: ctid, Host: a.name, Generation: v.Generation, State: cluster.Starting,
	}, func(e *entry, err error) {
		if answered {
			return
		}
		if answered = true; err != nil || e.op != nil || a.holder.Own(a.clock(), e.view, false) != nil {
			a.starting = false
			return
		}
		a.admitted = func() {
			a.later(a.w.between(0, 200*time.Millisecond), func() {
				a.starting = false
				a.setCopy(&process{generation: v.Generation})
			})
		}
		a.update()
	})
}

// sync sends the disk to a standby.
func (a *agent) sync(standby string, serial uint64, then func()) {
	contents := a.contents()
	a.call(a.w.host(standby), func(b *agent) func() {
		if v := b.known().view; v.HA.Serial != serial || v.Host != a.name || a.w.now < b.unmountedUntil {
			return nil
		}
		if b.standbySerial != serial || contents > b.standbyDisk {
			b.standbySerial, b.standbyDisk = serial, contents
		}
		return then
	})
}

// replicate syncs, and reports the standby as ready once the container runs under its lease.
func (a *agent) replicate() {
	e := a.known()
	v := e.view
	if v.Host != a.name || v.HA.Standby == "" || v.HA.Ready && a.w.now < a.syncedAt+2*time.Second {
		return
	}
	a.syncedAt = a.w.now
	a.sync(v.HA.Standby, v.HA.Serial, func() {
		if v.HA.Leased() || a.holder.Own(a.clock(), v, a.copy != nil) != nil {
			return
		}
		if a.update(); a.clock() < a.expiry {
			layout := e.state.Container(ctid).DiskLayout()
			a.onLeader(state.ReportStandby{
				ID: ctid, Host: a.name, Generation: v.Generation, Serial: v.HA.Serial, Layout: layout,
			}, nil)
		}
	})
}

// migration is a host's part in a live migration.
type migration struct {
	op       *cluster.Operation
	deadline time.Duration // after which the host requests an abort to learn the outcome
	decided  bool
}

func (a *agent) stepMigration() {
	m, op := a.migration, a.known().op
	switch {
	case m == nil && op != nil && op.From == a.name && a.copy != nil && !a.copy.frozen && !a.starting:
		a.migration = &migration{op: op, deadline: a.w.now + 8*time.Second}
		a.offer(a.migration)
	case m != nil && m.decided && a.admitted == nil: // it has ended, or its lease is superseded
		if a.migration = nil; a.copy != nil && a.copy.frozen {
			a.setCopy(nil)
		}
	case m != nil && !m.decided && a.w.now > m.deadline:
		a.onLeader(state.AbortMigration{Operation: m.op.ID}, func(_ *entry, err error) { a.conclude(m, err != nil) })
	}
}

// offer runs a migration from the source, up to the commit on the target.
func (a *agent) offer(m *migration) {
	w, target := a.w, a.w.host(m.op.To)
	w.send(a.host, target, func(b *agent) {
		b.onLeader(nil, func(e *entry, _ error) {
			if e.op == nil || e.op.ID != m.op.ID || e.view.Target != b.name || b.migration != nil || b.starting {
				return
			}
			incoming := &migration{op: m.op, deadline: w.now + 8*time.Second}
			b.migration = incoming
			b.setCopy(nil)
			b.holder.Expect(b.clock(), e.view)
			b.update()
			a.later(w.between(0, 4*time.Second), func() {
				if a.migration != m || m.decided {
					return
				}
				a.setFrozen(true)
				contents := a.contents()
				w.send(a.host, target, func(now *agent) {
					if now == b && b.migration == incoming && !incoming.decided {
						b.setCopy(&process{generation: m.op.Generation + 1, frozen: true})
						b.disk = contents
						b.onLeader(state.CommitMigration{Operation: m.op.ID}, func(_ *entry, err error) {
							if err == nil {
								b.conclude(incoming, true)
							}
						})
					}
				})
			})
		})
	})
}

// conclude lets the copy of the side that has won continue, once it has a lease.
func (a *agent) conclude(m *migration, committed bool) {
	if a.migration != m || m.decided {
		return
	}
	if m.decided = true; committed != (m.op.To == a.name) {
		return
	}
	a.admitted = func() {
		a.setFrozen(false)
		a.onLeader(state.FinishMigration{Operation: m.op.ID}, nil)
	}
	a.update()
}
