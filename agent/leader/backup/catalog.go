package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Catalog adds targets, and finds the backups that the caller of a request may see.
type Catalog struct {
	Host         string
	Store        *store.Store
	Peers        *peer.Client
	Repositories Repositories
}

// AddTarget opens or creates a repository and registers it. The notes of the result name the hosts that cannot use it.
func (c *Catalog) AddTarget(ctx context.Context, req api.BackupTargetRequest) (api.BackupTarget, error) {
	t := cluster.BackupTarget{Name: req.Name, URL: req.URL, Created: time.Now().UTC(), Secrets: cluster.BackupSecrets{
		Password: req.Password, AccessKey: req.AccessKey, SecretKey: req.SecretKey, Region: req.Region,
		CACert: req.CACert,
		SSHKey: req.SSHKey, KnownHosts: req.KnownHosts,
	}}
	if dir := strings.TrimPrefix(t.URL, "file://"); strings.HasPrefix(dir, "/") {
		t.URL = "/" + strings.Trim(dir, "/")
	}
	old := c.Store.State().Backups().Target(t.Name)
	generated := ""
	switch {
	case old != nil:
		t.Repository = old.Repository
		t.Secrets.Password = cmp.Or(req.Password, old.Secrets.Password)
	case req.Password == "":
		generated = rand.Text()
		t.Secrets.Password = generated
	}
	if err := t.Check(); err != nil {
		return api.BackupTarget{}, err
	}
	created, err := c.open(ctx, &t, generated != "")
	if err != nil {
		return api.BackupTarget{}, err
	}
	// The probes come first: the sooner the response follows the commit, the less likely a generated password is lost.
	notes := c.probe(ctx, &t)
	stored, err := store.CommitAs[*cluster.BackupTarget](ctx, c.Store, state.AddBackupTarget{Target: t})
	if err != nil && created && generated != "" {
		return api.BackupTarget{}, api.Errorf(rpc.ToAPI(err).Code,
			"remove the target if it is listed, delete the empty repository at "+t.URL+", and try again",
			"failed to add backup target %s: %v", t.Name, err)
	} else if err != nil {
		return api.BackupTarget{}, err
	}
	out := api.NewBackupTarget(stored)
	out.Password = generated
	out.New = created
	out.Notes = notes
	return out, nil
}

// open checks a known repository, or else opens or creates one and sets its ID in t.
func (c *Catalog) open(ctx context.Context, t *cluster.BackupTarget, generated bool) (created bool, err error) {
	if t.Repository != "" {
		if _, err := c.Repositories.List(ctx, t); err != nil {
			return false, api.Errorf(api.CodeConflict, "choose another name for another repository",
				"backup target %s already exists, and this URL and these credentials do not open its repository: %v",
				t.Name, err)
		}
		return false, nil
	}
	t.Repository, created, err = c.Repositories.Open(ctx, t)
	if err != nil && generated && strings.Contains(err.Error(), "password") {
		return false, api.Errorf(api.CodeConflict,
			"give the password that was shown when it was created (--password-file), or choose another URL",
			"%s already holds a repository", t.URL)
	}
	return created, err
}

// probeTimeout limits the time in which a host must open a new target.
const probeTimeout = 30 * time.Second

// probe returns a warning for each other host that cannot use a target.
func (c *Catalog) probe(ctx context.Context, t *cluster.BackupTarget) []string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	hosts := c.Store.State().Workers()
	notes := make([]string, len(hosts))
	var probes sync.WaitGroup
	for i, h := range hosts {
		if h.Name == c.Host {
			continue
		}
		probes.Go(func() {
			if !c.Peers.Alive(h.Name) {
				notes[i] = fmt.Sprintf("%s is down, so its access to the target was not checked", h.Name)
			} else if err := c.Peers.Call(ctx, h.Name, api.RoutePeerBackupProbe, t, nil); err != nil {
				notes[i] = fmt.Sprintf("%s cannot use the target, so the backups of its containers will fail: %v",
					h.Name, err)
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(notes, func(note string) bool { return note == "" })
}

// Entry is a backup and the target that has it.
type Entry struct {
	cluster.Backup
	Target *cluster.BackupTarget
}

// visible reports whether a caller may see a backup. The users of a project do not see the backups of an earlier
// project, or of another cluster's project, that had the same name.
func visible(s *state.State, caller rpc.Caller, b cluster.Backup) bool {
	if b.Kind != cluster.BackupOfContainer {
		return caller.Project == ""
	}
	if !caller.Confined {
		return caller.Sees(b.Project)
	}
	p := s.Project(b.Project)
	sameProject := p != nil && p.Created.Equal(b.ProjectCreated)
	ofForeignDefault := b.Project == "" && b.Cluster != s.Settings().ID
	return caller.Sees(b.Project) && sameProject && !ofForeignDefault
}

// List returns the backups of a target, or of all targets, oldest first. A non-empty ct selects those of one name or
// CTID. If some targets cannot be read, it returns the backups of the others together with an error.
func (c *Catalog) List(ctx context.Context, target, ct string) ([]Entry, error) {
	s := c.Store.State()
	caller := rpc.CallerOf(ctx)
	targets := s.Backups().Targets()
	lacksTarget := len(targets) == 0 && ct != ""
	if target != "" || lacksTarget {
		t, err := s.Backups().ChooseTarget(target)
		if err != nil {
			return nil, err
		}
		targets = []*cluster.BackupTarget{t}
	}
	lists := make([][]Entry, len(targets))
	errs := make([]error, len(targets))
	var reads sync.WaitGroup
	for i, t := range targets {
		reads.Go(func() {
			all, err := c.Repositories.List(ctx, t)
			if err != nil && len(targets) > 1 {
				err = fmt.Errorf("%w; --target selects another target", err)
			}
			errs[i] = err
			for _, b := range all {
				if !visible(s, caller, b) {
					continue
				}
				if ct == "" || isOf(s, caller, b, ct) {
					lists[i] = append(lists[i], Entry{b, t})
				}
			}
		})
	}
	reads.Wait()
	all := slices.Concat(lists...)
	slices.SortStableFunc(all, func(a, b Entry) int { return a.Time.Compare(b.Time) })
	return all, cmp.Or(errs...)
}

// isOf reports whether a backup has the name or CTID in ref, or is of the container that has that name now.
func isOf(s *state.State, caller rpc.Caller, b cluster.Backup, ref string) bool {
	if b.Kind != cluster.BackupOfContainer {
		return false
	}
	if ref == strconv.Itoa(b.Container) || b.Key() == cluster.Qualify(cluster.SplitName(ref, caller.Project)) {
		return true
	}
	now := s.FindIn(caller.Project, ref)
	return now != nil && b.IsOf(now)
}

// minPrefix is the length of the shortest prefix that selects a backup.
const minPrefix = 4

// Find returns the backup for each ID or unique prefix.
func (c *Catalog) Find(ctx context.Context, target string, ids ...string) ([]Entry, error) {
	if _, err := c.Store.State().Backups().ChooseTarget(target); errors.Is(err, cluster.ErrNotFound) {
		return nil, err
	}
	all, unread := c.List(ctx, target, "")
	var found []Entry
	for _, id := range ids {
		matches := slices.DeleteFunc(slices.Clone(all),
			func(e Entry) bool { return len(id) < minPrefix || !strings.HasPrefix(e.ID, id) })
		switch len(matches) {
		case 0:
			return nil, cmp.Or(unread, rpc.NotFound("backup", id, "vzcluster backup ls"))
		case 1:
			found = append(found, matches[0])
		default:
			return nil, api.Errorf(api.CodeUsage, "give more of the ID, or choose a target with --target",
				"%d backups have an ID that starts with %s", len(matches), id)
		}
	}
	return found, nil
}

// Manifest reads and checks the manifest of a backup.
func (c *Catalog) Manifest(
	ctx context.Context, t *cluster.BackupTarget, id string, kind cluster.BackupKind,
) (*cluster.Manifest, error) {
	m, err := c.Repositories.Manifest(ctx, t, id)
	if err != nil {
		return nil, err
	}
	if err := m.Check(kind); err != nil {
		return nil, err
	}
	if !visible(c.Store.State(), rpc.CallerOf(ctx), m.Backup) {
		return nil, rpc.NotFound("backup", id, "vzcluster backup ls")
	}
	return m, nil
}
