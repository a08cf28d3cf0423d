package agent

import (
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/server"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker/disks/orphans"
	"github.com/vzcluster/vzcluster/agent/worker/disks/replica"
	"github.com/vzcluster/vzcluster/agent/worker/reconcile"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
)

// Components are the parts of a running agent that the tests of other packages call. A witness has only the first
// three.
type Components struct {
	Store      *store.Store
	Peers      *peer.Client
	Services   *server.Services
	Reconciler *reconcile.Reconciler
	Templates  *templates.Cache
	Orphans    *orphans.Sweeper
	Syncer     *replica.Syncer
	Keeper     *replica.Keeper
	Usage      *monitor.UsageTracker
}

// Components returns the agent's components, or nil while its host belongs to no cluster.
func (a *Agent) Components() *Components {
	n := a.node.Load()
	if n == nil {
		return nil
	}
	return &Components{n.store, n.peers, &n.services, n.reconciler, n.templates, n.orphans, n.syncer, n.keeper, n.usage}
}
