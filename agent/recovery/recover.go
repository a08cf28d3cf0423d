package recovery

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Handlers returns the handlers of 'vzcluster recover'.
func (w *Watcher) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteRecover: rpc.WithBody(w.handleRecover),
		api.RouteRejoin: rpc.JSON(func(*http.Request) (any, error) {
			return nil, api.Errorf(api.CodeConflict, "see 'vzcluster status'",
				"%s need not rejoin: it has not met a newer cluster epoch", w.Self.Name)
		}),
	}
}

// handleRecover makes this host the only voter of a new epoch, with the state of the newest log. The other survivors
// follow when the restarted agent asks them.
func (w *Watcher) handleRecover(r *http.Request, req api.RecoverRequest) (any, error) {
	w.recovering.Lock()
	defer w.recovering.Unlock()
	survivors, err := w.survivors(r.Context())
	if err != nil {
		return nil, err
	}
	source := newestLog(survivors)
	state, err := w.stateOf(r.Context(), &source)
	if err != nil {
		return nil, fmt.Errorf("failed to read the raft log of %s: %w", source.Name, err)
	}
	p, kept, err := plan(survivors, source, state, req.Keep)
	if err != nil || req.DryRun {
		return p, err
	}
	if !slices.Equal(p.Lost, req.Lost) {
		return nil, api.Errorf(api.CodeConflict, "run 'vzcluster recover' again",
			"nothing was changed: the lost hosts are now [%s], not [%s]", strings.Join(p.Lost, " "),
			strings.Join(req.Lost, " "))
	}
	e := cluster.Epoch{
		Number: p.Epoch, ID: store.NewID(), Created: time.Now().UTC(),
		Base: source.Log.Last, Start: startAfter(survivors), Founder: w.Self.Key, Kept: kept,
	}
	if err := w.found(e, state, survivors[0]); err != nil {
		return nil, err
	}
	w.Log.Warn("started a new cluster epoch", "epoch", e.Number, "log_of", source.Name, "index", p.Index,
		"lost", p.Lost)
	return p, nil
}

// survivors returns the reports of the reachable hosts of this epoch, starting with this host's. It fails if they have
// a leader or can elect one.
func (w *Watcher) survivors(ctx context.Context) ([]report, error) {
	for end := time.Now().Add(w.Timing.Quorum); ; {
		others := w.round(ctx, w.addresses(true), question{Stamps: true})
		self := w.report()
		self.Stamps, _ = w.Stamps() // they are only for display
		all := append([]report{self}, slices.DeleteFunc(others, func(r report) bool { return !w.sameEpoch(r) })...)
		led := slices.IndexFunc(all, func(r report) bool { return r.Log.Leader != "" })
		elects := canElect(all)
		conclusive := elects || time.Now().After(end)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err() // the hosts that did not answer are not lost
		case led >= 0 && conclusive:
			return nil, api.Errorf(api.CodeRefused, "remove a lost host with 'vzcluster host leave HOST --force'",
				"the cluster needs no recovery: %s sees the leader %s", all[led].Name, all[led].Log.Leader)
		case elects:
			return nil, api.Errorf(api.CodeRefused, "wait for the election; if there is none, see the agents' logs",
				"the cluster needs no recovery: a majority of the voters is reachable")
		case led < 0:
			return all, nil
		}
		_ = w.Store.WaitForChange(ctx) // a leader without a quorum is about to step down
	}
}

// stateOf returns the state at the end of a survivor's log, and updates that position in the report. The state includes
// entries that are not known to be committed, because the lost hosts may have committed them and acted on them.
func (w *Watcher) stateOf(ctx context.Context, source *report) (s *state.State, err error) {
	if source.Name == w.Self.Name {
		s, source.Log.Last, err = w.Store.Guard().FinalState()
		return s, err
	}
	a, err := ask(ctx, w.Peers, source.Address, question{From: w.report(), State: true})
	if err != nil {
		return nil, err
	}
	source.Log.Last = a.From.Log.Last
	return state.ReadState(bytes.NewReader(a.State))
}

// found prepares the raft directory of a new epoch, and restarts the agent in that epoch. The record commits the
// change.
func (w *Watcher) found(e cluster.Epoch, state *state.State, self report) error {
	dir := w.Disk.staged(e)
	err := raftstore.Seed(dir, withSoleVoter(state.StartingAt(e.Start), self.Name), e.Start, self.Name)
	if err == nil {
		err = atomicfile.Sync(dir, w.Disk.Replaced(), filepath.Dir(w.Disk.Replaced()))
	}
	if err != nil {
		return fmt.Errorf("failed to write the raft log of the new cluster epoch: %w", err)
	}
	next := w.entering(e, self)
	// After a crash, Open would discard the new directory.
	next.Rewind = next.Discard || next.Rewind
	next.Discard = false
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next != nil {
		return api.Errorf(api.CodeConflict, "see 'vzcluster status' in a moment",
			"nothing was changed: %s is about to enter another cluster epoch", self.Name)
	}
	if err := w.Disk.save(next); err != nil {
		return err
	}
	w.next = &next
	w.notify()
	return nil
}
