package agent

import (
	"context"
	"io"
	"net/http"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/diagnostics"
	"github.com/vzcluster/vzcluster/agent/metrics"
	"github.com/vzcluster/vzcluster/agent/notify"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/auth"
)

// wireMetrics returns the handlers of the metrics and the diagnostics. Call it after wireWorker.
func (a *Agent) wireMetrics(n *node) rpc.Handlers {
	exporter := &metrics.Exporter{
		Host: a.cfg.Name, Version: a.deps.Version, Store: n.store, Peers: n.peers,
		TokenExpiry: func(ctx context.Context) time.Time { return auth.Identity(ctx).Expires },
	}
	if !n.witness {
		exporter.Worker = &metrics.Worker{
			Samples: n.sampler.Samples, Hits: n.limits.Hits, Lag: n.syncer.Lag, Observe: n.boot.Observe,
			Fenced: n.renewer.Fenced, NetworkFault: n.repairs.Fault, NetworkRepairs: n.repairs.Repairs,
			Memory: n.gauge.Reading, Space: n.space.Reading,
		}
	}
	diagnose := func(r *http.Request) (any, error) {
		var d api.Diagnostics
		if host := r.PathValue("host"); host != a.cfg.Name {
			_, err := n.store.FindHost(host)
			if err == nil {
				err = n.peers.Call(r.Context(), host, api.RouteDiagnostics.With(host), nil, &d)
			}
			return d, err
		}
		d = api.Diagnostics{
			Version: a.deps.Version, Kernel: diagnostics.Kernel(), Config: diagnostics.Config(a.cfg),
			Doctor: a.findings(r.Context()), Metrics: exporter.Text(),
		}
		if a.deps.FailedRestores != nil {
			d.FailedRestores = a.deps.FailedRestores()
		}
		if a.deps.RecentLog != nil {
			d.Log = a.deps.RecentLog(r.Context())
		}
		return d, nil
	}
	return rpc.Handlers{api.RouteMetrics: exporter.ServeHTTP, api.RouteDiagnostics: rpc.JSON(diagnose)}
}

// wireNotifications returns the handlers of notifications. Call it after wireWorker.
func (a *Agent) wireNotifications(n *node) []rpc.Handlers {
	disks := func() notify.DiskUsage {
		usage := notify.DiskUsage{
			Host: notify.Fullest(a.cfg.DataDir, a.cfg.ContainersDir()), Containers: map[int]notify.Space{},
		}
		if n.witness {
			return usage
		}
		for id, sample := range n.sampler.Samples() {
			if sample.Disk != nil {
				usage.Containers[id] = notify.Space{Used: sample.Disk.Used, Available: sample.Disk.Available}
			}
		}
		return usage
	}
	service := &notify.Service{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Log: a.log, Unit: a.deps.Timing.Notify, Disks: disks,
	}
	n.notifier = notify.NewQuorumWatcher(service, filepath.Join(a.cfg.DataDir, "notified.json"))
	return []rpc.Handlers{service.Handlers(), n.notifier.Handlers()}
}

// handleHealth says whether this host belongs to a cluster, knows a leader and is healthy. Anybody may ask, so it reads
// only memory and gives no reason.
func (a *Agent) handleHealth(w http.ResponseWriter, _ *http.Request) {
	status := http.StatusServiceUnavailable
	text := "unavailable\n"
	if n := a.node.Load(); n != nil && n.store.Replayed() && n.peers.Healthy(a.cfg.Name) {
		if leader, _ := n.store.Leader(); leader != "" {
			status = http.StatusOK
			text = "ok\n"
		}
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text) // fails only if the client has disconnected
}
