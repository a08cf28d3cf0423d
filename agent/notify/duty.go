package notify

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Duty is the leader's duty that sends notifications. Each term needs a new one. What the targets have been told is in
// the replicated state, so the next leader continues.
type Duty struct {
	*Service
	shortages        Shortages
	notifiers        notifiers
	watch            watch
	ticked, measured time.Time

	measuring sync.WaitGroup
	mu        sync.Mutex
	disks     map[string]DiskUsage // by host
}

// NewDuty returns the duty for a new term.
func NewDuty(s *Service, shortages Shortages) *Duty {
	return &Duty{Service: s, shortages: shortages, disks: map[string]DiskUsage{}, notifiers: notifiers{
		unit: s.Unit, log: s.Log, origin: s.origin,
		load: func(t *cluster.NotificationTarget) cluster.DeliveryStatus { return t.Status },
		save: func(ctx context.Context, t *cluster.NotificationTarget, status cluster.DeliveryStatus) error {
			_, err := s.Store.Commit(ctx, state.ReportDelivery{Name: t.Name, Created: t.Created, Status: status})
			return err
		},
	}}
}

// Tick starts the notifications that are due. Now must have a monotonic reading, so that no jump delays them.
func (d *Duty) Tick(ctx context.Context, now time.Time) error {
	if now.Sub(d.ticked) < d.Unit/ticksPerUnit {
		return nil
	}
	d.ticked = now
	s := d.Store.State()
	targets := s.NotificationTargets()
	if len(targets) == 0 {
		d.watch = watch{}
		return nil
	}
	if now.Sub(d.measured) >= 2*d.Unit {
		d.measured = now
		d.measure(ctx, s.Hosts())
	}
	d.mu.Lock()
	disks := maps.Clone(d.disks)
	d.mu.Unlock()
	at := instant{now, d.Store.Date()}
	found := d.watch.markDue(findProblems(observation{
		state: s, alive: d.Peers.Alive, disks: disks,
		fault: func(host string) string { return d.Peers.Fault(host).Reason },
		short: func(host string) ([]api.Shortage, bool) { return d.shortages(s, host, now) },
	}), d.Unit, at)
	d.notifiers.start(ctx, targets, func(nt *notifier, t *cluster.NotificationTarget) { nt.step(ctx, t, found, at) })
	return nil
}

// measure asks the hosts for the usage of their disks, in the background.
func (d *Duty) measure(ctx context.Context, hosts []*cluster.Host) {
	for _, h := range hosts {
		d.measuring.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, max(d.Unit, peer.DialTimeout))
			defer cancel()
			var usage DiskUsage
			answered := d.Peers.Alive(h.Name) && d.Peers.Call(ctx, h.Name, api.RoutePeerDiskUsage, nil, &usage) == nil
			d.mu.Lock()
			defer d.mu.Unlock()
			d.disks[h.Name] = usage
			if !answered {
				delete(d.disks, h.Name)
			}
		})
	}
}

// Wait blocks until the work that Tick started has ended.
func (d *Duty) Wait() {
	d.notifiers.running.Wait()
	d.measuring.Wait()
}
