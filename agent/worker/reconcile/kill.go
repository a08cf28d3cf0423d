package reconcile

import (
	"context"
	"net/http"
	"sync"

	"github.com/vzcluster/vzcluster/agent/rpc"
)

// killSet holds the forced stops that users have requested, until the reconciler acts on them.
type killSet struct {
	mu   sync.Mutex
	byID map[int]killRequest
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
