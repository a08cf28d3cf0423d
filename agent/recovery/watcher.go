package recovery

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// firstRoundWait limits how long a starting agent withholds its vote for hosts that neither answer nor refuse.
const firstRoundWait = time.Second

// Host holds what this package needs on every host.
type Host struct {
	Self   peer.Contact
	Disk   *RaftDir
	Peers  *peer.Client
	Timing config.Timing
	Log    *slog.Logger

	Inspector worker.Inspector // nil on a witness
	Lifecycle worker.Lifecycle
	Fencer    worker.Fencer
	// Stamps returns the ownership stamps of the layers and volumes on this host.
	Stamps func() ([]cluster.Stamp, error)
	// Restart stops the agent and starts a new one. It must not block.
	Restart func()
}

// interval is the time between two rounds of exchanges.
func (h Host) interval() time.Duration { return 10 * h.Timing.Retry }

// Watcher compares this host's epoch and raft log with those of the other hosts. The replica must have been opened with
// HoldVotes; Run allows votes once every known host has been asked.
type Watcher struct {
	Host
	Store *store.Store

	recovering sync.Mutex // held during a recover

	mu     sync.Mutex
	notice string          // see record.Notice
	next   *record         // to be saved before the restart
	ahead  []string        // addresses of hosts that have applied more than this host, for the next round
	heard  map[string]bool // addresses of the hosts that have asked since the last leader
	wake   chan struct{}   // size 1
}

// catchUpTime is how long a log may be behind without a warning. That is normal for a host that has been off.
const catchUpTime = 10 * time.Second

// NewWatcher returns a Watcher for a host that is not fenced.
func NewWatcher(h Host, s *store.Store) *Watcher {
	return &Watcher{
		Host: h, Store: s, notice: h.Disk.record.Notice, heard: map[string]bool{}, wake: make(chan struct{}, 1),
	}
}

// Run asks the other hosts until ctx is done, or until it restarts the agent.
func (w *Watcher) Run(ctx context.Context) error {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	asked := make(chan struct{})
	rounds.Go(func() {
		w.round(ctx, w.addresses(true), question{})
		close(asked)
	})
	timeout := time.After(firstRoundWait)
	w.checkData()
	select {
	case <-asked:
	case <-timeout:
	}
	tick := time.NewTimer(w.interval())
	defer tick.Stop()

	warned := false
	current := time.Now()
	for ctx.Err() == nil {
		if w.restartIfDue(ctx) {
			return nil
		}
		if w.Problem() == "" {
			warned = false
			current = time.Now()
		} else if !warned && time.Since(current) > catchUpTime && w.Disk.record.Notice == "" {
			warned = true
			w.Log.Warn("this host's raft log is behind, so it cannot become the leader; " +
				"if no leader is elected, run 'vzcluster recover'")
		}
		select {
		case <-ctx.Done():
		case <-w.wake:
			rounds.Go(func() { w.round(ctx, w.takeAhead(), question{Back: true}) })
		case <-tick.C:
			leader, _ := w.Store.Leader()
			rounds.Go(func() {
				w.round(ctx, w.addresses(leader == ""), question{})
				// Without a leader, a round costs a TLS handshake with every host. Rounds that overlap on a busy host
				// would take the CPU time that the election needs.
				tick.Reset(wait.Aligned(w.interval()))
			})
			w.clearNotice(leader)
		}
	}
	return nil
}

// restartIfDue saves the next record and restarts the agent. If there is no such record, it allows votes.
func (w *Watcher) restartIfDue(ctx context.Context) bool {
	w.mu.Lock()
	next := w.next
	w.mu.Unlock()
	if next == nil {
		w.Store.Guard().AllowVotes()
		return false
	}
	_ = w.Store.Close() // ends the voting, even if the record cannot be saved
	if next.Newer != nil {
		w.fenceContainers(ctx)
	}
	if err := w.Disk.save(*next); err != nil {
		w.Log.Error("failed to leave the outdated cluster epoch or raft log", "error", err)
		return false
	}
	w.Restart()
	return true
}

// checkData distrusts the log if a layer or volume on this host is newer than it.
func (w *Watcher) checkData() {
	stamps, err := w.Stamps()
	if err != nil || len(stamps) == 0 {
		return
	}
	state := w.Store.State()
	last := cluster.LogPosition{}
	newer := func(st cluster.Stamp) bool {
		return state.Predates(st) && !slices.ContainsFunc(w.Disk.record.Accepted, func(a cluster.Stamp) bool {
			return a.Same(st) && a.Generation == st.Generation
		})
	}
	if state.Settings() != nil && !slices.ContainsFunc(stamps, newer) {
		return // the usual case needs no replay
	}
	if state, last, err = w.Store.Guard().FinalState(); err == nil && slices.ContainsFunc(stamps, newer) {
		w.Store.Guard().Distrust(last)
	}
}

// addresses returns the addresses of the known hosts. Unless all is set, it omits those that gossip shows as alive,
// which are in this host's epoch.
func (w *Watcher) addresses(all bool) (list []string) {
	for _, c := range w.Peers.Book.Contacts() {
		if all || !w.Peers.Alive(c.Name) {
			list = append(list, c.Address)
		}
	}
	for _, h := range w.Store.State().Hosts() {
		if h.Name == w.Self.Name {
			continue
		}
		missing := !w.Peers.Alive(h.Name) && h.State != cluster.HostParked
		if all || missing {
			list = append(list, h.Address)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !all {
		clear(w.heard)
	}
	for address := range w.heard {
		list = append(list, address)
	}
	return list
}

func (w *Watcher) takeAhead() (list []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	list = w.ahead
	w.ahead = nil
	return list
}

// round asks the hosts at addresses concurrently, acts on each answer at once, and returns the reports.
func (w *Watcher) round(ctx context.Context, addresses []string, q question) []report {
	q.From = w.report()
	return w.askAll(ctx, addresses, q, func(a answer) {
		w.hear(a.From)
		if a.Forked.Index != 0 && a.Forked == q.From.Log.Applied {
			w.discardFork(a.From)
		}
	})
}

// askAll calls each with the answers of the hosts at addresses, concurrently. It returns one report for each host.
func (h Host) askAll(ctx context.Context, addresses []string, q question, each func(answer)) []report {
	addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
	reports := make([]report, len(addresses))
	var calls sync.WaitGroup
	for i, address := range addresses {
		if address == "" || address == h.Self.Address {
			continue
		}
		calls.Go(func() {
			if a, err := ask(ctx, h.Peers, address, q); err == nil && a.From.Name != h.Self.Name {
				reports[i] = a.From
				each(a)
			}
		})
	}
	calls.Wait()
	reports = slices.DeleteFunc(reports, func(r report) bool { return r.Name == "" })
	slices.SortFunc(reports, func(a, b report) int { return cmp.Compare(a.Key, b.Key) })
	return slices.CompactFunc(reports, func(a, b report) bool { return a.Key == b.Key })
}

func (w *Watcher) report() report {
	return report{
		Name: w.Self.Name, Key: w.Self.Key, Address: w.Self.Address, Epoch: w.Disk.Epoch(),
		Log: w.Store.Guard().Summary(),
	}
}

// sameEpoch reports whether another host takes part in this host's epoch.
func (h Host) sameEpoch(r report) bool { return r.Newer == nil && r.Epoch.ID == h.Disk.Epoch().ID }

// hear acts on the report of another host.
func (w *Watcher) hear(r report) {
	if w.sameEpoch(r) {
		w.Store.Guard().Learn(r.Log.Mark.Committed)
		return
	}
	var members []string
	for _, h := range w.Store.State().Hosts() {
		members = append(members, h.Key)
	}
	e := r.newest()
	self := w.report()
	switch judgeEpoch(self, members, e) {
	case follow:
		if w.leave(w.entering(e, self)) {
			w.Log.Warn("following a new cluster epoch", "epoch", e.Number, "from", r.Name)
		}
	case fence:
		if w.leave(record{Epoch: self.Epoch, Newer: &e}) {
			w.Log.Warn("met a newer cluster epoch that does not include this host", "epoch", e.Number, "from", r.Name)
		}
	}
}

// entering returns the record with which this host enters an epoch.
func (w *Watcher) entering(e cluster.Epoch, self report) record {
	stamps, _ := w.Stamps() // without them, this host only waits for one more entry before it may lead
	// A log that is ahead of the epoch's would show changes that the epoch does not have, until the leader replaces it.
	ahead := e.Base.Before(self.Log.Mark.Last)
	return record{Epoch: e, Accepted: stamps, Discard: ahead || !precedes(self.Log.Mark, e), Rewind: self.Log.Behind()}
}

// discardFork gives up a log that was continued from an old copy while another host had a longer one.
func (w *Watcher) discardFork(other report) {
	stamps, _ := w.Stamps()
	notice := fmt.Sprintf("the raft log of %s contradicted the longer log of %s and was moved to %s", w.Self.Name,
		other.Name, w.Disk.Replaced())
	if w.leave(record{Epoch: w.Disk.Epoch(), Accepted: stamps, Discard: true, Notice: notice, Fork: store.NewID()}) {
		w.Log.Error("this host's raft log went back and contradicts a longer log, so it is set aside", "other",
			other.Name, "moved_to", w.Disk.Replaced())
	}
}

// leave makes Run restart the agent with a record. It reports false if a restart is already due.
func (w *Watcher) leave(next record) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next != nil {
		return false
	}
	w.next = &next
	w.notify()
	return true
}

func (w *Watcher) notify() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Serve answers the other hosts until ln is closed.
func (w *Watcher) Serve(ctx context.Context, ln net.Listener) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		calls.Go(func() {
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			respond(conn, func(q question) answer {
				if w.Peers.Standing(conn) >= trust.Newcomer {
					return w.answer(q)
				}
				// A removed host learns the epoch and that the cluster has a leader. Nothing that it says counts.
				a := answer{From: w.report()}
				if q.State {
					a.Error = fmt.Sprintf("%s is not a member according to %s", q.From.Name, w.Self.Name)
				}
				return a
			})
		})
	}
}

func (w *Watcher) answer(q question) answer {
	w.hear(q.From)
	a := answer{From: w.report()}
	if !w.sameEpoch(q.From) {
		return a
	}
	theirs := q.From.Log.Applied
	own := a.From.Log.Applied
	if w.Store.Guard().Contradicts(theirs) {
		a.Forked = theirs
	}
	w.mu.Lock()
	w.heard[q.From.Address] = true
	// Only the host with the longer log can detect a fork, so this host must ask too.
	mayBeAhead := theirs.Index >= own.Index && theirs != own
	if !q.Back && own.Index != 0 && mayBeAhead {
		w.ahead = append(w.ahead, q.From.Address)
		w.notify()
	}
	w.mu.Unlock()
	var err error
	if q.Stamps {
		a.From.Stamps, _ = w.Stamps() // they are only for display
	}
	if q.State {
		a.State, a.From.Log.Last, err = w.finalState(q.From)
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a
}

// finalState returns the state at the end of the log, for a host that may be a member.
func (w *Watcher) finalState(to report) ([]byte, cluster.LogPosition, error) {
	state, last, err := w.Store.Guard().FinalState()
	if err != nil {
		return nil, last, err
	}
	if h := state.Host(to.Name); h == nil || h.Key != to.Key {
		return nil, last, fmt.Errorf("%s is not a member according to that log; run 'vzcluster recover' on %s", to.Name,
			w.Self.Name)
	}
	var raw bytes.Buffer
	err = state.Snapshot(&raw)
	return raw.Bytes(), last, err
}

// Problem returns why this host cannot become the leader while there is none, or "".
func (w *Watcher) Problem() string {
	log := w.Store.Guard().Summary()
	w.mu.Lock()
	notice := w.notice
	w.mu.Unlock()

	canLead := notice == "" && !log.Behind()
	if log.Leader != "" || canLead {
		return ""
	}
	return cmp.Or(notice,
		fmt.Sprintf("the raft log of %s is not the newest one: "+
			"it ends at index %d, and the cluster has reached at least index %d",
			w.Self.Name, log.Last.Index, max(log.Mark.Last.Index, log.Mark.Committed.Index))) +
		"; start the other hosts, and if they elect no leader, run 'vzcluster recover'"
}

// clearNotice forgets why the log was set aside, once a leader has replaced it.
func (w *Watcher) clearNotice(leader string) {
	w.mu.Lock()
	due := w.notice != "" && w.next == nil && leader != ""
	w.mu.Unlock()
	repaired := w.Disk.record
	repaired.Notice = ""
	if due && w.Store.Guard().Trusted() && w.Disk.save(repaired) == nil {
		w.Log.Info("copied the raft log from the leader")
		w.mu.Lock()
		w.notice = ""
		w.mu.Unlock()
	}
}
