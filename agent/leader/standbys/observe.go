package standbys

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Observe adds the lag, the last error and a warning to the highly available containers among cs. It asks their hosts.
func (as *Assigner) Observe(ctx context.Context, cs []api.Container) []api.Container {
	s := as.Store.State()
	hosts := map[string]bool{}
	for _, c := range cs {
		if c.HA.Standby != "" {
			hosts[c.Host] = true
			hosts[c.HA.Standby] = true
		}
	}
	reports := as.ask(ctx, hosts)
	as.addOldCopies(ctx, s, cs)
	for i := range cs {
		if c := s.Container(cs[i].ID); c != nil && cs[i].HighlyAvailable() {
			addReports(&cs[i], reports[c.ID])
			cs[i].HA.Shared = s.OnSharedStorage(c)
			cs[i].HA.Warning = as.warning(s, c, cs[i].HA)
		}
	}
	return cs
}

// ask returns what some hosts report about their syncs, by CTID.
func (as *Assigner) ask(ctx context.Context, hosts map[string]bool) map[int][]api.Replication {
	ctx, cancel := context.WithTimeout(ctx, peer.QueryTimeout)
	defer cancel()
	reports := map[int][]api.Replication{}
	asked := slices.DeleteFunc(as.Store.State().Hosts(), func(h *cluster.Host) bool { return !hosts[h.Name] })
	for _, r := range peer.FanOut[api.Replication](ctx, as.Peers, asked, api.RoutePeerReplication) {
		reports[r.Container] = append(reports[r.Container], r)
	}
	return reports
}

// addReports adds what the hosts of a container know about its current standby. The owner's lag wins, because only the
// owner knows whether anything was written since the last sync.
func addReports(c *api.Container, reports []api.Replication) {
	for _, host := range []string{c.HA.Standby, c.Host} {
		for _, r := range reports {
			if r.Host != host || r.Serial != c.HA.Serial {
				continue
			}
			c.HA.Lease = cmp.Or(r.Lease, c.HA.Lease)
			if r.Usable {
				c.HA.LagMS = &r.LagMS
				c.HA.SyncedAt = r.SyncedAt
			}
			c.HA.Error = cmp.Or(r.Error, c.HA.Error)
			c.HA.CopiedBytes = r.CopiedBytes
			c.HA.TotalBytes = r.TotalBytes
		}
	}
}

// warning returns why a container is not protected as requested, or "".
func (as *Assigner) warning(s *state.State, c *cluster.Container, seen api.HA) string {
	noHost := as.whyNoHost(c.ID)
	because := func(text, why string) string {
		if why == "" {
			return text
		}
		return text + ": " + why
	}
	switch h := c.HA; {
	case c.Waiting() || c.InTrash() || c.Desired == cluster.WantDestroyed:
	case h.Failover.Blocked != "":
		return fmt.Sprintf("waits for its owner %s, because %s", c.Host, h.Failover.Blocked)
	case h.Failover.Pending():
		return fmt.Sprintf("failing over from %s to %s", c.Host, h.Standby)
	case c.DiskFailed():
		return c.Detail
	case h.Standby == "":
		return because("unprotected without a standby", noHost)
	case !as.Peers.Follows(h.Standby):
		text := fmt.Sprintf("unprotected while %s, the standby's host, is %s", h.Standby, as.Peers.Condition(h.Standby))
		if h.Ready {
			text += "; it also needs the quorum to keep running"
		}
		return strings.TrimSuffix(text+"; "+noHost, "; ")
	case h.CopyLost && c.State == cluster.Migrating: // it may have taken the copy
		return "unprotected until its migration has ended"
	case h.CopyLost:
		return because("unprotected, because "+h.Standby+" has lost its copy and needs a new one from "+c.Host,
			seen.Error)
	case !h.Ready:
		return because("unprotected until the first sync to "+h.Standby+" has finished", seen.Error)
	case !as.Peers.Alive(c.Host):
		if leader, _ := as.Store.Leader(); leader == "" {
			return fmt.Sprintf("its owner %s is down, and a failover needs the quorum; "+
				"start the missing hosts, or run 'vzcluster recover' if they are lost", c.Host)
		}
		if h.Stale {
			return fmt.Sprintf("its owner %s is down, and its standby was more than the maximum lag behind; "+
				"'vzcluster failover --force %s' accepts that loss", c.Host, c.Key())
		}
		return fmt.Sprintf("its owner %s is down; 'vzcluster failover %s' moves it to %s", c.Host, c.Key(), h.Standby)
	case h.Stale:
		return because(fmt.Sprintf(
			"the standby is more than the maximum lag of %s behind, and would not take over by itself", c.MaxLag(),
		), seen.Error)
	case seen.LagMS != nil && *seen.LagMS > int64(c.RPOMS):
		lag := (time.Duration(*seen.LagMS) * time.Millisecond).Round(100 * time.Millisecond)
		return because(fmt.Sprintf("the standby lags %s behind, more than the RPO of %s", lag, c.RPO()), seen.Error)
	case seen.LagMS == nil && h.Lagging:
		return because("unprotected while "+h.Standby+" reports no complete copy", seen.Error)
	case s.Forbids(c, h.Standby) != "":
		return because("a failover to "+h.Standby+" would break its rules", s.Forbids(c, h.Standby))
	}
	return ""
}

// Predict says what the loss of a host would do to the quorum, to its containers and to the standbys on it.
func (as *Assigner) Predict(ctx context.Context, host string) api.HostLoss {
	s := as.Store.State()
	cs := api.ConvertAll(slices.Concat(s.On(host), s.StandbysOn(host)), api.NewContainer)
	return predict(s.Hosts(), as.Observe(ctx, cs), host, as.Peers.Follows)
}

func predict(hosts []*cluster.Host, cs []api.Container, dead string, alive func(host string) bool) api.HostLoss {
	voters := 0
	left := 0
	for _, h := range hosts {
		if h.Voter {
			voters++
			if h.Name != dead && alive(h.Name) {
				left++
			}
		}
	}
	loss := api.HostLoss{Quorum: left > voters/2, Outcomes: []api.Outcome{}}
	for _, c := range cs {
		o := api.Outcome{Container: c.ID, Name: c.Name, What: api.StaysDown}
		needsLease := c.HA.Ready && c.Desired == cluster.WantRunning
		switch {
		case c.InTrash() || c.Desired == cluster.WantDestroyed:
			continue
		case c.Host != dead && needsLease && !loss.Quorum:
			o.What = api.IsFenced
			o.Host = c.Host
			o.Why = "neither its standby's host nor a quorum could renew its lease"
		case c.Host != dead:
			o.What = api.LosesStandby
			o.Host = c.Host
			o.Why = "it is unprotected until a new standby has a complete copy"
		case !c.HighlyAvailable():
			o.Why = "it is not highly available"
		case c.HA.Standby == "":
			o.Why = "it has no standby"
		case !c.HA.Ready:
			o.Why = "its standby on " + c.HA.Standby + " has no complete copy yet"
		case !alive(c.HA.Standby):
			o.Why = c.HA.Standby + ", the standby's host, is down or unhealthy"
		case c.HA.Lagging && c.HA.LagMS == nil: // it has lost its copy, and has not committed that yet
			o.Why = "its standby on " + c.HA.Standby + " reports no complete copy"
		case !loss.Quorum:
			o.Why = "a failover needs the quorum"
		case c.HA.Stale:
			o.LostMS = c.HA.LagMS
			o.Why = fmt.Sprintf("its standby is more than the maximum lag of %s behind", c.MaxLag())
		case c.Desired != cluster.WantRunning:
			o.LostMS = c.HA.LagMS
			o.Why = fmt.Sprintf("it is %s; 'vzcluster failover %s' would move it to %s",
				c.Desired, c.Key(), c.HA.Standby)
		default:
			o.What = api.FailsOver
			o.Host = c.HA.Standby
			o.LostMS = c.HA.LagMS
			if len(c.Snapshots) > 0 {
				o.Why = "its snapshots stay on " + dead
			}
		}
		loss.Outcomes = append(loss.Outcomes, o)
	}
	return loss
}
