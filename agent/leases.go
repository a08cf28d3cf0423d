package agent

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker/lease"
	"github.com/vzcluster/vzcluster/agent/worker/network/floating"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// wireLeases creates the components that hold and grant leases, and those that copy disks to standbys.
func (a *Agent) wireLeases(n *node) error {
	rt := a.deps.Runtime
	duration := protocol.Duration(a.deps.Timing.Lease)
	// Generations and serials begin again in another cluster, and may go back in another cluster epoch.
	epoch := fmt.Sprintf("%.16s/%s", n.peers.Credentials.Founder, n.peers.Epoch)
	n.renewer = &lease.Renewer{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Log: a.log, Duration: duration, Fencer: rt.Fencer,
		Inspector: rt.Inspector,
		File:      filepath.Join(a.cfg.RunDir, "leases.json"), BootID: n.applied.BootID(), Epoch: epoch, Pacer: n.pacer,
	}
	a.wireReplication(n)
	n.enforcer = &lease.Enforcer{
		Renewer: n.renewer, Locks: n.locks, Applied: n.applied, Spec: n.spec, SyncNow: n.syncer.SyncForFailover,
		Record: n.events.Record,
	}
	n.standby = &lease.Standby{
		Host: a.cfg.Name, Store: n.store, Log: a.log, Duration: duration,
		File: filepath.Join(a.cfg.DataDir, "takeovers.json"), Epoch: epoch, Copies: n.keeper,
		Retention: a.failoverRetention(),
	}
	if err := n.renewer.Open(); err != nil {
		return err
	}
	n.floating = &floating.Service{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Network: rt.Floating, Log: a.log, Duration: duration,
		Now:          kernel.BootTime,
		ClaimFile:    filepath.Join(a.cfg.RunDir, "floating.json"),
		TakeoverFile: filepath.Join(a.cfg.DataDir, "floating-takeovers.json"),
		Epoch:        epoch, BootID: n.applied.BootID(),
		PID: func(id int) int { status, _ := rt.Inspector.Status(id); return status.PID },
	}
	if err := n.floating.Open(); err != nil {
		return err
	}
	return n.standby.Open()
}

// releaseFloating gives up the floating addresses of a host that is no longer part of its cluster.
func (a *Agent) releaseFloating() error {
	if a.deps.NoRuntime != nil {
		return nil
	}
	return floating.Release(a.deps.Runtime.Floating)
}

// failoverRetention returns for how long a host keeps the copy that a failover leaves on it.
func (a *Agent) failoverRetention() time.Duration {
	return time.Duration(a.cfg.Trash.FailoverHours) * time.Hour
}

// paceTransfers makes the handlers that move templates, archives and files take turns.
func paceTransfers(q *pace.Queue, all []rpc.Handlers) []rpc.Handlers {
	for _, handlers := range all {
		for route, h := range handlers {
			if route.Has(api.Paced) {
				handlers[route] = q.Handler(h)
			}
		}
	}
	return all
}
