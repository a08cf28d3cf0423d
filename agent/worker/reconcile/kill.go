package reconcile

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// killSet holds the forced stops that users have requested, until the reconciler acts on them.
type killSet struct {
	mu   sync.Mutex
	byID map[int]killRequest

	stuck sync.Map // CTID -> the last detail that reportStuck has recorded an event for
}

// killRequest tracks a forced stop of a container.
type killRequest struct {
	requested bool
	cancel    context.CancelFunc // cancels the graceful stop in progress; nil if there is none
}

// beginStop returns the context for a graceful stop, which kill cancels. forced reports whether a kill is pending.
func (ks *killSet) beginStop(ctx context.Context, id int) (graceCtx context.Context, done func(), forced bool) {
	graceCtx, cancel := context.WithCancel(ctx)
	ks.mu.Lock()
	defer ks.mu.Unlock()
	k := ks.byID[id]
	ks.byID[id] = killRequest{cancel: cancel}
	return graceCtx, func() {
		cancel()
		ks.mu.Lock()
		defer ks.mu.Unlock()
		delete(ks.byID, id)
	}, k.requested
}

// kill makes the current stop, or else the next one, skip the grace period. It does not call the engine, because calls
// for one container must not overlap.
func (ks *killSet) kill(id int) {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	k := ks.byID[id]
	k.requested = true
	ks.byID[id] = k
	if k.cancel != nil {
		k.cancel()
	}
}

// take reports whether a kill is pending, and clears it.
func (ks *killSet) take(id int) bool {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	requested := ks.byID[id].requested
	delete(ks.byID, id)
	return requested
}

func (ks *killSet) handleKill(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err == nil {
		ks.kill(id)
	}
	return nil, err
}

// notKilled begins the detail of a container whose processes do not exit.
const notKilled = "cannot be killed: "

// stuckDetail returns the detail of a container if it reports a stop that has not completed, or else "".
func stuckDetail(c *cluster.Container) string {
	if strings.HasPrefix(c.Detail, notKilled) || peer.WaitsForDisk(c) {
		return c.Detail
	}
	return ""
}

// reportStuck reports a step that has failed because a kill does not complete. The steps go on trying.
func (rc *Reconciler) reportStuck(ctx context.Context, id int, failure error) {
	c := rc.Store.State().Container(id)
	if c == nil || !errors.Is(failure, stall.ErrNoProgress) {
		return
	}
	detail := notKilled + failure.Error()
	if previous, _ := rc.kills.stuck.Swap(id, detail); previous != detail {
		rc.Record(c.NewEvent(cluster.TypeTaskFailed, "could not be killed on "+rc.Host, failure.Error()))
	}
	if c.Host != rc.Host || rc.Stalls.Describe(id) != "" { // the StallWatcher reports that
		return
	}
	if _, err := rc.report(ctx, c, cluster.Stopping, detail); err != nil {
		rc.Log.Warn("failed to report a kill that does not complete", "container", id, "error", err)
	}
}
