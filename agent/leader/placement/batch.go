package placement

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// maxPlacements limits the retries of a placement whose capacity was taken before the commit.
const maxPlacements = 5

// maxEntryItems limits the containers of several requests in one log entry, since a large entry delays all others.
const maxEntryItems = 1000

// placeAndCommit executes o in one batch with the other queued requests.
func (ps *Service) placeAndCommit(o *createRequest) error {
	ps.queueMu.Lock()
	ps.queue = append(ps.queue, o)
	ps.queueMu.Unlock()

	ps.mu.Lock()
	defer ps.mu.Unlock()
	if !o.done {
		ps.queueMu.Lock()
		requests := ps.queue
		ps.queue = nil
		ps.queueMu.Unlock()
		ps.processBatch(requests)
	}
	return o.err
}

// processBatch places and commits the requests. It retries those whose capacity was taken in between.
func (ps *Service) processBatch(requests []*createRequest) {
	ctx, cancel := context.WithTimeout(ps.Context, rpc.DefaultWait)
	defer cancel()
	var unreachable []string // unreachable hosts that gossip may still report as alive
	open := func(o *createRequest) bool { return !o.done }
	for try := 0; slices.ContainsFunc(requests, open); {
		placer := ps.placer(unreachable...)
		for _, o := range requests {
			if !o.done {
				fresh := func() *scheduler.Preempter { return ps.preempter(unreachable...) }
				o.place(ps.Store.State(), placer, fresh, ps.noFitHint)
			}
			if o.noCapacity {
				now := time.Now()
				ps.lastRefusal.Store(&now)
			}
		}
		if down := ps.unreachableHosts(ctx, requests); len(down) > 0 {
			unreachable = append(unreachable, down...)
			for _, o := range requests {
				o.release(placer)
			}
			continue
		}
		ps.commit(ctx, requests, try == maxPlacements)
		for _, o := range requests {
			o.confirm(placer)
		}
		try++
	}
}

// noFitHint suggests a fix for a lack of capacity. Small hosts run out of cores first, and cores are easy to share.
func (ps *Service) noFitHint(why string) string {
	if strings.Contains(why, "power method") {
		return "mount it read-only, or see 'vzcluster host set HOST --power'"
	}
	if strings.Contains(why, "WireGuard") {
		return "run 'vzcluster doctor' on that host"
	}
	if strings.Contains(why, "there is no other host") {
		return "add a host, or do without high availability"
	}
	if strings.Contains(why, "cpu: needs ") {
		return "use --cpus 0 to reserve no cores, or overcommit them with 'vzcluster settings set --cpu-percent N'"
	}
	if strings.Contains(why, "storage pool ") {
		return "see 'vzcluster storage ls' for the hosts and the free space of each storage pool"
	}
	if strings.Contains(why, "disk: needs ") {
		var trash int64
		for _, c := range ps.Store.State().Containers() {
			if c.InTrash() {
				trash += c.Need().Disk
			}
		}
		if trash > 0 {
			return "choose a smaller disk, or run 'vzcluster trash empty' to free " + cluster.Bytes(trash) + " in all"
		}
	}
	return "run 'vzcluster place --why' for details on each host, or use --wait-for-capacity to wait until a host " +
		"has capacity"
}

// unreachableHosts returns the chosen hosts whose agents do not accept connections.
func (ps *Service) unreachableHosts(ctx context.Context, requests []*createRequest) []string {
	asked := map[string]bool{}
	var down []string
	for _, o := range requests {
		for _, item := range o.placed {
			for _, host := range []string{item.Host, item.Standby} {
				if o.done || host == "" || asked[host] {
					continue
				}
				asked[host] = true
				if !ps.Peers.Reachable(ctx, host) && ctx.Err() == nil {
					down = append(down, host)
				}
			}
		}
	}
	return down
}

// commit commits the requests, several per log entry. A request that no longer fits stays pending, or fails if last is
// set.
func (ps *Service) commit(ctx context.Context, requests []*createRequest, last bool) {
	left := slices.DeleteFunc(slices.Clone(requests), func(o *createRequest) bool { return o.done })
	for len(left) > 0 {
		n := 1
		items := len(left[0].items)
		level := cluster.LevelOf(left[0].specs) // a request that needs an upgrade must not fail the others
		for n < len(left) && items+len(left[n].items) <= maxEntryItems && cluster.LevelOf(left[n].specs) == level {
			items += len(left[n].items)
			n++
		}
		ps.commitEntry(ctx, left[:n])
		left = left[n:]
	}
	for _, o := range requests {
		if !o.done && last {
			o.fail(api.Errorf(api.CodeNoFit, "try again",
				"cannot place the containers: concurrent requests repeatedly took the free capacity"))
		}
	}
}

// commitEntry commits the requests as separate parts of one log entry.
func (ps *Service) commitEntry(ctx context.Context, requests []*createRequest) {
	c := state.CreateContainers{At: time.Now().UTC()}
	for _, o := range requests {
		for _, item := range o.placed {
			item.Spec += len(c.Specs)
			c.Items = append(c.Items, item)
		}
		c.Keys = append(c.Keys, o.key)
		c.Specs = append(c.Specs, o.specs...)
		c.Parts = append(c.Parts, len(o.placed))
	}
	result, err := store.CommitAs[[]state.Created](ctx, ps.Store, c)
	for _, o := range requests {
		if err != nil {
			o.fail(err)
			continue
		}
		part := result[:len(o.placed)]
		result = result[len(part):]
		switch failed := part[0].Err; {
		case failed == nil:
			o.created = part
			o.done = true
		case !errors.Is(failed, cluster.ErrNoFit):
			o.fail(failed)
		}
	}
}

// PlaceWaiting assigns hosts to waiting containers, highest priority first, or updates the reason why they wait.
func (ps *Service) PlaceWaiting(ctx context.Context, _ time.Time) error {
	waiting := ps.Store.State().Waiting()
	if len(waiting) == 0 {
		return nil
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	slices.SortStableFunc(waiting, func(a, b *cluster.Container) int { return b.Rules.Priority - a.Rules.Priority })
	round := ps.newPreemptionRound()
	placer := ps.placer()
	for _, c := range waiting {
		d := placer.Place(requestFor(ps.Store.State(), c, ps.Store.State().VolumesAt(c)))
		if d.Host == "" {
			var err error
			if d.Why, err = ps.preempt(ctx, round, c, d.Why); err != nil {
				return err
			}
		}
		if err := ps.Store.State().LostVolume(c); err != nil {
			d.Host = ""
			d.Why = err.Error()
		}
		if d.Host == "" && d.Why == c.Detail {
			continue
		}
		if d.Host != "" && !ps.Peers.Reachable(ctx, d.Host) {
			continue
		}
		_, err := ps.Store.Commit(ctx,
			state.PlaceContainer{ID: c.ID, Host: d.Host, Standby: d.Standby, Why: d.Why, At: time.Now().UTC()})
		switch {
		case errors.Is(err, cluster.ErrNoFit), errors.Is(err, cluster.ErrStale), errors.Is(err, cluster.ErrNotFound):
			continue // retried at the next state change
		case err != nil:
			return err
		case d.Host != "":
			placer = ps.placer()
		}
	}
	return nil
}
