package lease

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const (
	ctid     = 101
	duration = Duration(7 * time.Second)
	maxDrift = 0.03 // of each clock, in either direction
)

// entry is the replicated state after one command.
type entry struct {
	state *state.State
	view  View
	op    *cluster.Operation // the active migration
}

func entryOf(s *state.State) *entry { return &entry{s, ViewOf(s, ctid), s.ActiveMigration(ctid)} }

// firstEntries are clusters of four hosts with one container, without and with a writable shared mount.
var firstEntries = sync.OnceValue(func() map[bool]*entry {
	all := map[bool]*entry{}
	for _, shared := range []bool{false, true} {
		s := state.NewState()
		for _, c := range firstCommands(shared) {
			var err error
			if s, _, err = s.Apply(c); err != nil {
				panic(err)
			}
		}
		all[shared] = entryOf(s)
	}
	return all
})

func firstCommands(shared bool) (all []state.Command) {
	at := time.Unix(1e9, 0).UTC()
	for i := 1; i <= 4; i++ {
		name := fmt.Sprint("h", i)
		h := cluster.Host{
			Name: name, Key: name, Address: fmt.Sprintf("10.77.0.%d:7443", 1+i),
			Gossip:   fmt.Sprintf("10.77.0.%d:7946", 1+i),
			Capacity: cluster.Resources{MilliCPU: 4000, RAM: 4 << 30, Disk: 100 << 30},
		}
		if i == 1 {
			all = append(all, state.InitCluster{Host: h, Settings: cluster.Settings{
				ID: "c", CACert: []byte("cert"), CAKey: []byte("key"), GossipKey: []byte("0123456789abcdef"),
				Pool: "10.77.0.0/24", PoolFirst: "10.77.0.10", PoolLast: "10.77.0.20", Gateway: "10.77.0.1",
			}})
		} else {
			all = append(all, state.AddToken{
				Token: cluster.Token{ID: name, Hash: name, Created: at, Expires: at.Add(time.Hour)},
			},
				state.AddHost{Host: h, TokenID: name, At: at})
		}
		all = append(all, state.SetHost{Name: name, Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "pdu"}})
	}
	c := cluster.Container{
		ID: ctid, Status: cluster.Status{Host: "h1", Desired: cluster.WantRunning, Created: at}, Spec: cluster.Spec{
			Template: "t", RPOMS: 5000,
			Limits: cluster.Limits{RAM: 1 << 30, MilliCPU: 1000, Disk: 1 << 30},
		},
	}
	if shared {
		c.Mounts = []cluster.Mount{{Source: "/nfs", Path: "/data", Shared: true}}
	}
	template := cluster.Template{
		Name: "t", Digest: "sha256:" + strings.Repeat("a", 64), Size: 1, Init: []string{"/init"}, Hosts: []string{"h1"},
	}
	return append(all, state.PutTemplate{Template: template}, state.CreateContainer{Container: c})
}

type event struct {
	at    time.Duration
	order int
	do    func()
}

type events []*event

func (q events) Len() int      { return len(q) }
func (q events) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *events) Push(e any)   { *q = append(*q, e.(*event)) }
func (q events) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].order < q[j].order
}

func (q *events) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

// world is one schedule. Its time is the true time, which no host can read.
type world struct {
	rand      *rand.Rand
	now       time.Duration
	queue     events
	scheduled int
	shared    bool
	hosts     []*host
	cutUntil  [4][4]time.Duration // by sender and receiver
	faultsEnd time.Duration

	log           []*entry
	leader        *leader // nil: none
	noQuorumUntil time.Duration

	protected *host  // if set, its container must not be interrupted
	newest    uint64 // the highest generation whose output got out
	violation string
	verbose   bool
	trace     []byte

	takeovers, migrations, thaws, copiesBack int
}

func newWorld(seed uint64, verbose bool) *world {
	w := &world{rand: rand.New(rand.NewPCG(seed, 0)), verbose: verbose}
	w.shared = w.rand.IntN(8) == 0
	w.log = []*entry{firstEntries()[w.shared]}
	for i := range 4 {
		h := &host{
			w: w, index: i, name: fmt.Sprint("h", i+1), rate: 1 + maxDrift*float64(w.rand.IntN(3)-1), powered: true,
		}
		w.hosts = append(w.hosts, h)
		h.startAgent()
	}
	w.elect()
	return w
}

func (w *world) logf(h *host, format string, args ...any) {
	if w.verbose {
		name := "  "
		if h != nil {
			name = h.name
		}
		w.trace = fmt.Appendf(w.trace, "%8.3f %s %s\n", w.now.Seconds(), name, fmt.Sprintf(format, args...))
	}
}

func (w *world) fail(format string, args ...any) {
	if w.violation == "" {
		w.violation = fmt.Sprintf("at %v: %s", w.now, fmt.Sprintf(format, args...))
	}
}

func (w *world) between(least, most time.Duration) time.Duration {
	return least + time.Duration(w.rand.Int64N(int64(most-least)))
}

func (w *world) host(name string) *host {
	if name == "" {
		return nil
	}
	return w.hosts[name[1]-'1']
}

func (w *world) anyHost() *host { return w.hosts[w.rand.IntN(len(w.hosts))] }

func (w *world) last() *entry { return w.log[len(w.log)-1] }

func (w *world) after(d time.Duration, do func()) {
	w.scheduled++
	heap.Push(&w.queue, &event{w.now + d, w.scheduled, do})
}

// runFor runs events and checks the invariants after each. Between events, a fence can only close.
func (w *world) runFor(d time.Duration) {
	end := w.now + d
	for w.violation == "" && w.queue[0].at <= end {
		e := heap.Pop(&w.queue).(*event)
		if w.now = e.at; w.protected != nil && !w.serves(w.protected) {
			w.fail("the container on %s was interrupted", w.protected.name)
		}
		e.do()
		w.check()
	}
	w.now = end
}

func (w *world) await(what string, limit time.Duration, reached func() bool) {
	for end := w.now + limit; w.violation == "" && !reached(); w.runFor(250 * time.Millisecond) {
		if w.now > end {
			w.fail("not within %v: %s", limit, what)
		}
	}
}

// serves reports whether a host's copy answers clients.
func (w *world) serves(h *host) bool { return h.sends() && !h.copy.paused }

// check fails if the output of two copies gets out, or that of an older copy after that of a newer one.
func (w *world) check() {
	var first *host
	for _, h := range w.hosts {
		if !h.sends() && !(w.shared && h.writes()) {
			continue
		}
		switch {
		case first != nil:
			w.fail("two copies: on %s and on %s", first.name, h.name)
		case h.copy.generation < w.newest:
			w.fail("generation %d on %s has output after generation %d", h.copy.generation, h.name, w.newest)
		}
		first, w.newest = h, h.copy.generation
	}
}

// send delivers a message, unless it is lost. A request can reach a later agent than the one that it was sent to.
func (w *world) send(from, to *host, deliver func(*agent)) {
	if w.now < w.cutUntil[from.index][to.index] {
		return
	}
	delay := w.between(time.Millisecond/10, 10*time.Millisecond)
	if w.now < max(from.slowUntil, to.slowUntil) && w.rand.IntN(2) == 0 {
		delay = w.between(0, 12*time.Second)
	}
	w.after(delay, func() {
		if a := to.agent; a != nil {
			a.do(func() { deliver(a) })
		}
	})
}

// call sends a request. Serve runs on the receiver and returns what the caller does with the reply, or nil for none.
func (a *agent) call(to *host, serve func(*agent) func()) {
	a.w.send(a.host, to, func(b *agent) {
		if handle := serve(b); handle != nil {
			a.w.send(to, a.host, func(now *agent) {
				if now == a {
					handle()
				}
			})
		}
	})
}

func (w *world) cut(from, to *host, length time.Duration) {
	if from != to {
		w.logf(from, "cannot reach %s for %v", to.name, length)
		w.cutUntil[from.index][to.index] = max(w.cutUntil[from.index][to.index], w.now+length)
	}
}

// isolate cuts a host off in one or both directions. Each link returns at its own time.
func (w *world) isolate(h *host, length time.Duration) {
	directions := w.rand.IntN(4)
	for _, other := range w.hosts {
		length := w.between(length/2, length+1)
		if directions != 0 {
			w.cut(h, other, length)
		}
		if directions != 1 {
			w.cut(other, h, length)
		}
	}
}

func (w *world) stopAgent(h *host, length time.Duration) {
	if h.agent != nil {
		w.logf(h, "has no agent for %v", length)
		h.agent = nil
		w.after(length, h.startAgent)
	}
}

func (w *world) powerOff(h *host, length time.Duration) {
	if !h.powered {
		return
	}
	w.logf(h, "is off for %v", length)
	h.setCopy(nil)
	h.powered, h.agent, h.leased, h.leases, h.migration = false, nil, false, nil, nil
	w.after(length, func() {
		h.powered, h.booted = true, w.now
		h.startAgent()
	})
}

func (w *world) loseQuorum(length time.Duration) {
	w.logf(nil, "no quorum for %v", length)
	w.noQuorumUntil = max(w.noQuorumUntil, w.now+length)
}

// connected reports whether two agents run and can exchange messages.
func (w *world) connected(a, b *host) bool {
	return a.agent != nil && b.agent != nil &&
		w.now >= max(a.pausedUntil, b.pausedUntil, w.cutUntil[a.index][b.index], w.cutUntil[b.index][a.index])
}

// hasQuorum reports whether a voter could lead. The first three hosts vote.
func (w *world) hasQuorum(h *host) bool {
	votes := 0
	for _, other := range w.hosts[:3] {
		if w.connected(h, other) && w.now >= other.leaderlessUntil {
			votes++
		}
	}
	return votes >= 2 && w.now >= max(w.noQuorumUntil, h.leaderlessUntil)
}

// leads reports whether a command or a barrier of an agent would succeed now.
func (w *world) leads(a *agent) bool {
	return w.leader != nil && w.leader.agent == a && a.host.agent == a && w.hasQuorum(a.host)
}

// elect stands for raft: it replaces a leader that has no quorum.
func (w *world) elect() {
	w.after(w.between(time.Second, 2*time.Second), w.elect)
	if w.leader != nil && w.leads(w.leader.agent) {
		return
	}
	w.leader = nil
	for i, first := 0, w.rand.IntN(3); i < 3 && w.leader == nil; i++ {
		if h := w.hosts[(first+i)%3]; w.hasQuorum(h) {
			w.logf(h, "is the leader")
			w.leader = &leader{agent: h.agent}
		}
	}
}

// apply commits a command.
func (w *world) apply(c state.Command) error {
	old := w.last()
	s, _, err := old.state.Apply(c)
	if err != nil || s == old.state {
		return err
	}
	now := entryOf(s)
	w.log = append(w.log, now)
	v := now.view
	w.logf(nil,
		"log %d: %T: "+
			"owner %s in generation %d, target %q, standby %q (serial %d, ready %t), pending attempt %d (forced %t)",
		len(w.log)-1, c, v.Host, v.Generation, v.Target, v.HA.Standby, v.HA.Serial, v.HA.Ready, v.HA.Failover.Attempt,
		v.HA.Failover.Forced)
	for _, h := range w.hosts {
		if a := h.agent; a != nil {
			a.later(w.between(0, 20*time.Millisecond), a.follow)
		}
	}
	if _, migrated := c.(state.CommitMigration); migrated {
		w.migrations++
	}
	if old.view.HA.CopyLost && v.HA.Ready {
		w.copiesBack++
	}
	if now.view.HA.TakenOver != old.view.HA.TakenOver {
		w.takeovers++
	}
	return nil
}

// decide commits a user's request, if there is a leader.
func (w *world) decide(c state.Command) {
	if w.leader != nil && w.leads(w.leader.agent) {
		_ = w.apply(c) // it may be refused
	}
}

func (w *world) force() {
	v := w.last().view
	w.decide(state.BeginFailover{ID: ctid, Host: v.Host, Generation: v.Generation, Forced: true})
}

func (w *world) migrate(to *host) {
	v := w.last().view
	w.decide(state.BeginMigration{Operation: cluster.Operation{
		ID: fmt.Sprint("m", len(w.log)), Container: ctid, From: v.Host, Migration: cluster.Migration{To: to.name},
		Generation: v.Generation,
	}})
}

// onLeader commits a command, or for nil passes a barrier, and calls then with the state at that moment.
func (a *agent) onLeader(c state.Command, then func(*entry, error)) {
	w := a.w
	if w.leader == nil || w.now < a.leaderlessUntil {
		return
	}
	a.call(w.leader.host, func(b *agent) func() {
		if !w.leads(b) {
			return nil
		}
		var err error
		if c != nil {
			err = w.apply(c)
		}
		if then == nil {
			return nil
		}
		e := w.last()
		return func() { then(e, err) }
	})
}

// leader holds what the leader remembers during its term.
type leader struct {
	*agent
	detector     Detector
	probing      bool
	switchingOff bool
	operation    string
	operationAt  time.Duration
}

// tick runs the leader's duties.
func (l *leader) tick() {
	w, e := l.w, l.w.last()
	v, owner := e.view, w.host(e.view.Host)
	if standby := w.host(v.HA.Standby); (standby == nil || !standby.powered) && w.connected(l.host, owner) {
		if h := w.hosts[(owner.index+1+w.rand.IntN(3))%4]; h.powered {
			_ = w.apply(state.AssignStandby{ID: ctid, Serial: v.HA.Serial, Host: h.name}) // refused during a failover
		}
	}
	if v.HA.Ready && !l.probing {
		l.probe(owner)
	}
	if f := v.HA.Failover; f.Expired && !f.PoweredOff && !l.switchingOff {
		l.switchingOff = true
		l.later(w.between(0, time.Second), func() {
			w.powerOff(owner, w.between(0, 10*time.Second))
			l.later(w.between(0, time.Second), func() {
				l.switchingOff = false
				l.onLeader(state.ReportPowerOff{ID: ctid, Attempt: f.Attempt}, nil)
			})
		})
	}
	if e.op != nil && e.op.ID != l.operation {
		l.operation, l.operationAt = e.op.ID, w.now
	} else if e.op != nil && w.now > l.operationAt+15*time.Second &&
		w.apply(state.AbortMigration{Operation: e.op.ID}) != nil {
		_ = w.apply(state.FinishMigration{Operation: e.op.ID}) // it is committed
	}
}

func (l *leader) probe(owner *host) {
	p, ended := Probe{Asked: l.clock()}, false
	end := func() {
		if ended {
			return
		}
		ended, l.probing, l.detector.Duration = true, false, duration
		for _, c := range l.detector.Probed(l.clock(), p, l.w.last().state.On(owner.name)) {
			if l.w.host(c.HA.Standby).powered {
				l.onLeader(state.BeginFailover{ID: ctid, Host: c.Host, Generation: c.Generation}, nil)
			}
		}
	}
	l.probing = true
	l.later(duration.Suspect(), end)
	l.call(owner, func(b *agent) func() {
		lease, held := b.holder.Lease(ctid)
		fenced := held && !lease.Open(b.clock())
		return func() {
			if p.Answered = true; fenced {
				p.Fenced = []int{ctid}
			}
			end()
		}
	})
}
