package recovery

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Fenced is all that runs on a host that has met a newer epoch that does not include it. The host has no replica, and
// accepts no connections from other hosts.
type Fenced struct {
	Host

	mu       sync.Mutex
	rejoined bool
}

func (h Host) containers() ([]int, error) {
	if h.Inspector == nil {
		return nil, nil
	}
	return h.Inspector.List()
}

// fenceContainers cuts off and freezes all containers of this host. It kills one that it cannot fence.
func (h Host) fenceContainers(ctx context.Context) {
	ids, err := h.containers()
	if err != nil {
		h.Log.Error("failed to list the containers to fence", "error", err)
	}
	expired := map[int]time.Duration{}
	for _, id := range ids {
		st, err := h.Inspector.Status(id)
		runs := st.Running && !st.Paused
		if err != nil || runs {
			expired[id] = 0
		}
	}
	if len(expired) == 0 {
		return
	}
	cutOff := h.Fencer.Lease(expired)
	for id := range expired {
		err := errors.Join(cutOff, h.Fencer.Disconnect(id), h.Fencer.Pause(ctx, id))
		if err != nil && ctx.Err() == nil {
			h.Log.Error("failed to fence a container, so it is killed", "container", id, "error",
				errors.Join(err, h.Lifecycle.Kill(ctx, id)))
		}
	}
}

// Run keeps the containers fenced, and tells the known hosts of the newer epoch, until ctx is done.
func (f *Fenced) Run(ctx context.Context) error {
	f.Log.Error(f.Problem())
	var addresses []string
	for _, c := range f.Peers.Book.Contacts() {
		addresses = append(addresses, c.Address)
	}
	for {
		f.mu.Lock()
		if !f.rejoined {
			f.fenceContainers(ctx)
		}
		f.mu.Unlock()
		r := f.Disk.record
		f.askAll(ctx, addresses, question{From: report{Address: f.Self.Address, Epoch: r.Epoch, Newer: r.Newer}},
			func(answer) {})
		if wait.Sleep(ctx, f.interval()) != nil {
			return nil
		}
	}
}

// Problem describes the host's condition and its repair.
func (f *Fenced) Problem() string {
	return fmt.Sprintf("%s is fenced: "+
		"the cluster was recovered without it and is now in epoch %d. Its containers are frozen and cut off; "+
		"run 'vzcluster recover --rejoin' on %[1]s", f.Self.Name, f.Disk.record.Newer.Number)
}

// Handlers returns the handlers of 'vzcluster recover'.
func (f *Fenced) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RouteRejoin: rpc.JSON(f.handleRejoin)}
}

// handleRejoin kills the fenced containers and enters the newer epoch with an empty log. The reconciler then starts the
// containers that still belong to this host, and keeps the data that the cluster does not know as orphans.
func (f *Fenced) handleRejoin(r *http.Request) (any, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ids, err := f.containers()
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		err := f.Lifecycle.Stop(r.Context(), id, 0)
		if err == nil {
			err = f.Fencer.Release(id)
		}
		if err != nil {
			return nil, fmt.Errorf("failed to stop the fenced container %d: %w", id, err)
		}
	}
	stamps, _ := f.Stamps()
	if err := f.Disk.save(record{Epoch: *f.Disk.record.Newer, Accepted: stamps, Discard: true}); err != nil {
		return nil, err
	}
	f.rejoined = true
	f.Restart()
	return nil, nil
}
