package orphans

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Handlers returns the handlers of the routes that sw serves.
func (sw *Sweeper) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerOrphans:       rpc.JSON(sw.handleList),
		api.RoutePeerOrphanRemove:  rpc.JSON(sw.handleRemove),
		api.RoutePeerOrphanAdopted: rpc.JSON(sw.handleAdopted),
		api.RoutePeerProve: rpc.WithBody(func(_ *http.Request, disks []cluster.Stamp) (any, error) {
			return sw.Guard.Prove(disks), nil
		}),
	}
}

func (sw *Sweeper) handleList(r *http.Request) (any, error) {
	store := sw.Guard.Store
	orphans, err := store.Orphans()
	if err != nil {
		return nil, fmt.Errorf("failed to list the orphans of %s: %w", sw.Host, err)
	}
	out := make([]peer.Orphan, len(orphans))
	for i, orphan := range orphans {
		out[i] = peer.Orphan{Orphan: orphan, Path: store.OrphanDir(orphan.ID)}
		if left, expires := sw.Expiry.remaining(&orphan); expires {
			out[i].Expires = time.Now().UTC().Add(left + ageTick).Truncate(time.Minute)
		}
		if r.URL.Query().Has("size") {
			out[i].Bytes = worker.DiskUsageOrZero(out[i].Path)
		}
		for _, t := range orphan.Record.Templates {
			if sw.Templates.Use(t.Digest) {
				out[i].Present = append(out[i].Present, t.Digest)
			}
		}
	}
	return out, nil
}

func (sw *Sweeper) handleRemove(r *http.Request) (any, error) {
	err := sw.Guard.RemoveOrphan(r.PathValue("id"))
	sw.report(r.Context())
	return nil, err
}

func (sw *Sweeper) handleAdopted(r *http.Request) (any, error) {
	orphan := &cluster.Orphan{ID: r.PathValue("id"), Host: sw.Host}
	if err := sw.Store.WaitFor(r.Context(), func(s *state.State) bool { return s.Adopter(orphan) != "" }); err != nil {
		return nil, err
	}
	err := sw.Guard.FinishAdoptions(r.Context(), sw.Store.State())
	sw.report(r.Context())
	return nil, err
}

// report updates the number of orphans before the user can ask for the status. Run retries a failure.
func (sw *Sweeper) report(ctx context.Context) {
	if err := sw.reportOrphans(ctx); err != nil && !errors.Is(err, context.Canceled) {
		sw.Log.Warn("failed to report the number of orphans", "error", err)
	}
}
