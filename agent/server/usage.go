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

// handleStats returns container statistics from all hosts that respond.
func (ca *containerAPI) handleStats(r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), peer.QueryTimeout)
	defer cancel()
	out := peer.FanOut[api.Stats](ctx, ca.Peers, ca.Store.State().Hosts(), api.RoutePeerStats)
	out = seen(r, out, func(st api.Stats) string { return st.Project })
	slices.SortFunc(out, func(a, b api.Stats) int { return cmp.Compare(a.ID, b.ID) })
	return out, nil
}

// handleDisk returns the disk usage of containers from all hosts that respond. ?ct= selects one container.
func (ca *containerAPI) handleDisk(r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), diskTimeout)
	defer cancel()
	hosts, route := ca.Store.State().Hosts(), api.RoutePeerDisk
	if ct := r.URL.Query().Get("ct"); ct != "" {
		c, err := ca.Store.Find(r.Context(), ct)
		if err != nil {
			return nil, err
		}
		if !c.Waiting() && !ca.Peers.Alive(c.Host) {
			return nil, rpc.ErrHostDown(c.Host)
		}
		route = route.Query(url.Values{"ct": {strconv.Itoa(c.ID)}})
		hosts = []*cluster.Host{ca.Store.State().Host(c.Host)}
	}
	out := peer.FanOut[api.Disk](ctx, ca.Peers, hosts, route)
	out = seen(r, out, func(d api.Disk) string { return d.Project })
	slices.SortFunc(out, func(a, b api.Disk) int { return cmp.Compare(a.ID, b.ID) })
	return out, nil
}
