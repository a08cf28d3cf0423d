package server

import (
	"cmp"
	"context"
	"fmt"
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

// handleEvents returns limit events from all hosts that respond, and the events of standbys. ?ct= selects one container.
func (ca *containerAPI) handleEvents(r *http.Request) (any, error) {
	only := 0
	if ct := r.URL.Query().Get("ct"); ct != "" {
		c, err := ca.Store.Find(r.Context(), ct)
		if err != nil {
			return nil, err
		}
		only = c.ID
	}
	ctx, cancel := context.WithTimeout(r.Context(), peer.QueryTimeout)
	defer cancel()
	all := peer.FanOut[api.LimitEvent](ctx, ca.Peers, ca.Store.State().Hosts(), api.RoutePeerEvents)
	all = append(all, standbyEvents(ca.Store.State())...)
	all = seen(r, all, func(e api.LimitEvent) string { return projectOf(ca.Store.State(), e.Container) })
	out := slices.DeleteFunc(all, func(e api.LimitEvent) bool { return only != 0 && e.Container != only })
	slices.SortStableFunc(out, func(a, b api.LimitEvent) int { return a.Last.Compare(b.Last) })
	return out, nil
}

// standbyEvents returns the lags, lost copies and failovers in the histories of the containers.
func standbyEvents(s *cluster.State) (out []api.LimitEvent) {
	for _, c := range s.Containers() {
		for _, e := range c.History {
			event := api.LimitEvent{First: e.At, Last: e.At, Host: e.From, Container: c.ID, Name: c.Name, Resource: e.What, Times: 1}
			switch e.What {
			case cluster.EventLagging, cluster.EventCopyLost:
				event.What = fmt.Sprintf("%s: standby on %s", e.What, e.To)
			case cluster.EventFailedOver:
				event.What, event.Host = fmt.Sprintf("%s: from %s to %s", e.What, e.From, e.To), e.To
			default:
				continue
			}
			if e.Why != "" {
				event.What += ": " + e.Why
			}
			out = append(out, event)
		}
	}
	return out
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
