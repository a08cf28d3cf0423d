package agent

import (
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/upgrade"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
)

func (a *Agent) wireUpgrade(n *node) {
	n.upgrade = &upgrade.Gate{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Timing: a.deps.Timing, Log: a.log,
		Importing: func(id int) bool { return !n.witness && n.locks.Held(id, lock.Import) },
	}
	n.upgrade.Open()
}

// ExpectsRestart reports whether an upgrade has prepared the agent's restart, so that a new agent follows at once.
func (a *Agent) ExpectsRestart() bool {
	n := a.node.Load()
	return n != nil && n.upgrade.Ready()
}

// withUpgrade adds the handlers of an upgrade. A host that takes no part in a cluster is always ready.
func (a *Agent) withUpgrade(handlers rpc.Handlers) rpc.Handlers {
	handlers[api.RouteUpgradePrepare] = rpc.WithBody(func(r *http.Request, req api.UpgradeRequest) (any, error) {
		if n := a.node.Load(); n != nil {
			return n.upgrade.Prepare(r.Context(), req)
		}
		return api.UpgradeReply{}, nil
	})
	handlers[api.RouteUpgradeCancel] = rpc.JSON(func(r *http.Request) (any, error) {
		if n := a.node.Load(); n != nil {
			return nil, n.upgrade.Cancel(r.Context())
		}
		return nil, nil
	})
	return handlers
}
