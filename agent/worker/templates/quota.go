package templates

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// allowance returns the bytes that the disk quota leaves for the archive of t, so that an upload stops before it fills
// the host's disk. It returns 0 if the quota does not limit the archive.
func allowance(s *state.State, t *cluster.Template) int64 {
	p := s.Project(t.Project)
	if p == nil || p.Quota.Disk == 0 {
		return 0
	}
	if without, _, err := s.Apply(state.DropTemplate{Name: t.Key()}); err == nil { // t replaces an unused template
		s = without
	}
	if left := p.Quota.Disk - s.Usage(t.Project).Disk; left < template.DefaultMaxBytes {
		return max(left, 1)
	}
	return 0
}

// errBeyondQuota returns the error for an archive that is larger than its allowance.
func errBeyondQuota(s *state.State, t *cluster.Template, allowed int64) error {
	p := s.Project(t.Project)
	if p == nil {
		return cluster.ErrNoProject(t.Project)
	}
	return cluster.Refuse(cluster.ErrQuota,
		"the disk quota of project %s is %s: %s in use, over %s more requested for template %s; "+
			"delete snapshots, volumes or templates, or ask an administrator to raise the quota",
		p.Name, cluster.Bytes(p.Quota.Disk), cluster.Bytes(s.Usage(t.Project).Disk), cluster.Bytes(allowed), t.Name)
}

// maxLeftovers is how many replaced or refused archives of a project may remain on a host before it refuses uploads.
const maxLeftovers = 3

// projectUploads is what the users of one project have uploaded to this host since the agent started.
type projectUploads struct {
	running sync.Mutex // held during an upload, which may use all of the free disk quota
	digests []string
}

// admitUpload admits one upload of a project at a time, and first deletes its earlier archives that no longer count
// against its disk quota. Call done after the import has completed t.
func (tc *Cache) admitUpload(ctx context.Context, t *cluster.Template) (done func(), err error) {
	stored, _ := tc.uploads.LoadOrStore(t.Project, &projectUploads{})
	u := stored.(*projectUploads)
	if !u.running.TryLock() {
		return nil, api.Errorf(api.CodeConflict, "try again when it has finished",
			"project %s is already uploading a template", cluster.ProjectName(t.Project))
	}
	leftovers := 0
	u.digests = slices.DeleteFunc(u.digests, func(digest string) bool {
		if tc.Local.Has(digest) && tc.Store.State().TemplateByDigest(digest) == nil {
			tc.discard(ctx, digest)
			if tc.Local.Has(digest) {
				leftovers++
			}
		}
		return !tc.Local.Has(digest)
	})
	if leftovers >= maxLeftovers {
		u.running.Unlock()
		return nil, api.Errorf(api.CodeConflict, "try again later",
			"the former templates of project %s have not been deleted yet", cluster.ProjectName(t.Project))
	}
	return func() {
		if t.Digest != "" && !slices.Contains(u.digests, t.Digest) {
			u.digests = append(u.digests, t.Digest)
		}
		u.running.Unlock()
	}, nil
}

// discardRefused deletes an imported archive if the state has refused its template with the error refusal, and nothing
// else uses it. During another transfer, it leaves the archive to 'template gc'.
func (tc *Cache) discardRefused(ctx context.Context, digest string, refusal error) {
	refused := errors.Is(refusal, cluster.ErrQuota) || errors.Is(refusal, cluster.ErrNotFound) ||
		api.CodeOf(refusal) == api.CodeDenied
	if digest != "" && refused {
		tc.discard(ctx, digest)
	}
}

// discard deletes an archive that nothing uses, unless a transfer is in progress.
func (tc *Cache) discard(ctx context.Context, digest string) {
	if !tc.mu.TryLock() {
		return
	}
	defer tc.mu.Unlock()
	user, err := templateUser(tc.Owners)
	if err != nil || user(digest) != "" || tc.Store.State().TemplateByDigest(digest) != nil {
		return
	}
	if err := tc.removeCopy(ctx, digest); err != nil {
		tc.Log.Warn("failed to delete an unused template", "digest", digest, "error", err)
	}
}
