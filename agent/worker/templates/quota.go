package templates

import (
	"context"
	"errors"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/image"
)

// allowance returns the bytes that the disk quota leaves for the archive of t, so that an upload stops before it fills
// the host's disk. It returns 0 if the quota does not limit the archive.
func allowance(s *cluster.State, t *cluster.Template) int64 {
	p := s.Project(t.Project)
	if p == nil || p.Quota.Disk == 0 {
		return 0
	}
	if without, _, err := s.Apply(cluster.DropTemplate{Name: t.Key()}); err == nil { // t replaces an unused template
		s = without
	}
	if left := p.Quota.Disk - s.Usage(t.Project).Disk; left < image.DefaultMaxBytes {
		return max(left, 1)
	}
	return 0
}

// errBeyondQuota returns the error for an archive that is larger than its allowance.
func errBeyondQuota(s *cluster.State, t *cluster.Template, allowed int64) error {
	p := s.Project(t.Project)
	if p == nil {
		return cluster.ErrNoProject(t.Project)
	}
	return cluster.Refuse(cluster.ErrQuota, "the disk quota of project %s is %s: %s in use, over %s more requested for template %s; "+
		"delete snapshots, volumes or templates, or ask an administrator to raise the quota",
		p.Name, cluster.Bytes(p.Quota.Disk), cluster.Bytes(s.Usage(t.Project).Disk), cluster.Bytes(allowed), t.Name)
}

// discardRefused deletes an imported archive if the state has refused its template with the error refusal, and nothing
// else uses it. During another transfer, it leaves the archive to 'template gc'.
func (tc *Cache) discardRefused(ctx context.Context, digest string, refusal error) {
	if digest == "" || !errors.Is(refusal, cluster.ErrQuota) && !errors.Is(refusal, cluster.ErrNotFound) || !tc.mu.TryLock() {
		return
	}
	defer tc.mu.Unlock()
	user, err := templateUser(tc.Owners)
	if err != nil || user(digest) != "" || tc.Store.State().TemplateByDigest(digest) != nil {
		return
	}
	if err := tc.removeCopy(ctx, digest); err != nil {
		tc.Log.Warn("failed to delete a refused template", "digest", digest, "error", err)
	}
}
