// Package upgrade prepares the restart of this host's agent. It keeps new operations away from the host, and says which
// running ones a restart would interrupt. docs/internals/upgrade.md describes the whole procedure.
//
// The one rule for callers: repeat Gate.Prepare until nothing is left to wait for, because a hold ends by itself.
package upgrade

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// readyHold is how long a host that is ready waits for its restart. A package manager may unpack and configure many
// other packages first.
const readyHold = 30 * time.Minute

// Gate holds back the operations of this host before a restart. Set all exported fields, then call Open.
type Gate struct {
	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Timing config.Timing
	Log    *slog.Logger
	// Importing reports whether a container of this host is receiving its first files.
	Importing func(id int) bool

	bell  wait.Bell   // rings when until has changed
	ready atomic.Bool // the hold is one of readyHold

	mu    sync.Mutex // held during a report, so that reports do not overtake each other
	until time.Time  // the end of the hold
}

// Open prepares the gate.
func (g *Gate) Open() { g.bell = wait.NewBell() }

// Ready reports whether the agent expects to be restarted at any moment.
func (g *Gate) Ready() bool { return g.ready.Load() }

// Prepare begins or extends the hold, and returns what a restart would still interrupt. If that is nothing, a leader
// hands over, so that the other hosts do not wait for an election.
func (g *Gate) Prepare(ctx context.Context, req api.UpgradeRequest) (reply api.UpgradeReply, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.bell.Ring()
	if err := g.report(ctx, true); err != nil { // without a quorum nothing can begin, and an upgrade may be the repair
		reply.Warning = "failed to tell the cluster about the upgrade: " + api.OneLine(err.Error())
	}
	s := g.Store.State()
	if err := s.Level().CheckRunsAt(req.Level); req.Level != 0 && err != nil {
		g.until = time.Time{}
		g.ready.Store(false)
		return reply, api.Errorf(api.CodeRefused, "install the version that the other hosts have",
			"the version to install has feature level %d, and the cluster already uses level %d", req.Level, s.Level())
	}
	known := map[string]bool{} // each check of a dead host waits for a timeout
	reply.Waiting = obstacles(s, g.Host, g.Importing, func(host string) bool {
		if _, ok := known[host]; !ok {
			known[host] = g.Peers.Down(ctx, host)
		}
		return known[host]
	})
	g.ready.Store(len(reply.Waiting) == 0 || req.Force)
	if !g.Ready() {
		g.until = time.Now().Add(g.Timing.DeadHost) // the caller may be interrupted
		return reply, nil
	}
	g.until = time.Now().Add(readyHold)
	if _, mine := g.Store.Leader(); mine {
		_ = g.Store.Raft.StepDown() // fails for the only voter
	}
	return reply, nil
}

// Cancel ends the hold. If the report fails, Run repeats it.
func (g *Gate) Cancel(ctx context.Context) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.bell.Ring()
	g.until = time.Time{}
	g.ready.Store(false)
	return g.report(ctx, false)
}

// Run ends the holds that have expired, and that of the previous agent, until ctx is done.
func (g *Gate) Run(ctx context.Context) error {
	for {
		changed := g.Store.Changed()
		var due <-chan time.Time
		if left := g.expire(ctx); left > 0 {
			due = time.After(left)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-g.bell:
		case <-due:
		}
	}
}

// expire returns when it must be called again, or 0 if only a change requires that.
func (g *Gate) expire(ctx context.Context) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if left := time.Until(g.until); left > 0 {
		return left
	}
	g.ready.Store(false)
	if err := g.report(ctx, false); err != nil {
		g.Log.Debug("failed to report the end of an upgrade", "error", err)
		return g.Timing.Retry
	}
	return 0
}

// report needs mu. It returns when the replica shows the report, and so every operation that began before it.
func (g *Gate) report(ctx context.Context, pending bool) error {
	shown := func(s *state.State) bool { return s.Restarting(g.Host) == pending }
	if g.Store.Replayed() && shown(g.Store.State()) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*g.Timing.Quorum)
	defer cancel()
	if _, err := g.Store.Commit(ctx, state.ReportRestart{Host: g.Host, Pending: pending}); err != nil {
		return err
	}
	if !g.Store.WaitReplayed(ctx) {
		return ctx.Err()
	}
	return g.Store.WaitFor(ctx, shown)
}
