package reconcile

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
)

// RouteSyncer keeps the host's routes and firewall rules in line with the replicated state.
type RouteSyncer struct {
	Host       string
	Store      *store.Store
	Network    worker.Network
	Reconciler *Reconciler
	Log        *slog.Logger
}

const (
	routeRetry        = 5 * time.Second // delay before retrying a failed update
	ruleCheckInterval = 5 * time.Second // how often to check for flushed rules
)

// Run updates the host's routes whenever the state changes, until ctx ends.
func (rs *RouteSyncer) Run(ctx context.Context) error {
	applied := ""
	rules := time.NewTicker(ruleCheckInterval)
	defer rules.Stop()
	for {
		changed := rs.Store.Changed()
		if s := rs.Store.State(); s.Settings() != nil {
			r := spec.Routes(s, rs.Host)
			raw, _ := json.Marshal(r) // plain values always marshal
			if string(raw) != applied {
				applied = string(raw)
				if err := rs.Network.SetRoutes(r); err != nil {
					rs.Log.Warn("failed to update the routes to containers", "error", err)
					applied = ""
				}
			}
		}
		again := make(<-chan time.Time)
		if applied == "" {
			again = time.After(routeRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-again:
		case <-rules.C:
			if rs.checkFlushed(ctx) {
				applied = ""
			}
		}
	}
}

// checkFlushed reports whether the host's firewall was flushed, for example by `systemctl restart nftables`. If so, it
// schedules reapplying the containers' rules.
func (rs *RouteSyncer) checkFlushed(ctx context.Context) bool {
	flushed, err := rs.Network.Flushed(ctx)
	if err != nil {
		rs.Log.Warn("failed to check the firewall rules of containers", "error", err)
	}
	if flushed && rs.Reconciler.reapplyRules() {
		rs.Log.Info("the firewall rules of containers were missing; reapplying them")
	}
	return flushed
}
