package replica

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// Handlers returns the handlers of the routes that a host serves as an owner and as a standby.
func Handlers(s *Syncer, k *Keeper) rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerStandby: k.serve,
		api.RoutePeerStandbyCopy: rpc.JSON(func(r *http.Request) (any, error) {
			id, err := rpc.CTID(r)
			l, st, _ := k.read(id)
			if c := k.Store.State().Container(id); c == nil || !st.Complete || l.Layout != c.DiskLayout() {
				return []cluster.Stamp{}, err
			}
			return l.stamps(), err
		}),
		api.RoutePeerReplication: rpc.JSON(func(r *http.Request) (any, error) {
			only, _ := strconv.Atoi(r.URL.Query().Get("ct")) // 0: all
			all := []api.Replication{}
			state := s.Store.State()
			for _, c := range slices.Concat(state.On(s.Host), state.StandbysOn(k.Host)) {
				if only != 0 && c.ID != only {
					continue
				}
				if c.HA.Standby == k.Host {
					all = append(all, k.status(c))
				} else if l := s.link(c.ID); l != nil {
					status := l.status(only != 0)
					status.Lease = s.Leases.Status(c.ID)
					all = append(all, status)
				}
			}
			return all, nil
		}),
	}
}

// Lag returns the lag of the standby of a container that this host owns, if that standby has a complete copy.
func (s *Syncer) Lag(c *cluster.Container) (lag time.Duration, known bool) {
	l := s.link(c.ID)
	if l == nil {
		return 0, false
	}
	r := l.status(false)
	return time.Duration(r.LagMS) * time.Millisecond, r.Usable && r.Serial == c.HA.Serial
}

// Unsynced returns an upper bound for the time whose writes the standby of a container of this host lacks.
func (s *Syncer) Unsynced(c *cluster.Container) time.Duration {
	l := s.link(c.ID)
	if l == nil { // the agent has just started
		l = newLink(context.Background(), s, c)
		defer l.cancel()
	}
	p, _ := l.progress.get()
	return l.unsynced(p)
}

func (l *link) status(withRecent bool) api.Replication {
	p, _ := l.progress.get()
	r := api.Replication{
		Container: l.id, Host: l.Host, Standby: l.standby, Serial: l.Serial, Usable: p.usable, Error: p.problem,
	}
	if p.usable {
		r.SyncedAt = p.syncedAt.UTC()
		r.LagMS = time.Since(p.syncedAt).Milliseconds()
	}
	if !p.failingSince.IsZero() {
		r.FailingMS = time.Since(p.failingSince).Milliseconds()
	}
	if f := l.follower.Load(); f != nil {
		r.CopiedBytes, r.TotalBytes = f.Progress()
	}
	if withRecent {
		r.Recent = p.recent
	}
	return r
}

func (k *Keeper) status(c *cluster.Container) api.Replication {
	st := k.usable(c)
	r := api.Replication{Container: c.ID, Host: k.Host, Standby: k.Host, Serial: c.HA.Serial, Usable: st.Complete}
	if problem, ok := k.errors.Load(c.ID); ok {
		r.Error = problem.(string)
	}
	if st.Complete {
		r.SyncedAt = st.SyncedAt.UTC()
		if st.Final == "" || c.Desired == cluster.WantRunning { // otherwise nothing is being written
			r.LagMS = max(0, time.Since(st.SyncedAt).Milliseconds())
		}
	}
	return r
}
