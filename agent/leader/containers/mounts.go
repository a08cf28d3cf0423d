package containers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// mountChange is a change of settings that adds or removes mounts of a container that may run. One task removes mounts.
// Then one commit changes the other settings, and begins the task that adds mounts.
type mountChange struct {
	*Controller
	old   *cluster.Container
	set   state.SetContainer // what is still to do
	notes []string

	onlyUnbinds bool
	hasBegun    bool // a part is done, so the rest waits for other operations instead of being refused
}

// mountTimeout bounds the wait for both tasks. A new volume may have to take many files.
const mountTimeout = time.Hour

// run carries out the whole change, or undoes it. It does so even if the client has left.
func (m *mountChange) run(request context.Context) (*cluster.Container, []string, error) {
	if m.Peers.Down(request, m.old.Host) {
		return nil, nil, errNoAnswer(m.old)
	}
	if err := m.CheckGivesWay(request, m.old); err != nil {
		return nil, nil, err
	}
	m.notes = m.resolveMountPoints(request, m.old, m.set)
	if err := m.checkRest(request); err != nil {
		return nil, nil, err
	}
	ctx, cancel := m.Store.Outlast(request)
	defer cancel()
	unbound := m.set.MountDel
	if err := m.unmount(ctx); err != nil {
		return nil, nil, err
	}
	now, err := m.addTo(ctx, m.Store.State().Container(m.old.ID))
	if err == nil {
		now, err = m.applySet(ctx, m.old, now)
		return now, m.notes, m.warnOfCoveredFiles(err, unbound)
	}
	if now != nil && api.CodeOf(err) != api.CodeTimeout {
		if left := m.rollback(ctx, m.old, now); left != nil {
			return nil, nil, api.Errorf(api.CodeFailed, "see 'vzcluster show "+m.old.Key()+"'",
				"%s, and a part of the change could not be undone: %v", rpc.ToAPI(err).Message, left)
		}
	}
	return nil, nil, m.warnOfCoveredFiles(err, unbound)
}

// warnOfCoveredFiles names the writable mounts that a rollback has put back. The processes ran without them meanwhile.
func (m *mountChange) warnOfCoveredFiles(err error, unbound []string) error {
	c := m.Store.State().Container(m.old.ID)
	if err == nil || c == nil {
		return err
	}
	var paths []string
	for _, mount := range c.Mounts {
		if slices.Contains(unbound, mount.Path) && !mount.ReadOnly {
			paths = append(paths, mount.Path)
		}
	}
	if len(paths) == 0 {
		return err
	}
	warned := *rpc.ToAPI(err)
	warned.Message += fmt.Sprintf("; the container ran without %s for a moment, and any files that it wrote there "+
		"appear with the next --unbind", strings.Join(paths, ", "))
	return &warned
}

// addTo does all that follows the removal of mounts. It also returns the container after an error, with only the
// changes of this request, unless it is gone.
func (m *mountChange) addTo(ctx context.Context, c *cluster.Container) (*cluster.Container, error) {
	if err := CheckSame(m.old, c); err != nil {
		return nil, err
	}
	if m.onlyUnbinds {
		return c, nil
	}
	err := m.prepareSet(ctx, c, &m.set)
	var now *cluster.Container
	if err == nil {
		now, err = m.commit(ctx)
	}
	if now == nil && len(c.Mounts) < len(m.old.Mounts) {
		unmounted := *m.old
		unmounted.Mounts = c.Mounts
		now = &unmounted
	}
	return now, err
}

// resolveMountPoints replaces the new mount points that lead through symbolic links, because a checkpoint knows a mount
// by its real path. It returns a note for each. If the host cannot tell, the task of a running container refuses such a
// link.
func (cc *Controller) resolveMountPoints(
	ctx context.Context, c *cluster.Container, set state.SetContainer,
) (notes []string) {
	added := set.MountAdd // its paths are replaced in place
	hasRoot := c.State == cluster.Running || c.State == cluster.Stopped && c.HasLayer
	isLocked := cc.Store.State().Obstacle(operation.Change(c.ID)) != nil // the request is then refused
	if len(added) == 0 || !hasRoot || isLocked || !cc.Peers.Alive(c.Host) {
		return nil
	}
	var paths, resolved []string
	for _, mount := range added {
		paths = append(paths, mount.Path)
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	err := cc.Peers.Call(ctx, c.Host, api.RoutePeerResolve.With(c.ID), paths, &resolved)
	if err != nil || len(resolved) != len(paths) {
		return nil
	}
	for i, path := range resolved {
		isValid := cluster.Mount{Source: "/mnt", Path: paths[i]}.Check() == nil // otherwise the commit refuses it
		encloses := func(m cluster.Mount) bool { return strings.HasPrefix(paths[i], m.Path+"/") }
		isHidden := c.State == cluster.Stopped && slices.ContainsFunc(c.Mounts, encloses) // its root has no mounts
		staysThere := func(m cluster.Mount) bool { return m.Path == paths[i] && !slices.Contains(set.MountDel, m.Path) }
		isTaken := slices.ContainsFunc(c.Mounts, staysThere) // the commit refuses it
		if path != paths[i] && isValid && !isHidden && !isTaken {
			added[i].Path = path
			notes = append(notes, fmt.Sprintf("%s leads to %q, so that is the mount point", paths[i], path))
		}
	}
	return notes
}

// checkRest refuses what would fail after the removal of mounts, and brings the new volumes, so that a mount point is
// bare only for a moment.
func (m *mountChange) checkRest(ctx context.Context) error {
	if len(m.set.MountDel) == 0 {
		return nil
	}
	if err := m.checkNoWritableIsReplaced(); err != nil {
		return err
	}
	rest := m.set
	rest.MountDel = nil
	var unmounted *state.State
	try := func(s *state.State) (err error) {
		if unmounted, err = s.AfterUnmount(m.old, m.set.MountDel); err == nil {
			_, _, err = unmounted.Apply(rest)
		}
		if errors.Is(err, cluster.ErrStandbyNoFit) { // another host may take the standby
			return nil
		}
		return err
	}
	if err := m.BringVolumes(ctx, try); err != nil {
		return err
	}
	if err := try(m.Store.State()); err != nil {
		return err
	}
	return CheckNextStart(ctx, m.Peers, unmounted, rest, m.old)
}

// checkNoWritableIsReplaced refuses a new mount that would hide what the processes write between the two tasks.
func (m *mountChange) checkNoWritableIsReplaced() error {
	for _, old := range m.old.Mounts {
		overlaps := func(added cluster.Mount) bool {
			return strings.HasPrefix(old.Path+"/", added.Path+"/") || strings.HasPrefix(added.Path, old.Path+"/")
		}
		isReplaced := slices.Contains(m.set.MountDel, old.Path) && slices.ContainsFunc(m.set.MountAdd, overlaps)
		if isReplaced && !old.ReadOnly {
			return api.Errorf(api.CodeRefused, "stop the container first; or stop the services that write there, and "+
				"run 'vzcluster set "+m.old.Key()+" --unbind "+old.Path+"' alone",
				"cannot replace the writable mount on %s while %s runs", old.Path, m.old.Ref())
		}
	}
	return nil
}

// unmount runs the task that removes mounts.
func (m *mountChange) unmount(ctx context.Context) error {
	paths := m.set.MountDel
	if len(paths) == 0 {
		return nil
	}
	m.set.MountDel = nil
	action := "unbind " + strings.Join(paths, ", ") + " from"
	return m.runAwake(ctx, action, func(c *cluster.Container) (string, error) {
		begin := NewTask(cluster.OpUnmount, cluster.Task{Paths: paths})
		_, err := m.BeginTask(ctx, c, begin)
		return begin.Operation.ID, err
	})
}

// commit changes the other settings, and adds mounts. If only the task fails, it returns the container too.
func (m *mountChange) commit(ctx context.Context) (now *cluster.Container, err error) {
	if len(m.set.MountAdd) == 0 || !m.Store.State().MayUse(state.LiveChangesLevel) {
		_, err = m.inTurn(ctx, func(*cluster.Container) (_ string, err error) {
			now, err = store.CommitAs[*cluster.Container](ctx, m.Store, m.set)
			return "", err
		})
		return now, err
	}
	err = m.runAwake(ctx, "add a mount to", func(*cluster.Container) (string, error) {
		op := cluster.Operation{ID: store.NewID(), Started: time.Now().UTC()}
		locked, err := store.CommitAs[*cluster.Container](ctx, m.Store, state.BeginMount{Set: m.set, Operation: op})
		if err == nil {
			now = new(*locked)
			now.Operation = ""
			m.set = state.SetContainer{ID: now.ID, MountAdd: m.set.MountAdd, Rollback: m.set.Rollback}
		}
		return op.ID, err
	})
	if err != nil && now != nil {
		now.Mounts = slices.Clip(now.Mounts[:len(now.Mounts)-len(m.set.MountAdd)])
	}
	return now, err
}

// mountStep commits a part of the change to the current record, and returns the ID of the task that it has begun.
type mountStep func(*cluster.Container) (id string, err error)

// inTurn calls step. A queued operation can take the container between two steps, and the second one then waits.
func (m *mountChange) inTurn(ctx context.Context, step mountStep) (string, error) {
	isFree := func(s *state.State) bool { return s.Obstacle(operation.Change(m.old.ID)) == nil }
	for {
		c := m.Store.State().Container(m.old.ID)
		if err := CheckSame(m.old, c); err != nil {
			return "", err
		}
		id, err := step(c)
		mustWait := m.hasBegun && errors.Is(err, cluster.ErrLocked)
		if !mustWait || wait.Sleep(ctx, 100*time.Millisecond) != nil || m.Store.WaitFor(ctx, isFree) != nil {
			m.hasBegun = true
			return id, err
		}
	}
}

// longPause is the freeze, in milliseconds, from which the user is told about it.
const longPause = 500

// runAwake begins a task and waits for it. It does so a second time if the container had just fallen asleep. The action
// completes "cannot ... web (101)".
func (m *mountChange) runAwake(ctx context.Context, action string, begin mountStep) error {
	ctx, cancel := context.WithTimeout(ctx, mountTimeout)
	defer cancel()
	for mayWake := true; ; mayWake = false {
		id, err := m.inTurn(ctx, begin)
		if err != nil {
			return err
		}
		op, err := m.Store.WaitOperation(ctx, id)
		switch {
		case err != nil:
			return api.Errorf(api.CodeTimeout, "the operation continues; see 'vzcluster operation show "+id+"'",
				"the mounts of %s have not changed yet", m.old.Ref())
		case op.Status == cluster.OpDone:
			if op.PauseMS >= longPause {
				m.notes = append(m.notes, op.PauseNote())
			}
			return nil
		case !mayWake || op.Failure != cluster.FailureSavedMemory:
			return api.Errorf(api.CodeRefused, "nothing was changed", "cannot %s %s: %s", action, m.old.Ref(), op.Error)
		}
		if _, err := wake(ctx, m.Controller, m.old, "a change of its settings"); err != nil {
			return err
		}
	}
}

// ApplyVolumeSize waits until the running containers of a volume have its committed size. It returns a note for each
// that keeps the former one.
func (cc *Controller) ApplyVolumeSize(ctx context.Context, v *cluster.Volume) (notes []string) {
	for _, c := range cc.Store.State().On(v.Host) {
		if c.State != cluster.Running || !c.MountsVolume(v, false) {
			continue
		}
		request := peer.SyncRequest{Epoch: c.Epoch, Volumes: spec.VolumesFingerprint(c)}
		if err := cc.syncHost(ctx, c, c, request); err != nil {
			notes = append(notes, fmt.Sprintf("%s needs a restart: %v", c.Name, err))
		}
	}
	return notes
}
