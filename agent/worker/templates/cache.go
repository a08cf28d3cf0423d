// Package templates keeps the templates of this host: it builds and imports them, fetches them from other hosts, and
// deletes the unused ones. The archive formats belong to package template.
//
// The one rule for callers: a template is protected from deletion only if Ensure or Use was called after its container
// was assigned to this host.
package templates

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// Cache manages the local copies of templates. It is safe for concurrent use.
type Cache struct {
	Host      string
	Local     LocalStore
	Inspector worker.Inspector
	Store     *store.Store
	Peers     *peer.Client
	Log       *slog.Logger
	Owners    ownership.Store
	Turns     *pace.Queue

	mu       sync.RWMutex // read-locked while a template is registered, fetched or sent; locked to delete templates
	fetching singleflight.Group
	uploads  sync.Map           // of *projectUploads, by project
	turns    wait.Locks[string] // by project; an upload may use all of the free disk quota
	building sync.Map           // the latest message of each running build, by recipe
	removed  sync.Map           // for each digest that has left the state, when Sweep may delete it
}

// Handlers returns the handlers of the routes that tc serves.
func (tc *Cache) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteTemplatePut:       rpc.LimitStalls(rpc.StallTimeout, rpc.JSON(tc.handleImport)),
		api.RoutePeerUpload:        tc.handleTurn,
		api.RouteTemplateBuild:     rpc.JSON(tc.handleBuild),
		api.RouteRecipes:           rpc.JSON(tc.handleRecipes),
		api.RoutePeerBlob:          tc.handleBlob,
		api.RoutePeerTemplateFetch: rpc.JSON(tc.handleFetch),
		api.RoutePeerTemplateGC:    rpc.WithBody(tc.handleCollect),
	}
}

// LocalStore stores this host's templates by digest.
type LocalStore interface {
	Has(digest string) bool
	// Archive returns the compressed archive and its size, -1 when unknown.
	Archive(digest string) (io.ReadCloser, int64, error)
	// CheckArchive fails if that archive is missing or damaged. Fetch and Import then replace it.
	CheckArchive(digest string) error
	// Fetch stores an archive that another host sent, and checks its digest.
	Fetch(ctx context.Context, digest string, r io.Reader) (template.Info, error)
	// OpenBundle returns the finished image with its archive, if they have the digest bundle.
	OpenBundle(digest, bundle string) (io.ReadSeekCloser, error)
	// FetchBundle stores what another host's OpenBundle returned, and checks its digest.
	FetchBundle(ctx context.Context, digest, bundle string, r io.Reader) error
	// Import stores and prepares an archive that a user uploaded.
	Import(ctx context.Context, r io.Reader, o template.ImportOptions) (template.Info, error)
	Remove(digest string) error
	// List includes each template's time of last use, which Touch updates.
	List() ([]template.Info, error)
	Touch(digest string) error
}

// Retry limits for fetching a template. Each round tries every host that has a copy.
const (
	fetchRounds = 3
	fetchDelay  = time.Second
)

func (tc *Cache) handleImport(r *http.Request) (any, error) {
	t, err := tc.Import(r, false)
	if err != nil {
		return nil, err
	}
	return *t, nil
}

// Import stores the archive in a request like api.RouteTemplatePut on this host, and registers its template.
func (tc *Cache) Import(r *http.Request, nameless bool) (*api.Template, error) {
	project, name, err := rpc.CallerOf(r.Context()).NewName("", r.PathValue("name"))
	if err != nil {
		return nil, err
	}
	if err := cluster.CheckName("template", name); err != nil {
		return nil, err
	}
	if cluster.IsImported(name) {
		return nil, api.Errorf(api.CodeUsage, "choose another name",
			"the template name %q is reserved for imported containers", name)
	}
	if leader, _ := tc.Store.Leader(); leader == "" {
		return nil, tc.Store.ErrNoLeader() // fail before the upload
	}
	t := cluster.Template{Name: name, Project: project, Hosts: []string{tc.Host}, Nameless: nameless}
	mayBeForATenant := nameless && project != "" // the leader asks for it
	if rpc.CallerOf(r.Context()).Confined || mayBeForATenant {
		done, err := tc.admitUpload(r.Context(), &t)
		if err != nil {
			return nil, err
		}
		defer done()
	}
	if err := tc.importAs(r, &t); err != nil {
		tc.discardRefused(r.Context(), t.Digest, err)
		return nil, err
	}
	return new(api.NewTemplate(&t)), nil
}

// importAs imports the request's body and commits it as t, which it completes.
func (tc *Cache) importAs(r *http.Request, t *cluster.Template) error {
	allowed := allowance(tc.Store.State(), t)
	o := template.ImportOptions{MaxBytes: allowed, MaxDisk: allowed, Written: new(atomic.Int64)}
	if init := r.URL.Query().Get("init"); init != "" {
		o.Init = strings.Fields(init)
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		tc.watchQuota(ctx, *t, o.Written, func() {
			cancel(template.ErrTooLarge)
			rpc.InterruptRead(r)
		})
	})
	info, err := tc.Local.Import(ctx, r.Body, o)
	cancel(nil)
	watcher.Wait()
	switch {
	case err != nil && errors.Is(context.Cause(ctx), template.ErrTooLarge):
		return errBeyondQuota(tc.Store.State(), t, o.Written.Load())
	case errors.Is(err, template.ErrTooLarge) && o.MaxBytes > 0:
		return errBeyondQuota(tc.Store.State(), t, o.MaxBytes)
	case runtime.IsDiskFull(err):
		return api.Errorf(api.CodeFailed, "", "failed to store template %q: %s", t.Name, runtime.Explain(err, tc.Host))
	case err != nil:
		return api.Errorf(api.CodeUsage, "", "cannot import template %q: %v", t.Name, err)
	}
	tc.mu.RLock() // not earlier, or an upload that never ends would keep all unused templates on this host
	defer tc.mu.RUnlock()
	if !tc.Local.Has(info.Digest) {
		return api.Errorf(api.CodeConflict, "upload it again", "template %q was deleted during its import", t.Name)
	}
	t.Digest = info.Digest
	t.Size = info.Size
	t.Init = info.Init
	t.Systemd = info.Systemd
	t.Prepared = info.Prepared
	t.Created = time.Now().UTC()
	t.CloudInit = info.CloudInit
	t.Unpacked = info.Unpacked
	t.Bundle = info.Bundle
	tc.removed.Delete(info.Digest)
	t.Image = cluster.Application(info.Image)
	put := state.PutTemplate{Template: *t}
	if err := rpc.PolicyOf(r.Context()).CheckRequest(&put); err != nil {
		return err
	}
	stored, err := store.CommitAs[*cluster.Template](r.Context(), tc.Store, put)
	if err == nil {
		*t = *stored
	}
	return err
}

// handleBlob sends a template's bundle or archive to another host.
func (tc *Cache) handleBlob(w http.ResponseWriter, r *http.Request) {
	tc.mu.RLock()
	defer tc.mu.RUnlock()
	if bundle := r.URL.Query().Get("bundle"); bundle != "" {
		if err := checkFormat(tc.Host, rpc.Peer(r), r.Header); err != nil {
			rpc.Respond(w, nil, err)
			return
		}
		content, err := tc.Local.OpenBundle(r.PathValue("digest"), bundle)
		if err != nil {
			rpc.Respond(w, nil, fmt.Errorf("failed to open the template image on host %s: %w", tc.Host, err))
			return
		}
		defer content.Close()
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("ETag", `"`+bundle+`"`)
		serveCompressed(w, r, content)
		return
	}
	blob, size, err := tc.Local.Archive(r.PathValue("digest"))
	if err != nil {
		rpc.Respond(w, nil, fmt.Errorf("failed to open the template archive on host %s: %w", tc.Host, err))
		return
	}
	defer blob.Close()
	w.Header().Set("Content-Type", "application/zstd")
	if f, is := blob.(*os.File); is { // support range requests, so that downloads can resume
		if st, err := f.Stat(); err == nil {
			w.Header().Set("ETag", fmt.Sprintf(`"%d-%d"`, st.Size(), st.ModTime().UnixNano()))
			http.ServeContent(w, r, "", time.Time{}, f)
			return
		}
	}
	if size >= 0 {
		w.Header().Set("Content-Length", fmt.Sprint(size))
	}
	_, _ = io.Copy(w, blob) // the receiver checks the digest
}

// Ensure fetches a template from another host unless it is already here. Concurrent calls share one download.
func (tc *Cache) Ensure(ctx context.Context, digest string) error {
	if tc.Use(digest) {
		return nil
	}
	defer stall.Exempt(ctx)()
	_, err, _ := tc.fetching.Do(digest, func() (any, error) { return nil, tc.fetch(ctx, digest) })
	return err
}

// EnsureArchive is Ensure for a backup, which could not be restored with a damaged archive of its template.
func (tc *Cache) EnsureArchive(ctx context.Context, digest string) error {
	if err := tc.Ensure(ctx, digest); err != nil {
		return err
	}
	defer stall.Exempt(ctx)()
	damage := tc.Local.CheckArchive(digest)
	if damage == nil {
		return nil
	}
	tc.Log.Warn("fetching the archive of a template again", "error", damage)
	if err := tc.fetch(ctx, digest); err != nil {
		return fmt.Errorf("%w, and %w; import the same archive again on %s", damage, err, tc.Host)
	}
	return nil
}

func (tc *Cache) handleFetch(r *http.Request) (any, error) {
	digest := r.PathValue("digest")
	known, cancel := context.WithTimeout(r.Context(), store.ReadTimeout) // the replica may be behind
	defer cancel()
	if tc.Store.WaitFor(known, func(s *state.State) bool { return s.TemplateByDigest(digest) != nil }) != nil {
		return nil, rpc.NotFound("template", digest, "vzcluster template ls")
	}
	if err := tc.Ensure(r.Context(), digest); err != nil {
		return nil, err
	}
	_, err := tc.Store.Commit(r.Context(), state.AddTemplateCopy{Digest: digest, Host: tc.Host})
	return nil, err
}

// Use reports whether a template is on this host, and if so marks it as recently used. It waits for deletions in
// progress, so a caller whose container is already assigned to this host can rely on a true result.
func (tc *Cache) Use(digest string) bool {
	tc.mu.RLock()
	defer tc.mu.RUnlock()
	if !tc.Local.Has(digest) {
		return false
	}
	if err := tc.Local.Touch(digest); err != nil {
		tc.Log.Warn("failed to record the use of a template", "error", err)
	}
	return true
}

func (tc *Cache) fetch(ctx context.Context, digest string) error {
	tc.mu.RLock()
	defer tc.mu.RUnlock()
	if archive := cluster.ImportedArchive(digest); archive != nil {
		_, err := tc.Local.Fetch(ctx, digest, bytes.NewReader(archive))
		return err
	}
	var last error
	for round := range fetchRounds {
		if round > 0 {
			if err := wait.Sleep(ctx, fetchDelay); err != nil {
				return err
			}
		}
		t := tc.Store.State().TemplateByDigest(digest)
		if t == nil {
			return fmt.Errorf("cannot fetch template %s: %w", digest, cluster.ErrNotFound)
		}
		for _, from := range tc.sources(t) {
			if last = tc.fetchFrom(ctx, from, digest); last == nil {
				_, err := tc.Store.Commit(ctx, state.AddTemplateCopy{Digest: digest, Host: tc.Host})
				return err
			}
			tc.Log.Warn("failed to fetch a template", "template", t.Name, "from", from.host, "error", last)
		}
	}
	if last == nil {
		last = errors.New("no host has a copy")
	}
	return fmt.Errorf("failed to fetch the template from any host: %w", last)
}

// source is a host to fetch a template from.
type source struct {
	host   string
	bundle string // digest of the finished image to ask for; empty: the archive, from which this host builds one
}

// sources returns where to fetch a template, in the order of preference: the finished image from the live hosts, the
// archive from those, and the archive from the other hosts.
func (tc *Cache) sources(t *cluster.Template) []source {
	var bundles, archives, down []source
	for _, host := range t.Hosts {
		switch {
		case host == tc.Host:
		case !tc.Peers.Alive(host):
			down = append(down, source{host: host})
		default:
			archives = append(archives, source{host: host})
			if t.Bundle != "" && !tc.Local.Has(t.Digest) { // an image that is here stays
				bundles = append(bundles, source{host, t.Bundle})
			}
		}
	}
	return slices.Concat(bundles, archives, down)
}

func (tc *Cache) fetchFrom(ctx context.Context, from source, digest string) error {
	route := api.RoutePeerBlob.With(digest)
	if from.bundle != "" {
		route = route.Query(url.Values{"bundle": {from.bundle}})
	}
	in, err := openBlob(ctx, resumeDelay, func(ctx context.Context, header http.Header) (*http.Response, error) {
		if from.bundle == "" { // an archive is stored with compression
			return tc.Peers.Transfer(ctx, from.host, route, header)
		}
		return tc.getCompressed(ctx, from.host, route, header)
	})
	if err != nil {
		return err
	}
	defer in.Close()
	started := time.Now()
	if from.bundle != "" {
		err = tc.Local.FetchBundle(ctx, digest, from.bundle, tc.Turns.Reader(ctx, in))
	} else {
		_, err = tc.Local.Fetch(ctx, digest, tc.Turns.Reader(ctx, in))
	}
	if err != nil {
		return err
	}
	tc.Log.Info("fetched a template", "digest", digest, "from", from.host, "rebuilt", from.bundle == "", "took",
		time.Since(started).Round(time.Millisecond))
	return nil
}

// Unavailable returns why a template is neither on this host nor fetchable, or "" if it is available.
func (tc *Cache) Unavailable(digest string) string {
	if tc.Local.Has(digest) || cluster.ImportedArchive(digest) != nil {
		return ""
	}
	t := tc.Store.State().TemplateByDigest(digest)
	if t == nil {
		return "it was removed from the cluster"
	}
	for _, h := range t.Hosts {
		if h != tc.Host && tc.Peers.Alive(h) {
			return ""
		}
	}
	return "no host that is up has a copy"
}

// FetchSize returns the size in bytes of a template that is not on this host yet, and otherwise 0.
func (tc *Cache) FetchSize(digest string) int64 {
	if t := tc.Store.State().TemplateByDigest(digest); t != nil && !tc.Local.Has(digest) {
		return t.Size
	}
	return 0
}
