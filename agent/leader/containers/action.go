// Package containers changes existing containers on the leader: their desired state, settings, snapshots and
// clones. It commits the change and waits until the container's host has applied it.
//
// The one rule for callers: after a timeout the change is still committed, and the host applies it later.
package containers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Controller changes containers. Its methods take a CTID or a name as ct, and return the resulting record.
type Controller struct {
	Standbys *standbys.Assigner
	Store    *store.Store
	Peers    *peer.Client
	Log      *slog.Logger
	// Trash makes destroy move a container to the trash.
	Trash bool
	// Reassign gives a container on shared storage whose host is down to another host.
	Reassign func(ctx context.Context, c *cluster.Container, removed bool) (*cluster.Container, error)

	locks wait.Locks[int] // by CTID; a change that reads a container must not undo a concurrent one
}

// actions maps each action to the desired state that it sets.
func actions() map[string]cluster.Desired {
	return map[string]cluster.Desired{
		"start": cluster.WantRunning, "restart": cluster.WantRunning, "resume": cluster.WantRunning,
		"stop": cluster.WantStopped, "suspend": cluster.WantSuspended, "destroy": cluster.WantDestroyed,
		"sleep": cluster.WantRunning,
	}
}

// Act starts, stops, restarts, suspends, resumes or destroys a container, or puts it to sleep, and waits
// for the outcome.
func (cc *Controller) Act(
	request context.Context, ct, action string, req api.ActionRequest,
) (*cluster.Container, error) {
	if _, known := actions()[action]; !known {
		return nil, api.Errorf(api.CodeUsage, "use start, stop, restart, suspend, resume, sleep or destroy",
			"unknown container action %q", action)
	}
	found, err := cc.Store.Find(request, ct)
	if err != nil {
		return nil, err
	}
	c, err := cc.act(request, found, action, req)
	if err == nil || request.Err() != nil {
		return c, err
	}
	now := cc.Store.State().Container(found.ID) // its name may belong to another container by now
	if CheckSame(found, now) != nil {
		return c, err
	}
	// A host does not know that a stop is forced, so it suspends a sleeping container that cannot wake.
	isForcedStop := action == "stop" && req.Force
	keptMemory := isForcedStop && api.CodeOf(err) == api.CodeFailed && now.Desired == cluster.WantSuspended
	// The host may have been found to be down only during the request.
	if keptMemory || cc.mayReassign(request, now, action) {
		return cc.act(request, now, action, req)
	}
	return c, err
}

// mayReassign reports whether an action starts a container on another host, because its own is down.
func (cc *Controller) mayReassign(ctx context.Context, c *cluster.Container, action string) bool {
	starts := action == "start" || action == "resume"
	return starts && !c.InTrash() && cc.Store.State().CheckReassign(c, false) == nil && cc.Peers.Down(ctx, c.Host)
}

func (cc *Controller) act(
	request context.Context, c *cluster.Container, action string, req api.ActionRequest,
) (_ *cluster.Container, err error) {
	want := actions()[action]
	if req.Wait <= 0 {
		req.Wait = api.Duration(rpc.DefaultWait)
	}
	ctx, cancel := context.WithTimeout(request, time.Duration(req.Wait))
	defer cancel()

	req.Volumes = req.Volumes && len(c.OwnVolumes) > 0 // it needs a feature level
	if req.IfTrashed && !c.InTrash() {
		return nil, state.ErrLeftTrash(c)
	}
	trashable := cc.Trash && !c.Waiting() // a repeated request leaves it in the trash
	if action == "destroy" && !req.Now && trashable {
		return cc.trash(ctx, c, req)
	}
	if action == "sleep" {
		return sleep(ctx, cc, c)
	}
	if cc.mayReassign(ctx, c, action) {
		if c, err = cc.Reassign(ctx, c, false); err != nil {
			return nil, err
		}
	}
	if want == cluster.WantRunning && action != "restart" {
		if c, err = awaitSuspend(ctx, cc, c); err != nil {
			return nil, err
		}
	}
	if c.State == cluster.Sleeping && c.Desired == want && action != "restart" {
		return wake(ctx, cc, c, "'vzcluster "+action+"'")
	}
	if err := cc.checkAction(ctx, c, action, req); err != nil {
		return nil, err
	}

	return cc.setDesired(request, ctx, c, action, req)
}

// setDesired commits the desired state of an action, and waits for it until ctx ends.
func (cc *Controller) setDesired(
	request, ctx context.Context, c *cluster.Container, action string, req api.ActionRequest,
) (*cluster.Container, error) {
	want := actions()[action]
	startsFailed := want == cluster.WantRunning && c.State == cluster.Failed
	restart := action == "restart" || startsFailed
	set := state.SetDesired{ID: c.ID, Desired: want, Restart: restart, GraceMS: time.Duration(req.Grace).Milliseconds()}
	set.Volumes = req.Volumes
	set.IfTrashed = req.IfTrashed && cc.Store.State().Level() >= state.IfTrashedLevel
	keepsMemory := want == cluster.WantRunning || want == cluster.WantStopped && !req.Force
	if cc.Store.State().Level() >= state.LiveChangesLevel {
		set.UnlessSuspending = keepsMemory
		set.IfFailed = startsFailed && action != "restart"
	}
	endsLife := action == "stop" && c.Remove && !req.Keep && c.Desired != cluster.WantStopped
	if endsLife {
		set.TrashAt = time.Now().UTC()
	}
	holds := operation.Change(c.ID)
	if want == cluster.WantDestroyed {
		holds = operation.Removal(c.ID)
	}
	now, err := cc.Stopper().commit(request, ctx, holds, set, req.Force && stops(want))
	if err != nil {
		return nil, err
	}
	if want == cluster.WantSuspended && c.FailedWithMemory() {
		awaitEndOfFailure(ctx, cc, c.ID)
	}
	now, err = cc.waitUnlessStalled(ctx, now, want, restart, req.Force)
	if err == nil && want == cluster.WantSuspended {
		waitForPool(ctx, cc.Store, c.ID)
	}
	return now, err
}

// awaitEndOfFailure gives a host time to replace the report of a failed resume, which is no failure of the suspend that
// follows. The host repeats a failure that lasts without a change of the record.
func awaitEndOfFailure(ctx context.Context, cc *Controller, id int) {
	const patience = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	hasEnded := func(c *cluster.Container) (bool, error) { return c == nil || c.State != cluster.Failed, nil }
	_, _ = cc.Wait(ctx, id, hasEnded) // the next wait reports what remains
}

// awaitSuspend returns the record of a container when no suspend of it is in progress.
func awaitSuspend(ctx context.Context, cc *Controller, c *cluster.Container) (*cluster.Container, error) {
	now, err := cc.Wait(ctx, c.ID, func(now *cluster.Container) (bool, error) {
		return now == nil || !now.IsSuspending(), nil
	})
	if err != nil {
		return nil, api.Errorf(api.CodeConflict,
			"try again later, or discard its memory with 'vzcluster stop --force "+c.Key()+"'",
			"%s has not finished the suspend of %s", c.Host, c.Ref())
	}
	return now, CheckSame(c, now)
}

// poolWait is how long a command waits for the copy of saved memory to a shared storage pool, which then goes on.
const poolWait = 30 * time.Second

// waitForPool waits until the memory that a container on shared storage has saved would outlast its host.
func waitForPool(ctx context.Context, st *store.Store, id int) {
	ctx, cancel := context.WithTimeout(ctx, poolWait)
	defer cancel()
	_ = st.WaitFor(ctx, func(s *state.State) bool {
		c := s.Container(id)
		return c == nil || !s.OnSharedStorage(c) || len(s.LostInTakeover(c)) == 0
	})
}

// Stopper returns the Stopper for the same cluster.
func (cc *Controller) Stopper() Stopper { return Stopper{Store: cc.Store, Peers: cc.Peers} }

func stops(want cluster.Desired) bool {
	return want == cluster.WantStopped || want == cluster.WantDestroyed
}

// errNotResumed refuses a request that would cost a failed container its saved memory.
func errNotResumed(c *cluster.Container) error {
	return api.Errorf(api.CodeRefused, resumeOrDiscard(c), "%s has failed to resume, and still has its saved memory",
		c.Ref())
}

// resumeOrDiscard is the remedy for a container whose saved memory prevents a request.
func resumeOrDiscard(c *cluster.Container) string {
	return fmt.Sprintf("resume it with 'vzcluster start %s', or discard its memory with 'vzcluster stop --force %[1]s'",
		c.Key())
}

// checkAction rejects an action that cannot succeed or would discard a suspended container's memory without --force.
func (cc *Controller) checkAction(
	ctx context.Context, c *cluster.Container, action string, req api.ActionRequest,
) error {
	unforcedStop := action == "stop" && !req.Force
	discardsMemory := action == "restart" || unforcedStop
	resumes := action == "resume" || action == "start"
	switch {
	case c.IsSuspending() && discardsMemory: // a restart would resume it, and a stop would skip its shutdown
		return state.ErrSuspending(c)
	case c.State == cluster.Suspended && discardsMemory:
		return api.Errorf(api.CodeRefused, resumeOrDiscard(c), "%s is suspended", c.Ref())
	case c.FailedWithMemory() && discardsMemory:
		return errNotResumed(c)
	case c.State == cluster.Suspended && resumes:
		_, err := cc.checkRestore(ctx, c, "")
		return err
	case action != "suspend" || c.Desired != cluster.WantRunning || c.State != cluster.Running:
		return nil
	}
	return cc.CheckCheckpoint(ctx, c, "suspended", req.Force)
}

// CheckCheckpoint returns an error if the preflight check finds that c cannot be checkpointed. With force,
// processes that were started from outside are killed instead. how completes "cannot be ..." in errors.
func (cc *Controller) CheckCheckpoint(ctx context.Context, c *cluster.Container, how string, force bool) error {
	if cc.Peers.Down(ctx, c.Host) {
		return rpc.ErrNeedsHost(c.Host)
	}
	var v api.PreflightResult
	if err := cc.Peers.Call(ctx, c.Host, api.RoutePeerPreflight.With(c.ID), nil, &v); err != nil {
		return fmt.Errorf("failed to check whether %s can be %s: %w", c.Ref(), how, err)
	}
	for _, b := range v.Blockers {
		if !force || !b.Session {
			return api.Errorf(api.CodeRefused, b.Remedy, "%s cannot be %s: %s", c.Ref(), how, b.Who()+b.What)
		}
	}
	if len(v.Blockers) == 0 {
		return nil
	}
	return cc.Peers.Call(ctx, c.Host, api.RoutePeerKill.With(c.ID), nil, nil) // kills only those processes
}

// checkRestore refuses a resume or a snapshot switch whose memory would exceed the container's limit, and a resume
// whose open files have changed. It returns the notes for the user.
func (cc *Controller) checkRestore(ctx context.Context, c *cluster.Container, snapshot string) ([]string, error) {
	if cc.Peers.Down(ctx, c.Host) {
		return nil, nil // the owner checks again before it restores
	}
	var reply peer.RestorableReply
	err := cc.Peers.Call(ctx, c.Host, api.RoutePeerRestorable.With(c.ID),
		peer.RestorableRequest{Snapshot: snapshot, RAM: int64(c.Limits.RAM)}, &reply)
	if api.CodeOf(err) != api.CodeRefused { // the owner may have just restarted; it checks again
		return reply.Notes, nil
	}
	return nil, err
}

// stallPatience is how long a request waits at least, because the report of a stalled disk may be about to end.
const stallPatience = 5 * time.Second

// waitUnlessStalled is waitForDesired, but fails as soon as the host reports that the stop waits for a stalled disk.
func (cc *Controller) waitUnlessStalled(
	ctx context.Context, c *cluster.Container, want cluster.Desired, restart, force bool,
) (*cluster.Container, error) {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(stallPatience, func() {
		_ = cc.Store.WaitFor(waiting, func(s *state.State) bool {
			if now := s.Container(c.ID); now != nil && peer.WaitsForDisk(now) {
				cancel(api.Errorf(api.CodeTimeout, "repair that storage, or reboot "+now.Host+"; the request continues",
					"%s %s", now.Ref(), now.Detail))
			}
			return waiting.Err() != nil
		})
	})
	defer watch.Stop()
	last, err := cc.waitForDesired(waiting, c, want, restart, force)
	if err != nil && waiting.Err() != nil && ctx.Err() == nil {
		return nil, context.Cause(waiting)
	}
	return last, err
}

// waitForDesired waits until the container's host has brought it to the state want.
func (cc *Controller) waitForDesired(
	ctx context.Context, now *cluster.Container, want cluster.Desired, restart, force bool,
) (*cluster.Container, error) {
	if now.Waiting() { // no host yet, so there is nothing to wait for
		return now, nil
	}
	if cc.Peers.Down(ctx, now.Host) {
		return nil, errOwnerDown(now)
	}
	if force && stops(want) {
		if err := cc.kill(ctx, now); err != nil && !errors.Is(err, peer.ErrDial) {
			return nil, unlessLate(ctx, fmt.Errorf("failed to kill %s: %w", now.Ref(), err), now, "stopped")
		}
	}
	if restart {
		if err := cc.Peers.Call(ctx, now.Host, api.RoutePeerSync.With(now.ID), peer.SyncRequest{Epoch: now.Epoch},
			nil); errors.Is(err, peer.ErrDial) {
			return nil, errOwnerDown(now)
		} else if err != nil {
			return nil, unlessLate(ctx, err, now, "restarted")
		}
	}
	last, err := cc.Wait(ctx, now.ID, Reached(want))
	if err != nil {
		return nil, err
	}
	if last == nil {
		last = now
	}
	return last, nil
}

// kill makes the host of a container skip its grace period, and ends the work that would delay the stop.
func (cc *Controller) kill(ctx context.Context, c *cluster.Container) error {
	if err := cc.Peers.Call(ctx, c.Host, api.RoutePeerKill.With(c.ID), nil, nil); err != nil {
		return err
	}
	if c.State == cluster.Stopped {
		return nil
	}
	req := peer.InterruptRequest{Reason: forcedStop, Kill: true}
	err := cc.Peers.Call(ctx, c.Host, api.RoutePeerInterrupt.With(c.ID), req, nil)
	if errors.Is(err, stall.ErrNoProgress) {
		return err
	}
	return nil // the stop goes on without the interruption
}

// trash stops a container and moves it to the trash.
func (cc *Controller) trash(
	ctx context.Context, c *cluster.Container, req api.ActionRequest,
) (*cluster.Container, error) {
	trash := state.TrashContainer{ID: c.ID, At: time.Now().UTC(), Volumes: req.Volumes}
	trash.KeepsMemory = cc.Store.State().Level() >= state.KeepsMemoryLevel
	now, err := cc.Stopper().commit(ctx, ctx, operation.Change(c.ID), trash, req.Force)
	if err != nil {
		return nil, err
	}
	if now.Desired == cluster.WantSuspended {
		return now, nil
	}
	return cc.waitUnlessStalled(ctx, now, cluster.WantStopped, false, req.Force)
}
