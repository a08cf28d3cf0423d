package templates

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/template"
)

func (tc *Cache) handleCollect(r *http.Request, req api.CollectRequest) (any, error) {
	return tc.collect(r.Context(), time.Duration(req.OlderMS)*time.Millisecond, req.DryRun)
}

// collect deletes the unused templates of this host. The lock excludes registrations, fetches and Use. A container that
// called Use earlier is already in the replicated state, where RemoveTemplateCopy sees it.
func (tc *Cache) collect(ctx context.Context, older time.Duration, dry bool) ([]api.TemplateCopy, error) {
	if !tc.mu.TryLock() {
		return nil, api.Errorf(api.CodeConflict, "try again later", "a template transfer is in progress on %s", tc.Host)
	}
	defer tc.mu.Unlock()
	images, err := tc.Local.List()
	if err != nil {
		return nil, err
	}
	leftovers, err := tc.leftovers()
	if err != nil {
		return nil, err
	}
	user, err := templateUser(tc.Owners)
	if err != nil {
		return nil, err
	}
	out := []api.TemplateCopy{}
	for _, i := range images {
		c := api.TemplateCopy{Host: tc.Host, Digest: i.Digest, Bytes: i.Size, Used: i.Used.UTC()}
		if archive, size, err := tc.Local.Archive(i.Digest); err == nil {
			archive.Close()
			c.Bytes += max(size, 0)
		}
		if t := tc.Store.State().TemplateByDigest(i.Digest); t != nil {
			c.Name = t.Name
		}
		c.Kept = leftovers
		if c.Kept == "" {
			c.Kept = tc.whyKept(i, older)
		}
		if c.Kept == "" && user(i.Digest) != "" {
			c.Kept = "used by " + user(i.Digest)
		}
		if c.Kept == "" && !dry {
			if err := tc.removeCopy(ctx, i.Digest); errors.Is(err, cluster.ErrConflict) {
				c.Kept = err.Error()
			} else if err != nil {
				return out, err
			}
		}
		out = append(out, c)
	}
	return out, nil
}

// leftovers returns a reason to keep all templates if this host still has the remains of a container that it no longer
// owns, because that root may still be mounted.
func (tc *Cache) leftovers() (string, error) {
	ids, err := tc.Inspector.List()
	if err != nil {
		return "", err
	}
	s := tc.Store.State()
	for _, id := range ids {
		c := s.Container(id)
		movedAway := c != nil && c.Host != tc.Host && s.ActiveMigration(id) == nil
		if c == nil || movedAway {
			return fmt.Sprintf("%s is still cleaning up container %d", tc.Host, id), nil
		}
	}
	return "", nil
}

// whyKept returns why a copy must stay according to the local replica of the state, or "".
func (tc *Cache) whyKept(i template.Info, older time.Duration) string {
	s := tc.Store.State()
	if err := s.MayRemoveCopy(i.Digest, tc.Host); err != nil {
		return err.Error()
	}
	elsewhere := func(h string) bool { return h != tc.Host && tc.Peers.Alive(h) }
	if t := s.TemplateByDigest(i.Digest); t != nil && !slices.ContainsFunc(t.Hosts, elsewhere) {
		return "no other host that has " + t.Name + " is up"
	}
	if age := time.Since(i.Used); age < older {
		return fmt.Sprintf("used %s ago", age.Round(time.Second))
	}
	return ""
}

// removeCopy commits the removal of a copy and then deletes it.
func (tc *Cache) removeCopy(ctx context.Context, digest string) error {
	if _, err := tc.Store.Commit(ctx, state.RemoveTemplateCopy{Digest: digest, Host: tc.Host}); err != nil {
		return err
	}
	tc.Log.Info("deleting an unused template", "digest", digest)
	return tc.Local.Remove(digest)
}

// Sweep deletes the templates that are in state old but not in state now. Absence from now alone proves nothing,
// because this host's replica may lag.
func (tc *Cache) Sweep(old, now *state.State) {
	for _, digest := range now.DigestsRemovedSince(old) {
		tc.removed.Store(digest, time.Time{})
	}
	for key, due := range tc.removed.Range {
		if time.Now().Before(due.(time.Time)) {
			continue
		}
		if !tc.mu.TryLock() {
			return // a transfer is in progress; the next call tries again
		}
		if digest := key.(string); tc.removed.CompareAndDelete(key, due) && now.TemplateByDigest(digest) == nil {
			tc.deleteRemoved(digest)
		}
		tc.mu.Unlock()
	}
}

// recheck is how long a removed template stays before Sweep looks again for its last user, such as an orphan.
const recheck = 10 * time.Second

func (tc *Cache) deleteRemoved(digest string) {
	if !tc.Local.Has(digest) {
		return
	}
	if user, err := templateUser(tc.Owners); err != nil || user(digest) != "" {
		tc.removed.Store(digest, time.Now().Add(recheck))
		tc.Log.Debug("keeping a removed template that a local layer may need", "digest", digest, "error", err)
	} else if err := tc.Local.Remove(digest); err != nil {
		tc.removed.Store(digest, time.Now().Add(recheck))
		tc.Log.Warn("failed to delete a removed template", "digest", digest, "error", err)
	}
}

// templateUser returns a function that names a layer on this host that needs a template, or returns "".
func templateUser(owners ownership.Store) (func(digest string) string, error) {
	users, err := owners.TemplateUsers()
	return func(digest string) string { return cmp.Or(users[digest], users[""]) }, err
}
