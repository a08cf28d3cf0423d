package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// hostOrphan is an orphan as its host describes it.
type hostOrphan struct {
	cluster.Orphan
	Path    string   `json:"path"`
	Bytes   int64    `json:"bytes"`
	Present []string `json:"present,omitempty"` // digests of its templates that the host has
}

// orphanService answers the requests about orphans.
type orphanService struct {
	m  *member
	mu sync.Mutex // on the leader: keeps an orphan from being adopted and deleted at once
}

// onOrphans adapts a method of orphanService to the route tables.
func onOrphans(f func(*orphanService, *http.Request) (any, error)) answerer {
	return func(m *member, _ http.ResponseWriter, r *http.Request) (any, error) { return f(m.orphans, r) }
}

// list gathers the orphans of all hosts.
func (o *orphanService) list(r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), diskTime)
	defer cancel()
	hosts := o.m.store.State().Hosts()
	found, errs := make([][]hostOrphan, len(hosts)), make([]error, len(hosts))
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() { found[i], errs[i] = o.ask(ctx, h.Name, url.Values{"size": {"1"}}) })
	}
	all.Wait()
	out := api.OrphanList{Orphans: []api.Orphan{}}
	for i, h := range hosts {
		if errs[i] != nil {
			out.Failed = append(out.Failed, api.HostFailure{Host: h.Name, Error: errs[i].Error()})
		}
		for _, orphan := range found[i] {
			out.Orphans = append(out.Orphans, api.NewOrphan(&orphan.Orphan, orphan.Path, orphan.Bytes))
		}
	}
	return out, nil
}

func (o *orphanService) ask(ctx context.Context, host string, query url.Values) (found []hostOrphan, err error) {
	if o.m.down(ctx, host) {
		return nil, api.Errorf(api.CodeConflict, "", "host %s is down", host)
	}
	err = o.m.peers.call(ctx, host, api.RoutePeerOrphans.Query(query), nil, &found)
	for i := range found {
		found[i].Host = host
	}
	return found, err
}

// find returns the orphan that a request names, and all orphans of its host.
func (o *orphanService) find(r *http.Request) (hostOrphan, []hostOrphan, error) {
	host, id := r.PathValue("host"), r.PathValue("id")
	if o.m.store.State().Host(host) == nil {
		return hostOrphan{}, nil, notFound("host", host, "vzcluster host ls")
	}
	all, err := o.ask(r.Context(), host, nil)
	if err != nil {
		return hostOrphan{}, nil, err
	}
	i := slices.IndexFunc(all, func(h hostOrphan) bool { return h.ID == id })
	if i < 0 {
		return hostOrphan{}, nil, notFound("orphan", id, "vzcluster orphan ls")
	}
	return all[i], all, nil
}

// adopt commits an adoption and waits until the orphan's host has moved the data.
func (o *orphanService) adopt(r *http.Request) (any, error) {
	command := cluster.AdoptOrphan{At: time.Now().UTC()}
	if err := readJSON(r, &command.AdoptOptions); err != nil {
		return nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	orphan, all, err := o.find(r)
	if err != nil {
		return nil, err
	}
	command.Orphan, command.Present = orphan.Orphan, orphan.Present
	for _, other := range all {
		mounted := func(v cluster.Volume) bool { return v.Source == other.Record.Volume }
		if !orphan.IsVolume() && slices.ContainsFunc(orphan.Record.Volumes, mounted) {
			command.Volumes = append(command.Volumes, other.Orphan)
		}
	}
	adoption, err := applyHere[*cluster.Adoption](r.Context(), o.m, command)
	if err != nil {
		return nil, err
	}
	o.m.spread()
	ctx, cancel := context.WithTimeout(r.Context(), defaultWait)
	defer cancel()
	err = o.m.peers.call(ctx, orphan.Host, api.RoutePeerOrphanAdopted.With(orphan.ID), nil, nil)
	if err != nil {
		return nil, api.Errorf(api.CodeFailed, "the host keeps trying; see its log",
			"orphan %s is adopted, but %s has not moved its data into place: %v", orphan.ID, orphan.Host, err)
	}
	return api.NewAdoption(adoption), nil
}

func (o *orphanService) remove(r *http.Request) (any, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	orphan, _, err := o.find(r)
	if err == nil {
		err = o.m.store.Barrier(r.Context())
	}
	if err != nil {
		return nil, err
	}
	if by := o.m.store.State().Adopter(&orphan.Orphan); by != "" {
		return nil, api.Errorf(api.CodeConflict, "", "orphan %s was adopted as %s", orphan.ID, by)
	}
	return nil, o.m.peers.call(r.Context(), orphan.Host, api.RoutePeerOrphanRemove.With(orphan.ID), nil, nil)
}

func (o *orphanService) listLocal(r *http.Request) (any, error) {
	store := o.m.data.Store
	orphans, err := store.Orphans()
	if err != nil {
		return nil, fmt.Errorf("list the orphans of %s: %w", o.m.name, err)
	}
	out := make([]hostOrphan, len(orphans))
	for i, orphan := range orphans {
		out[i] = hostOrphan{Orphan: orphan, Path: store.OrphanDir(orphan.ID)}
		if r.URL.Query().Has("size") {
			out[i].Bytes = sizeIfThere(out[i].Path)
		}
		for _, t := range orphan.Record.Templates {
			if o.m.useTemplate(t.Digest) {
				out[i].Present = append(out[i].Present, t.Digest)
			}
		}
	}
	return out, nil
}

func (o *orphanService) removeLocal(r *http.Request) (any, error) {
	err := o.m.data.RemoveOrphan(r.PathValue("id"))
	o.report(r.Context())
	return nil, err
}

func (o *orphanService) awaitAdopted(r *http.Request) (any, error) {
	orphan := &cluster.Orphan{ID: r.PathValue("id"), Host: o.m.name}
	if err := o.m.rec.shows(r.Context(), func(s *cluster.State) bool { return s.Adopter(orphan) != "" }); err != nil {
		return nil, err
	}
	err := o.m.data.FinishAdoptions(r.Context(), o.m.store.State())
	o.report(r.Context())
	return nil, err
}

// report updates the number of orphans before the user can ask for the status. The custodian retries a failure.
func (o *orphanService) report(ctx context.Context) {
	if err := o.m.data.reportOrphans(ctx); err != nil && !errors.Is(err, context.Canceled) {
		o.m.log.Warn("failed to report the number of orphans", "error", err)
	}
}

// templateUser returns a function that names a layer on this host that needs a template, or returns "".
func templateUser(cfg Config) (func(digest string) string, error) {
	users, err := cfg.OwnershipStore().TemplateUsers()
	return func(digest string) string { return cmp.Or(users[digest], users[""]) }, err
}
