package server

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// orphanAPI serves the routes of orphans on the leader.
type orphanAPI struct {
	Store *store.Store
	Peers *peer.Client

	mu sync.Mutex // prevents an orphan from being adopted and deleted concurrently
}

func (oa *orphanAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteOrphans:      rpc.JSON(oa.list),
		api.RouteOrphanAdopt:  rpc.JSON(oa.adopt),
		api.RouteOrphanRemove: rpc.JSON(oa.remove),
	}
}

// list returns the orphans of all hosts.
func (oa *orphanAPI) list(r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), diskTimeout)
	defer cancel()
	hosts := oa.Store.State().Hosts()
	found := make([][]peer.Orphan, len(hosts))
	errs := make([]error, len(hosts))
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() { found[i], errs[i] = oa.query(ctx, h.Name, url.Values{"size": {"1"}}) })
	}
	all.Wait()
	out := api.OrphanList{Orphans: []api.Orphan{}}
	for i, h := range hosts {
		if errs[i] != nil {
			out.Failed = append(out.Failed, api.HostFailure{Host: h.Name, Error: errs[i].Error()})
		}
		for _, orphan := range found[i] {
			o := api.NewOrphan(&orphan.Orphan, orphan.Path, orphan.Bytes)
			o.Expires = orphan.Expires
			out.Orphans = append(out.Orphans, o)
		}
	}
	return out, nil
}

func (oa *orphanAPI) query(ctx context.Context, host string, query url.Values) (found []peer.Orphan, err error) {
	if oa.Peers.Down(ctx, host) {
		return nil, api.Errorf(api.CodeConflict, "", "host %s is down", host)
	}
	err = oa.Peers.Call(ctx, host, api.RoutePeerOrphans.Query(query), nil, &found)
	for i := range found {
		found[i].Host = host
	}
	found = slices.DeleteFunc(found, func(o peer.Orphan) bool { return !rpc.CallerOf(ctx).Sees(o.Project()) })
	return found, err
}

// find returns the orphan that a request names, and all orphans of its host.
func (oa *orphanAPI) find(r *http.Request) (peer.Orphan, []peer.Orphan, error) {
	host := r.PathValue("host")
	id := r.PathValue("id")
	if _, err := oa.Store.FindHost(host); err != nil {
		return peer.Orphan{}, nil, err
	}
	all, err := oa.query(r.Context(), host, nil)
	if err != nil {
		return peer.Orphan{}, nil, err
	}
	i := slices.IndexFunc(all, func(h peer.Orphan) bool { return h.ID == id })
	if i < 0 {
		return peer.Orphan{}, nil, rpc.NotFound("orphan", id, "vzcluster orphan ls")
	}
	return all[i], all, nil
}

// adopt commits an adoption and waits until the orphan's host has moved the data.
func (oa *orphanAPI) adopt(r *http.Request) (any, error) {
	command := state.AdoptOrphan{At: time.Now().UTC()}
	if err := rpc.ReadJSON(r, &command.AdoptOptions); err != nil {
		return nil, err
	}
	oa.mu.Lock()
	defer oa.mu.Unlock()
	orphan, all, err := oa.find(r)
	if err != nil {
		return nil, err
	}
	command.Orphan = orphan.Orphan
	if settings := command.Orphan.Record.Settings; settings != nil { // rescued data must not end with its former life
		settings.Expires = ""
		settings.Remove = false
	}
	command.Present = orphan.Present
	for _, other := range all {
		mounted := func(v cluster.Volume) bool { return v.Source == other.Record.Volume }
		if !orphan.IsVolume() && slices.ContainsFunc(orphan.Record.Volumes, mounted) {
			command.Volumes = append(command.Volumes, other.Orphan)
		}
	}
	adoption, err := store.CommitAs[*cluster.Adoption](r.Context(), oa.Store, command)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), rpc.DefaultWait)
	defer cancel()
	err = oa.Peers.Call(ctx, orphan.Host, api.RoutePeerOrphanAdopted.With(orphan.ID), nil, nil)
	if err != nil {
		return nil, api.Errorf(api.CodeFailed, "the host keeps trying; see its log",
			"orphan %s is adopted, but %s has not moved its data into place: %v", orphan.ID, orphan.Host, err)
	}
	return api.NewAdoption(adoption), nil
}

func (oa *orphanAPI) remove(r *http.Request) (any, error) {
	oa.mu.Lock()
	defer oa.mu.Unlock()
	orphan, _, err := oa.find(r)
	if err == nil {
		err = oa.Store.Raft.Barrier(r.Context())
	}
	if err != nil {
		return nil, err
	}
	if by := oa.Store.State().Adopter(&orphan.Orphan); by != "" {
		return nil, api.Errorf(api.CodeConflict, "", "orphan %s was adopted as %s", orphan.ID, by)
	}
	return nil, oa.Peers.Call(r.Context(), orphan.Host, api.RoutePeerOrphanRemove.With(orphan.ID), nil, nil)
}
