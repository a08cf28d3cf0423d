// Package failover begins failovers on the leader: for the containers of a host that stops answering, and on a user's
// request. It also switches a host off if its container writes to shared storage. The standby commits the takeover.
//
// The one rule for callers: a failover that has begun proves nothing about the owner; only the leases do.
package failover

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Watcher is the duty that probes the owners of highly available containers.
type Watcher struct {
	Host     string
	Store    *store.Store
	Peers    *peer.Client
	Power    *power.Controller
	Log      *slog.Logger
	Duration lease.Duration

	probed, switching sync.Map // sets of host names
	running           sync.WaitGroup
}

// Wait blocks until the goroutines that Tick started have returned.
func (w *Watcher) Wait() { w.running.Wait() }

// Tick starts probing the hosts that need it, and switching off those that a standby waits for.
func (w *Watcher) Tick(ctx context.Context, _ time.Time) error {
	for _, c := range w.Store.State().HighlyAvailable() {
		if lease.Watched(c) {
			w.start(ctx, &w.probed, c.Host, w.watch)
		}
		if awaitsPowerOff(c) {
			w.start(ctx, &w.switching, c.Host, w.switchOff)
		}
	}
	return nil
}

func (w *Watcher) start(ctx context.Context, busy *sync.Map, host string, do func(context.Context, string)) {
	if _, taken := busy.LoadOrStore(host, true); !taken {
		w.running.Go(func() {
			defer busy.Delete(host)
			do(ctx, host)
		})
	}
}

// watch probes a host for as long as it owns a watched container. Gossip would take several seconds longer.
func (w *Watcher) watch(ctx context.Context, host string) {
	detector := lease.Detector{Duration: w.Duration}
	tick := time.NewTicker(w.Duration.Renew())
	defer tick.Stop()
	for slices.ContainsFunc(w.Store.State().On(host), lease.Watched) {
		probe := w.probe(ctx, host)
		var all sync.WaitGroup
		for _, c := range detector.Probed(kernel.BootTime(), probe, w.Store.State().On(host)) {
			if w.Peers.Follows(c.HA.Standby) { // otherwise the owner depends on the quorum's grants
				all.Go(func() { w.begin(ctx, c) })
			}
		}
		all.Wait()
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// probe lets a late request finish. Canceling it would close its connection, and cost a busy host a handshake.
func (w *Watcher) probe(ctx context.Context, host string) lease.Probe {
	asked := kernel.BootTime()
	result := make(chan lease.Probe, 1)
	w.running.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, w.Duration.Grant())
		defer cancel()
		p := lease.Probe{Asked: asked}
		p.Answered = w.Peers.Call(ctx, host, api.RoutePeerFenced, nil, &p.Fenced) == nil
		result <- p
	})
	select {
	case p := <-result:
		return p
	case <-time.After(w.Duration.Suspect()):
		return lease.Probe{Asked: asked}
	}
}

func (w *Watcher) begin(ctx context.Context, c *cluster.Container) {
	_, err := w.Store.Commit(ctx,
		state.BeginFailover{ID: c.ID, Host: c.Host, Generation: c.Generation, At: time.Now().UTC()})
	if err == nil {
		w.Log.Warn("began a failover", "container", c.ID, "owner", c.Host, "standby", c.HA.Standby)
	} else if ctx.Err() == nil {
		w.Log.Warn("failed to begin a failover", "container", c.ID, "error", err)
	}
}

func awaitsPowerOff(c *cluster.Container) bool {
	return c.HA.Failover.Expired && !c.HA.Failover.PoweredOff
}

// switchOff switches a host off and records that for the failovers that waited for it before.
func (w *Watcher) switchOff(ctx context.Context, host string) {
	err := w.Store.Raft.Barrier(ctx) // a former leader may not know that the owner is back
	waiting := slices.DeleteFunc(slices.Clone(w.Store.State().On(host)),
		func(c *cluster.Container) bool { return !awaitsPowerOff(c) })
	switch {
	case err != nil || len(waiting) == 0:
	case host == w.Host: // the next leader switches this host off
		err = w.Store.Raft.StepDown()
	default:
		w.Log.Warn("switching a host off, because a container with a writable shared mount fails over", "owner", host,
			"container", waiting[0].ID)
		if err = w.Power.SwitchOff(ctx, host); err != nil {
			break
		}
		for _, c := range waiting {
			_, failed := w.Store.Commit(ctx, state.ReportPowerOff{ID: c.ID, Attempt: c.HA.Failover.Attempt})
			err = errors.Join(err, failed)
		}
	}
	if err != nil && ctx.Err() == nil {
		w.Log.Error("failed to switch a host off for a failover", "owner", host, "error", err)
		_ = wait.Sleep(ctx, w.Duration.Grant())
	}
}
