package server

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// diskTimeout limits how long hosts may take to measure disk usage.
const diskTimeout = 2 * time.Minute

// handleStats returns container statistics from all hosts that respond. ?ct= selects one container.
func (ca *containerAPI) handleStats(r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), peer.QueryTimeout)
	defer cancel()
	hosts, route, err := ca.hostsToAsk(r, api.RoutePeerStats)
	if err != nil {
		return nil, err
	}
	out := peer.FanOut[api.Stats](ctx, ca.Peers, hosts, route)
	out = seen(r, out, func(st api.Stats) string { return st.Project })
	slices.SortFunc(out, func(a, b api.Stats) int { return cmp.Compare(a.ID, b.ID) })
	return out, nil
}

// statsWait limits how long a slow host delays the description of its container.
const statsWait = 2 * time.Second

// statsOf returns the statistics of a container, which are empty if its host does not answer.
func (ca *containerAPI) statsOf(ctx context.Context, c *cluster.Container) api.Stats {
	ctx, cancel := context.WithTimeout(ctx, statsWait)
	defer cancel()
	route := api.RoutePeerStats.Query(url.Values{"ct": {strconv.Itoa(c.ID)}})
	for _, st := range peer.FanOut[api.Stats](ctx, ca.Peers, []*cluster.Host{ca.Store.State().Host(c.Host)}, route) {
		return st
	}
	return api.Stats{}
}

// hostsToAsk returns all hosts, or the one that ?host= names. With ?ct=, it returns that container's host, and the
// route for that container alone.
func (ca *containerAPI) hostsToAsk(r *http.Request, route api.Route) ([]*cluster.Host, api.Route, error) {
	ct := r.URL.Query().Get("ct")
	if host := r.URL.Query().Get("host"); ct == "" && host != "" {
		hosts := slices.DeleteFunc(slices.Clone(ca.Store.State().Hosts()),
			func(h *cluster.Host) bool { return h.Name != host })
		if len(hosts) == 0 && !rpc.CallerOf(r.Context()).Confined { // it must not learn the names of hosts
			return nil, route, rpc.NotFound("host", host, "vzcluster host ls")
		}
		return hosts, route, nil
	}
	if ct == "" {
		return ca.Store.State().Hosts(), route, nil
	}
	c, err := ca.Store.Find(r.Context(), ct)
	if err != nil {
		return nil, route, err
	}
	if !c.Waiting() && !ca.Peers.Alive(c.Host) {
		return nil, route, rpc.ErrNeedsHost(c.Host)
	}
	return []*cluster.Host{ca.Store.State().Host(c.Host)}, route.Query(url.Values{"ct": {strconv.Itoa(c.ID)}}), nil
}

// handleDisk returns the disk usage of containers. ?ct= selects one container.
func (ca *containerAPI) handleDisk(r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), diskTimeout)
	defer cancel()
	hosts, route, err := ca.hostsToAsk(r, api.RoutePeerDisk)
	if err != nil {
		return nil, err
	}
	asked := ca.containersOn(r, hosts) // first, because a new container may not be in the answers
	out := peer.FanOut[api.Disk](ctx, ca.Peers, hosts, route)
	out = append(out, ca.unmeasured(asked, out)...)
	out = seen(r, out, func(d api.Disk) string { return d.Project })
	slices.SortFunc(out, func(a, b api.Disk) int { return cmp.Compare(a.ID, b.ID) })
	if !rpc.CallerOf(r.Context()).Confined { // it must not learn the names of hosts
		ca.addCached(r.Context(), out)
	}
	return out, nil
}

// containersOn returns the containers that a request selects, given the result of hostsToAsk.
func (ca *containerAPI) containersOn(r *http.Request, hosts []*cluster.Host) (all []*cluster.Container) {
	if ct := r.URL.Query().Get("ct"); ct != "" {
		if c, err := ca.Store.Find(r.Context(), ct); err == nil && !c.Waiting() {
			all = append(all, c)
		}
		return all
	}
	for _, h := range hosts {
		all = append(all, ca.Store.State().On(h.Name)...)
	}
	return all
}

// unmeasured describes the containers that still exist and have no measurement.
func (ca *containerAPI) unmeasured(asked []*cluster.Container, measured []api.Disk) (missing []api.Disk) {
	s := ca.Store.State()
	has := map[int]bool{}
	for _, d := range measured {
		has[d.ID] = true
	}
	for _, c := range asked {
		host := s.Host(c.Host)
		if has[c.ID] || host == nil || s.Container(c.ID) == nil {
			continue
		}
		why := cmp.Or(host.StorageViolation(c.Need().Pools), "its host has not measured it")
		if !ca.Peers.Alive(c.Host) {
			why = "its host is down"
		}
		missing = append(missing, api.Disk{
			ID: c.ID, Name: c.Name, Project: cluster.ProjectName(c.Project), Host: c.Host, Limit: c.Limits.Disk,
			Storage: c.Storage, Unknown: why,
		})
	}
	return missing
}

// addCached sets Disk.Cached from all hosts that respond. The disks are sorted by CTID.
func (ca *containerAPI) addCached(ctx context.Context, disks []api.Disk) {
	ctx, cancel := context.WithTimeout(ctx, statsWait)
	defer cancel()
	route := api.RoutePeerDisk.Query(url.Values{"cached": {"true"}})
	for _, k := range peer.FanOut[api.CachedLayer](ctx, ca.Peers, ca.Store.State().Workers(), route) {
		i, found := slices.BinarySearchFunc(disks, k.Container, func(d api.Disk, id int) int { return d.ID - id })
		if !found {
			continue
		}
		if disks[i].Cached == nil {
			disks[i].Cached = map[string]int64{}
		}
		disks[i].Cached[k.Host] = k.Disk
	}
}
