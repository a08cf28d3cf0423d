package standbys

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
)

// Duty gives each highly available container a standby, and replaces those that are lost or misplaced. Each term needs
// a new one.
type Duty struct {
	Assigner *Assigner
	Timing   config.Timing

	hosts   map[string]health // owned by the running round
	busy    atomic.Bool
	running sync.WaitGroup
}

// health says whether a host is healthy, and since when.
type health struct {
	healthy bool
	since   time.Time
}

// Tick starts a round unless one is running. A round may wait for hosts, which must not delay a failover.
func (d *Duty) Tick(ctx context.Context, now time.Time) error {
	if d.busy.CompareAndSwap(false, true) {
		d.running.Go(func() {
			defer d.busy.Store(false)
			for s := (*cluster.State)(nil); s != d.Assigner.Store.State() && ctx.Err() == nil; now = time.Now() {
				s = d.Assigner.Store.State()
				if !d.round(ctx, s, now) {
					return
				}
			}
		})
	}
	return nil
}

// Wait blocks until the round that Tick started has returned.
func (d *Duty) Wait() {
	d.running.Wait()
	d.Assigner.noHost.Store(nil) // the term has ended
}

// round reports whether there are highly available containers.
func (d *Duty) round(ctx context.Context, s *cluster.State, now time.Time) bool {
	as, was := d.Assigner, d.hosts
	d.hosts = map[string]health{}
	for _, h := range s.Hosts() {
		l, known := was[h.Name]
		if healthy := as.Peers.Follows(h.Name); !known || l.healthy != healthy {
			l = health{healthy, now}
		}
		d.hosts[h.Name] = l
	}
	all, noHost := s.HighlyAvailable(), map[int]string{}
	for _, c := range all {
		why, elsewhere := d.whyReplace(s, c, now)
		if why == "" {
			continue
		}
		var exclude []string
		for _, h := range s.Hosts() {
			if elsewhere && (h.Zone() == s.Host(c.Host).Zone() || !d.settled(h.Name, true, now)) {
				exclude = append(exclude, h.Name)
			}
		}
		if len(exclude) == len(d.hosts) {
			continue
		}
		to := as.choose(ctx, c, c.FormerOwner(), exclude...)
		if to.Host == "" { // a lost standby is kept, because it needs only the difference when it returns
			if !elsewhere {
				noHost[c.ID] = to.Why
			}
			continue
		}
		if err := as.assign(ctx, c, to.Host, why); err != nil && !errors.Is(err, cluster.ErrStale) && ctx.Err() == nil {
			as.Log.Warn("failed to assign a standby", "container", c.ID, "host", to.Host, "error", err)
		}
	}
	as.noHost.Store(&noHost)
	return len(all) > 0
}

// settled reports whether a host has been healthy, or not, for longer than an agent restart or a quick reboot takes.
func (d *Duty) settled(host string, healthy bool, now time.Time) bool {
	l := d.hosts[host]
	return l.healthy == healthy && now.Sub(l.since) >= 2*d.Timing.DeadHost
}

// whyReplace returns why a container needs a new standby now, or "". With otherZone, only a host in another zone than
// the owner's is worth the new copy.
func (d *Duty) whyReplace(s *cluster.State, c *cluster.Container, now time.Time) (why string, otherZone bool) {
	switch standby := c.HA.Standby; {
	case !d.Assigner.Peers.Follows(c.Host), c.HA.Failover.Pending(), s.ActiveMigration(c.ID) != nil:
		return "", false
	case standby == "":
		return "it had none", false
	case d.settled(standby, false, now):
		return standby + " is " + d.Assigner.Peers.Condition(standby), false
	case s.Forbids(c, standby) != "":
		return s.Forbids(c, standby), false
	case s.Host(standby).Zone() == s.Host(c.Host).Zone():
		return "it was in the owner's zone", true
	}
	return "", false
}
