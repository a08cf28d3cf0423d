package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Restore starts to restore a container from a target.
func (c *Controller) Restore(ctx context.Context, id string, req api.BackupRestoreRequest) (*cluster.Operation, error) {
	found, err := c.Find(ctx, req.Target, id)
	if err != nil {
		return nil, err
	}
	e := found[0]
	m, err := c.Manifest(ctx, e.Target, e.ID, cluster.BackupOfContainer)
	if err != nil {
		return nil, err
	}
	op := newOperation(cluster.OpRestore, cluster.BackupJob{Target: e.Target.Name, ID: e.ID})
	return c.restore(ctx, state.BeginRestore{Operation: op, Manifest: *m, Options: req.RestoreOptions})
}

// Import restores a container from a backup file. It checks the manifest before it reads the rest, and returns when the
// container's host has received the file.
func (c *Controller) Import(
	ctx context.Context, file io.Reader, options cluster.RestoreOptions,
) (*cluster.Operation, error) {
	var head bytes.Buffer
	m, err := c.ReadManifest(io.TeeReader(io.LimitReader(file, 16*cluster.MaxManifest), &head))
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	if err := m.Check(cluster.BackupOfContainer); err != nil {
		return nil, err
	}
	op, err := c.restore(ctx,
		state.BeginRestore{
			Operation: newOperation(cluster.OpRestore, cluster.BackupJob{}), Manifest: *m, Options: options,
		})
	if err != nil {
		return nil, err
	}
	transfer, cancel := c.untilFailed(ctx, op.ID)
	defer cancel()
	res, err := c.Peers.Do(transfer, op.From, api.RoutePeerBackupImport.With(op.ID), nil, io.MultiReader(&head, file))
	if err != nil {
		return nil, c.abort(ctx, op, err)
	}
	_ = res.Body.Close()
	return cmp.Or(c.Store.State().Operation(op.ID), op), nil
}

// restore checks a restore against the rights of the caller, chooses its host, and commits it.
func (c *Controller) restore(ctx context.Context, begin state.BeginRestore) (op *cluster.Operation, err error) {
	caller := rpc.CallerOf(ctx)
	o := &begin.Options
	old := begin.Manifest.Container
	if o.Project != "" || caller.Project != "" || strings.Contains(o.Name, "/") {
		project, name, err := caller.NewName(o.Project, o.Name)
		if err != nil {
			return nil, err
		}
		o.Project = cluster.ProjectName(project)
		o.Name = name
	}
	begin.Admin = caller.Unrestricted()
	followRename(c.Store.State(), &begin)
	begin.Operation.Started = c.Store.Date()
	if begin.IsCopy() && begin.Original(c.Store.State()) == nil {
		prepareCopy(c.Store.State(), &begin)
	}
	if err := cmp.Or(rpc.PolicyOf(ctx).CheckRequest(&begin), checkTrust(c.Store.State(), &begin),
		checkSizes(&begin.Manifest)); err != nil {
		return nil, err
	}
	if o.Host != "" && c.Store.State().Host(o.Host) == nil {
		return nil, rpc.NotFound("host", o.Host, "vzcluster host ls")
	}
	if o.Host != "" && c.Peers.Down(ctx, o.Host) {
		return nil, api.Errorf(api.CodeConflict, "choose another host", "%s is down", o.Host)
	}
	if original := begin.Original(c.Store.State()); original != nil && o.Replace {
		if err := original.CheckStandbyNotNeeded(); err != nil && c.Peers.Down(ctx, original.Host) {
			return nil, err
		}
	}
	err = c.Placement.Exclusive(func() (err error) {
		if o.Host, err = c.chooseHost(&begin); err != nil {
			return err
		}
		if err := placement.CheckCores(c.Store.State(), o.Host, old.Need().Cores); err != nil {
			return err
		}
		begin.Tidy = begin.NeedsTidy(c.Store.State())
		begin.Guarded = c.Store.State().Level() >= state.GuardedLevel
		if o.Replace {
			_, _, refused := c.Store.State().Apply(begin)
			begin.Discard = errors.Is(refused, cluster.ErrQuota)
		}
		op, err = store.CommitAs[*cluster.Operation](ctx, c.Store, begin)
		return err
	})
	return op, err
}

// followRename gives the manifest the present name of its container, if the restore replaces that container. The
// restore would otherwise be a copy, which does not continue the series of backups.
func followRename(s *state.State, begin *state.BeginRestore) {
	original := begin.Original(s)
	m := &begin.Manifest
	if original == nil || original.Project != m.Container.Project || !m.Backup.IsOf(original) {
		return
	}
	renamed := *m.Container
	renamed.Name = original.Name
	m.Container = &renamed
	m.Backup.Name = original.Name
}

// prepareCopy takes from the manifest of a restore the settings that belong only to the backup's container. It
// makes the restored volumes the copy's own.
func prepareCopy(s *state.State, begin *state.BeginRestore) {
	saved := *begin.Manifest.Container
	var lost []string
	saved.Spec, lost = setting.ForRestoredCopy(saved.Spec)
	if s.MayUse(cluster.OwnVolumesLevel) {
		saved.OwnVolumes = saved.ReplicatedVolumes()
	}
	begin.Manifest.Container = &saved
	if len(lost) > 0 {
		job := begin.Operation.Backup
		job.Notes = append(job.Notes, "it is a copy, so it does not have the original's "+strings.Join(lost, ", "))
	}
}

// checkTrust refuses a backup file that gives access to the hosts, unless the user trusts it. Anyone can write such a
// file, whereas a repository is protected by its password.
func checkTrust(s *state.State, begin *state.BeginRestore) error {
	if begin.Operation.Backup.Target != "" || begin.Options.Trust {
		return nil
	}
	var access []string
	old := begin.Manifest.Container
	if len(old.Scripts) > 0 && !begin.Options.NoScripts {
		access = append(access, "action scripts, which run as root on the hosts (--no-scripts leaves them out)")
	}
	for _, m := range begin.HostMounts() {
		access = append(access, "a directory of the host on "+m.Path+" (--unbind leaves it out)")
	}
	for _, feature := range old.Features {
		if strings.HasPrefix(feature, "/") {
			access = append(access, "the device "+feature)
		}
	}
	for _, nic := range begin.NICs(s) {
		if s.Network(nic.Network) == nil && slices.ContainsFunc(begin.Manifest.Networks,
			func(n cluster.Network) bool { return n.Key() == nic.Network }) {
			access = append(access, "the new network "+nic.Network+" (--network chooses another)")
		}
	}
	if len(access) == 0 {
		return nil
	}
	return api.Errorf(api.CodeDenied, "if you trust the file, import it with --trust", "the backup file asks for %s",
		strings.Join(access, ", and "))
}

func checkSizes(m *cluster.Manifest) error {
	err := placement.CheckDiskSize("the disk of the backup's container", m.Container.Limits.Disk)
	for _, v := range m.Volumes {
		err = cmp.Or(err, placement.CheckDiskSize("volume "+v.Name+" of the backup", v.Size))
	}
	return err
}

// chooseHost returns the requested host, that of a volume which stays, that of the original, or the scheduler's choice.
func (c *Controller) chooseHost(begin *state.BeginRestore) (string, error) {
	s := c.Store.State()
	want := *begin.Manifest.Container
	if named := begin.Options.Storage; named != "" {
		if err := s.CheckStorage(begin.Project(), named); err != nil {
			return "", err
		}
	}
	if begin.Options.Host != "" {
		return begin.Options.Host, nil
	}
	for _, v := range begin.Manifest.Volumes {
		if shared := begin.SharedVolume(s, v); shared != nil && shared.Host != "" {
			return shared.Host, nil
		}
	}
	usable := func(name string) bool {
		h := s.Host(name)
		if h == nil || h.Witness {
			return false
		}
		return h.State == cluster.HostActive && c.Peers.Healthy(name)
	}
	original := begin.Original(s)
	if original != nil && usable(original.Host) {
		// The scheduler would count both containers. The state knows that the original frees its capacity.
		trial := *begin
		trial.Options.Host = original.Host
		if _, _, err := s.Apply(trial); !errors.Is(err, cluster.ErrNoFit) {
			return original.Host, nil
		}
	}
	want.Project = begin.Project()
	if !usable(want.Rules.Pinned) {
		want.Rules.Pinned = ""
	}
	snapshot := c.Placement.Snapshot(want.Digest)
	rules := s.Constrained(&want).PlacementRules()
	d := scheduler.Place(snapshot, scheduler.Request{Need: begin.Need(s), Rules: rules})
	if d.Host == "" {
		return "", api.Errorf(api.CodeNoFit, "free capacity or add a host, and try again", "no host can take %s: %s",
			begin.Name(), d.Why)
	}
	return d.Host, nil
}

// RestoreCluster restores the state of a cluster, and starts to restore its containers.
func (c *Controller) RestoreCluster(ctx context.Context, req api.ClusterRestoreRequest) (*cluster.Operation, error) {
	if project := rpc.CallerOf(ctx).Project; project != "" {
		return nil, api.Errorf(api.CodeUsage, "select no project",
			"a restore of the cluster covers all projects, not only %s", project)
	}
	if req.ID != "" {
		found, err := c.Find(ctx, req.Target, req.ID)
		if err != nil {
			return nil, err
		}
		req.Target = found[0].Target.Name
		req.ID = found[0].ID
	}
	t, err := c.Store.State().Backups().ChooseTarget(req.Target)
	if err != nil {
		return nil, err
	}
	all, err := c.Repositories.List(ctx, t)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, func(a, b cluster.Backup) int { return a.Time.Compare(b.Time) })
	now := c.Store.Date()
	if req.ID == "" {
		if req.ID, err = newestState(t.Name, all, now); err != nil {
			return nil, err
		}
	}
	m, err := c.Manifest(ctx, t, req.ID, cluster.BackupOfCluster)
	if err != nil {
		return nil, err
	}
	all, warnings := demoteMisdated(m, all, now)
	items, notes := chooseBackups(m, all)
	notes = append(notes, warnings...)
	op := newOperation(cluster.OpRestoreCluster,
		cluster.BackupJob{Target: t.Name, ID: req.ID, Items: items, Notes: notes})
	op.Started = now
	return store.CommitAs[*cluster.Operation](ctx, c.Store, state.BeginClusterRestore{Operation: op, Manifest: *m})
}

// newestState returns the newest backup of a cluster's state. All is sorted by time. It does not guess between
// clusters, because a new cluster may have backed up its empty state since. Nor does it guess whether a state with a
// future date is newer than the others.
func newestState(target string, all []cluster.Backup, now time.Time) (string, error) {
	var newest []cluster.Backup // of each cluster, with and without a future date
	for _, b := range slices.Backward(all) {
		supersedes := func(o cluster.Backup) bool {
			return o.Cluster == b.Cluster && cluster.IsInFuture(o.Time, now) == cluster.IsInFuture(b.Time, now)
		}
		if b.Kind == cluster.BackupOfCluster && !slices.ContainsFunc(newest, supersedes) {
			newest = append(newest, b)
		}
	}
	switch len(newest) {
	case 0:
		return "", api.Errorf(api.CodeNotFound, "restore single containers; 'vzcluster backup ls' shows them",
			"target %s has no backup of a cluster's state", target)
	case 1:
		return newest[0].ID, nil
	}
	var choices []string
	for _, b := range newest {
		choices = append(choices, b.ID+" of "+b.Time.Format("2006-01-02 15:04:05 MST"))
	}
	if cluster.IsInFuture(newest[0].Time, now) {
		return "", api.Errorf(api.CodeUsage, "give the ID of one",
			"target %s has a state with a future date, so a clock is or was wrong; the newest may be any of %s", target,
			strings.Join(choices, ", "))
	}
	return "", api.Errorf(api.CodeUsage, "give the ID of one",
		"target %s has the states of %d clusters; their newest backups are %s", target, len(newest),
		strings.Join(choices, ", "))
}

// demoteMisdated makes the backups with a future date the oldest, so that a container gets one only if it has no other.
// It changes nothing if the cluster's manifest has such a date itself. The notes tell the user about either case.
func demoteMisdated(m *cluster.Manifest, all []cluster.Backup, now time.Time) (_ []cluster.Backup, notes []string) {
	if cluster.IsInFuture(m.Backup.Time, now) {
		return all, []string{"the state has a future date, so containers that were created after it may be left out"}
	}
	first := slices.IndexFunc(all, func(b cluster.Backup) bool { return cluster.IsInFuture(b.Time, now) })
	if first < 0 {
		return all, nil
	}
	misdated := slices.Clone(all[first:])
	for i := range misdated {
		misdated[i].Time = time.Time{}
	}
	note := "the target has backups with a future date; a container gets one of them only if it has no other"
	return append(misdated, all[:first]...), []string{note}
}

// chooseBackups returns an item for each container of a cluster's manifest, and for each that was backed up after it.
// An item gets the newest backup from before the next one of the cluster's state. All is sorted by time. The
// notes name the containers that are left out because a later one has their name, and those that get the backup of a
// predecessor or of a former project.
func chooseBackups(m *cluster.Manifest, all []cluster.Backup) (items []cluster.BackupItem, notes []string) {
	type identity struct {
		id      int
		created int64
	}
	byIdentity := map[identity]int{}
	byName := map[string]int{}
	holder := map[int]cluster.Backup{} // by item: its backup, or else its description in the manifest
	var displaced []cluster.Backup
	for i, ct := range m.Cluster.Containers {
		holder[i] = ct
		byIdentity[identity{ct.Container, ct.Created.UnixNano()}] = i
		byName[ct.Key()] = i
		items = append(items, cluster.BackupItem{Name: ct.Key()})
	}
	for _, b := range all {
		later := b.Time.After(m.Backup.Time)
		if b.Cluster != m.Backup.Cluster {
			continue
		}
		if b.Kind == cluster.BackupOfCluster {
			if later {
				break
			}
			continue
		}
		id := identity{b.Container, b.Created.UnixNano()}
		i, known := byIdentity[id]
		if !known && !later { // it was destroyed or replaced, even if another container has its name now
			continue
		}
		if !known {
			if i, known = byName[b.Key()]; !known {
				i = len(items)
				items = append(items, cluster.BackupItem{Name: b.Key()})
			} else {
				old := holder[i]
				delete(byIdentity, identity{old.Container, old.Created.UnixNano()})
				displaced = append(displaced, old)
			}
			byIdentity[id] = i
			byName[b.Key()] = i
		} else if _, taken := byName[b.Key()]; later && !taken { // it was renamed
			delete(byName, items[i].Name)
			items[i].Name = b.Key()
			byName[b.Key()] = i
		}
		items[i].Backup = b.ID
		holder[i] = b
	}
	restored := map[cluster.Origin]bool{}
	for _, b := range holder {
		restored[b.Lineage()] = true
	}
	for _, old := range displaced {
		if restored[old.Lineage()] {
			continue
		}
		remedy := "the target has no backup of it"
		if old.ID != "" {
			remedy = "'vzcluster backup restore " + old.ID + " --name NEW' restores it"
		}
		notes = append(notes, fmt.Sprintf("%s (%d) is left out, because a later container has its name; %s", old.Key(),
			old.Container, remedy))
	}
	for i := range items {
		if items[i].Backup != "" {
			project, _ := cluster.SplitName(items[i].Name, "")
			if b := holder[i]; b.Project != project && !b.Time.After(m.Backup.Time) {
				items[i].Container = b.Container
				notes = append(notes, fmt.Sprintf("%s has no backup since it left project %s, so it gets backup %s",
					items[i].Name, cluster.ProjectName(b.Project), b.ID))
			}
			continue
		}
		if b := predecessorBackup(holder[i], all, m.Backup.Time); b != nil {
			items[i].Backup = b.ID
			items[i].Container = holder[i].Container
			notes = append(notes, fmt.Sprintf("%s has no backup since it was last restored, so it gets backup %s of %s",
				items[i].Name, b.ID, b.Time.Format("2006-01-02 15:04:05 MST")))
		} else {
			items[i].Status = cluster.OpFailed
			items[i].Error = "the target has no backup of this container; " +
				"if 'vzcluster backup ls' shows one of that name, restore it by its ID"
		}
	}
	return items, notes
}

// predecessorBackup returns the backup that a container was restored from, because later ones hold what its user chose
// to discard. If all lacks that one, it returns the newest of the same lineage up to a time, or nil.
func predecessorBackup(ct cluster.Backup, all []cluster.Backup, until time.Time) (newest *cluster.Backup) {
	for _, b := range all {
		// A backup file can claim any lineage, so the project must match too.
		sameProject := b.Project == ct.Project && b.ProjectCreated.Equal(ct.ProjectCreated)
		if b.Kind != cluster.BackupOfContainer || b.Lineage() != ct.Lineage() || !sameProject {
			continue
		}
		if b.ID == ct.RestoredFrom {
			return &b
		}
		if !b.Time.After(until) {
			newest = &b
		}
	}
	return newest
}
