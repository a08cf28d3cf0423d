package standbys

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Duty gives each highly available container a standby, and replaces those that are lost or misplaced. Each term needs
// a new one.
type Duty struct {
	Assigner *Assigner
	Timing   config.Timing

	hosts   map[string]health // owned by the running round
	failing failures          // likewise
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
			for s := (*state.State)(nil); s != d.Assigner.Store.State() && ctx.Err() == nil; now = time.Now() {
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
func (d *Duty) round(ctx context.Context, s *state.State, now time.Time) bool {
	as := d.Assigner
	was := d.hosts
	d.hosts = map[string]health{}
	for _, h := range s.Hosts() {
		l, known := was[h.Name]
		if healthy := as.Peers.Follows(h.Name); !known || l.healthy != healthy {
			l = health{healthy, now}
		}
		d.hosts[h.Name] = l
	}
	all := s.HighlyAvailable()
	noHost := map[int]string{}
	d.failing.update(ctx, as, all, d.gracePeriod(), now)
	for _, c := range all {
		why, elsewhere := d.whyReplace(s, c, now)
		if why == inTrash {
			d.assign(ctx, c, "", why)
		}
		if why == "" || why == inTrash {
			continue
		}
		var exclude []string
		for _, h := range s.Hosts() {
			switch {
			case c.HA.Standby != "" && d.failing.avoids(c, h.Name),
				elsewhere && h.Zone() == s.Host(c.Host).Zone(),
				elsewhere && !d.settled(h.Name, true, now):
				exclude = append(exclude, h.Name)
			}
		}
		if len(exclude) == len(d.hosts) {
			continue
		}
		to := as.choose(ctx, c, "", exclude...)
		if to.Host == "" { // a lost standby is kept, because it needs only the difference when it returns
			if !elsewhere {
				noHost[c.ID] = to.Why
			}
			continue
		}
		if d.failing.why(c, d.gracePeriod()) != "" {
			d.failing.replaced(c, now)
		}
		d.assign(ctx, c, to.Host, why)
	}
	as.noHost.Store(&noHost)
	return len(all) > 0
}

// inTrash is the reason for removing the standby of a destroyed container. The standby stays while the owner is down.
const inTrash = "the container is in the trash"

func (d *Duty) assign(ctx context.Context, c *cluster.Container, host, why string) {
	if err := d.Assigner.assign(ctx, c, host,
		why); err != nil && !errors.Is(err, cluster.ErrStale) && ctx.Err() == nil {
		d.Assigner.Log.Warn("failed to assign a standby", "container", c.ID, "host", host, "error", err)
	}
}

// gracePeriod is longer than an agent restart or a quick reboot takes.
func (d *Duty) gracePeriod() time.Duration { return 2 * d.Timing.DeadHost }

// settled reports whether a host has been healthy, or not, for the grace period.
func (d *Duty) settled(host string, healthy bool, now time.Time) bool {
	l := d.hosts[host]
	return l.healthy == healthy && now.Sub(l.since) >= d.gracePeriod()
}

// whyReplace returns why a container needs a new standby now, or "". With otherZone, only a host in another zone than
// the owner's is worth the new copy.
func (d *Duty) whyReplace(s *state.State, c *cluster.Container, now time.Time) (why string, otherZone bool) {
	switch standby := c.HA.Standby; {
	case !d.Assigner.Peers.Follows(c.Host), c.HA.Failover.Pending(), s.ActiveMigration(c.ID) != nil:
		return "", false
	case c.DiskFault != nil && c.HA.Leased(): // the standby may have the only usable copy
		return "", false
	case c.HA.Ready && s.Host(c.Host).StorageViolation(c.Need().Pools) != "": // likewise
		return "", false
	case c.InTrash():
		return inTrash, false
	case awaitedHost(s, c, now) != "":
		return "", false
	case standby == "":
		return "it had none", false
	case d.settled(standby, false, now):
		return standby + " is " + d.Assigner.Peers.Condition(standby), false
	case d.failing.why(c, d.gracePeriod()) != "":
		return "its syncs keep failing: " + d.failing.why(c, d.gracePeriod()), false
	case s.Forbids(c, standby) != "":
		return s.Forbids(c, standby), false
	case s.Host(standby).Zone() == s.Host(c.Host).Zone():
		return "it was in the owner's zone", true
	}
	return "", false
}
