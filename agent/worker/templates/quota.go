package templates

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// allowance returns the bytes that the disk quota leaves for the import of t, so that an upload stops before it fills
// the host's disk. It returns 0 if the quota does not limit the archive.
func allowance(s *state.State, t *cluster.Template) int64 {
	if !s.HasDiskQuota(t.Project) {
		return 0
	}
	if without, _, err := s.Apply(state.DropTemplate{Name: t.Key()}); err == nil { // t replaces an unused template
		s = without
	}
	if left := freeQuota(s, t.Project); left < template.DefaultMaxBytes {
		return max(left, 1)
	}
	return 0
}

// watchQuota calls exceeded if the import of t has written more than its allowance, which shrinks when the project
// creates something else. It returns when ctx ends.
func (tc *Cache) watchQuota(ctx context.Context, t cluster.Template, written *atomic.Int64, exceeded func()) {
	for wait.Sleep(ctx, time.Second) == nil {
		if allowed := allowance(tc.Store.State(), &t); allowed > 0 && written.Load() > allowed {
			exceeded()
		}
	}
}

// errBeyondQuota returns the error for an archive that is larger than its allowance.
func errBeyondQuota(s *state.State, t *cluster.Template, allowed int64) error {
	p := s.Project(t.Project)
	if p == nil {
		return cluster.ErrNoProject(t.Project)
	}
	return cluster.Refuse(cluster.ErrQuota,
		"the disk quota of project %s is %s: %s in use, over %s more requested for template %s, "+
			"whose files and compressed archive both count during the import; "+
			"delete snapshots, volumes or templates, or ask an administrator to raise the quota",
		p.Name, cluster.Bytes(p.Quota.Disk), cluster.Bytes(s.Usage(t.Project).Disk), cluster.Bytes(allowed), t.Name)
}

// maxLeftovers is how many replaced or refused archives of a project may remain on a host before it refuses uploads.
const maxLeftovers = 3

// projectUploads is what the users of one project have uploaded to this host since the agent started.
type projectUploads struct {
	digests []string
}

func (tc *Cache) uploadsOf(project string) *projectUploads {
	stored, _ := tc.uploads.LoadOrStore(project, &projectUploads{})
	return stored.(*projectUploads)
}

// turnWait covers the time in which another host learns that an upload has ended.
const turnWait = 2 * time.Second

func (tc *Cache) takeLocalTurn(project string) (release func(), err error) {
	ctx, cancel := context.WithTimeout(context.Background(), turnWait)
	defer cancel()
	release, err = tc.turns.LockContext(ctx, project)
	if err != nil {
		return nil, api.Errorf(api.CodeConflict, "try again when it has finished",
			"project %s is already uploading a template", cluster.ProjectName(project))
	}
	return release, nil
}

// takeTurn admits one upload of a project at a time, or fails with api.CodeConflict. The first host that is up keeps
// the turns of the cluster. If it does not answer, only those of this host count.
func (tc *Cache) takeTurn(ctx context.Context, project string) (release func(), err error) {
	releaseLocal, err := tc.takeLocalTurn(project)
	if err != nil {
		return nil, err
	}
	hosts := tc.Store.State().Workers()
	first := slices.IndexFunc(hosts, func(h *cluster.Host) bool { return h.Name == tc.Host || tc.Peers.Alive(h.Name) })
	if first < 0 || hosts[first].Name == tc.Host {
		return releaseLocal, nil
	}
	held, end := context.WithCancel(ctx)
	unanswered := time.AfterFunc(turnWait+peer.QueryTimeout, end)
	route := api.RoutePeerUpload.Query(url.Values{"project": {project}})
	res, err := tc.Peers.Do(held, hosts[first].Name, route, nil, nil)
	unanswered.Stop()
	releaseBoth := func() {
		end()
		if res != nil {
			res.Body.Close()
		}
		releaseLocal()
	}
	if err != nil && api.CodeOf(err) == api.CodeConflict {
		releaseBoth()
		return nil, err
	}
	return releaseBoth, nil
}

// handleTurn holds the turn of a project for another host, until that ends its request.
func (tc *Cache) handleTurn(w http.ResponseWriter, r *http.Request) {
	release, err := tc.takeLocalTurn(r.URL.Query().Get("project"))
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}
	defer release()
	if http.NewResponseController(w).Flush() == nil {
		<-r.Context().Done()
	}
}

// AdmitRestore returns the limits for importing the template of a container from a backup file, whose manifest may
// state any size. If the project has a disk quota and this host lacks the template, it waits for the project's turn to
// upload. Call done after the import.
func (tc *Cache) AdmitRestore(
	ctx context.Context, c *cluster.Container,
) (limits template.ImportOptions, done func(), err error) {
	t := tc.Store.State().TemplateOf(c, c.Digest)
	if t == nil || !tc.Store.State().HasDiskQuota(c.Project) {
		return limits, func() {}, nil
	}
	limits.MaxBytes = max(t.Space(), 1) // another restore may have registered it with a smaller size
	if t.Project == c.Project {
		limits.MaxDisk = t.Space()
	} else if err := tc.Ensure(ctx, c.Digest); err != nil { // it does not count for the project
		tc.Log.Warn("failed to fetch the template of a backup file", "error", err)
	}
	for done == nil && !tc.Local.Has(c.Digest) {
		if err := ctx.Err(); err != nil {
			return limits, nil, err
		}
		done, _ = tc.takeTurn(ctx, c.Project) // the loop tries again
	}
	// The disks of the container are counted, and still empty.
	limits.MaxDisk += c.BackupSpace() + max(freeQuota(tc.Store.State(), c.Project), 0)
	if done == nil {
		done = func() {}
	}
	return limits, done, nil
}

// freeQuota returns the bytes of a project's disk quota that are not in use. They may be negative.
func freeQuota(s *state.State, project string) int64 {
	if !s.HasDiskQuota(project) {
		return 0
	}
	return s.Project(project).Quota.Disk - s.Usage(project).Disk
}

// admitUpload admits one upload of a project at a time, and first deletes its earlier archives that no longer count
// against its disk quota. Call done after the import has completed t.
func (tc *Cache) admitUpload(ctx context.Context, t *cluster.Template) (done func(), err error) {
	release, err := tc.takeTurn(ctx, t.Project)
	if err != nil {
		return nil, err
	}
	u := tc.uploadsOf(t.Project)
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
		release()
		return nil, api.Errorf(api.CodeConflict, "try again later",
			"the former templates of project %s have not been deleted yet", cluster.ProjectName(t.Project))
	}
	return func() {
		if t.Digest != "" && !slices.Contains(u.digests, t.Digest) {
			u.digests = append(u.digests, t.Digest)
		}
		release()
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
