package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// reportTimeout limits a report during shutdown, when the other hosts may be shutting down too.
const reportTimeout = 5 * time.Second

// shutdownTurn is how long the other containers wait for one that is being suspended or stopped.
const shutdownTurn = time.Minute

// seizeLimit is how long a shutdown waits for work that it cannot end. The shutdown unit allows ten minutes in all.
const seizeLimit = 8 * time.Minute

// outcomeLimit replaces seizeLimit for a migration that can be neither committed nor aborted.
const outcomeLimit = time.Minute

// Shutdown suspends or stops this host's containers in reverse boot order, and returns their number. Their desired
// state is unchanged, so they run again when the host is back. It first ends the operations that could still be undone,
// and waits for the others. Afterwards this agent starts no more containers.
func (rc *Reconciler) Shutdown(ctx context.Context, how string) (n int, err error) {
	ctx = context.WithoutCancel(ctx) // the caller may disconnect
	rc.Locks.ShutDown()
	rc.Store.LimitWaitsForLeader() // the other hosts may be shutting down too, and a step waits with its lock held
	rc.Log.Info("shutting down the containers", "how", how)
	wait, cancel := context.WithTimeout(ctx, rc.Timing.Quorum)
	defer cancel()
	replayed := rc.Store.WaitReplayed(wait)
	if !replayed {
		err = api.Errorf(api.CodeNoQuorum, "try again when the cluster has a leader",
			"the agent of %s has not reached a leader since it started, and may have left containers running", rc.Host)
	}
	here := rc.toShutDown(replayed)
	var all errgroup.Group
	for _, group := range shutdownOrder(here) {
		var g errgroup.Group
		g.SetLimit(maxStarts)
		for _, c := range group {
			g.Go(func() error {
				turn, endTurn := context.WithTimeout(ctx, shutdownTurn)
				all.Go(func() error {
					defer endTurn()
					return rc.suspendOrStop(ctx, c.ID, how, replayed)
				})
				<-turn.Done()
				return nil
			})
		}
		_ = g.Wait() // all has the errors
		n += len(group)
	}
	return n, errors.Join(err, all.Wait())
}

// toShutDown returns the containers that have processes on this host, or may get some. Unless the replica is current,
// it omits those with an operation, whose outcome is unknown.
func (rc *Reconciler) toShutDown(replayed bool) (found []*cluster.Container) {
	s := rc.Store.State()
	for _, c := range s.Containers() {
		isHere := c.Host == rc.Host || rc.takesPart(s.ActiveMigration(c.ID)) || rc.Locks.Held(c.ID, lock.Migration)
		if !isHere || c.Operation != "" && !replayed {
			continue
		}
		if rc.shouldRun(c) {
			found = append(found, c)
		} else if st, err := rc.Inspector.Status(c.ID); err != nil || st.Running { // a suspend or a stop is under way
			found = append(found, c)
		}
	}
	return found
}

// takesPart reports whether this host is the source or the target of a migration, which may be nil. The source of a
// post-copy migration still has memory of the container after the commit.
func (rc *Reconciler) takesPart(migration *cluster.Operation) bool {
	return migration != nil && (migration.From == rc.Host || migration.To == rc.Host)
}

// shouldRun is also true for a container that this host has started at its boot, unknown to the cluster.
func (rc *Reconciler) shouldRun(c *cluster.Container) bool {
	return c.Desired == cluster.WantRunning || rc.Applied.Get(c.ID).Unreported.OnBoot
}

// shutdownOrder groups containers by boot order, in reverse.
func shutdownOrder(cs []*cluster.Container) (groups [][]*cluster.Container) {
	cs = slices.Clone(cs)
	slices.SortStableFunc(cs, func(a, b *cluster.Container) int { return cmp.Compare(a.BootOrder, b.BootOrder) })
	for i, c := range cs {
		if i == 0 || c.BootOrder != cs[i-1].BootOrder {
			groups = append(groups, nil)
		}
		last := len(groups) - 1
		groups[last] = append(groups[last], c)
	}
	return groups
}

// seize ends the operation of a container, and takes its lock in the mode Step. It waits for work that it cannot end.
func (rc *Reconciler) seize(ctx context.Context, id int) (unlock func(), _ error) {
	reason := rc.Host + " is shutting down"
	for began := time.Now(); ; time.Sleep(rc.Timing.Retry) {
		s := rc.Store.State()
		if task := s.ActiveTask(id); task != nil {
			rc.Tasks.Interrupts.Interrupt(id, task.ID, reason)
		}
		migration := s.ActiveMigration(id)
		limit := seizeLimit
		if rc.takesPart(migration) && migration.Status == cluster.OpRunning {
			limit = outcomeLimit
			commit, cancel := context.WithTimeout(ctx, reportTimeout)
			abort := state.AbortMigration{Operation: migration.ID, Reason: reason, At: time.Now().UTC()}
			_, _ = rc.Store.Commit(commit, abort) // a committed migration refuses it, and ends by itself
			cancel()
		}

		unlock, locked := rc.Locks.Try(id, lock.Step, "a shutdown")
		migrates := rc.takesPart(migration) || rc.Locks.Held(id, lock.Migration) // a later one waits for the lock
		if locked && !migrates {
			return unlock, nil
		}
		if locked {
			unlock()
		}
		if time.Since(began) > limit {
			return nil, api.Errorf(api.CodeConflict, "repeat the command when it has ended",
				"the work on container %d has not ended, so the container may still run here", id)
		}
	}
}

// suspendOrStop suspends or stops a container, as how or its own desired state requests, and stops it if suspending
// fails. Unless the replica is current, it skips a frozen container, which may belong to a migration.
func (rc *Reconciler) suspendOrStop(ctx context.Context, id int, how string, replayed bool) error {
	unlock, err := rc.seize(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	c := rc.Store.State().Container(id)
	if c == nil || c.Host != rc.Host {
		return nil
	}
	if err := rc.Locks.Revoke(ctx, id, lock.Root); err != nil {
		return err
	}
	st, err := rc.Inspector.Status(id)
	if err != nil || !st.Running {
		return err
	}
	if st.Frozen && !replayed {
		return nil
	}
	if memory, _ := rc.Suspender.Suspension(id); memory == runtime.Resuming { // a switch leaves that to the next step
		if _, err := rc.startContainer(ctx, c, true, &applied.Disks{}); err != nil {
			return fmt.Errorf("failed to finish the resume of %s: %w", c.Ref(), err)
		}
	} else if st.Frozen && c.Operation != "" { // its disks may be half replaced
		return api.Errorf(api.CodeConflict, "the next agent continues it",
			"%s stays frozen, because its operation %s is unfinished", c.Ref(), c.Operation)
	}

	state := cluster.Stopped
	shouldRun := rc.shouldRun(c)
	if c.Desired == cluster.WantSuspended || shouldRun && how == config.ShutdownSuspend {
		spec, err := rc.Spec(c)
		if err == nil {
			err = rc.Guard.Check(c, ownership.Everything)
		}
		if err == nil {
			// A session that remains makes the suspend fail, so only that result counts.
			if err := rc.Suspender.EndSessions(ctx, c.ID); err != nil {
				rc.Log.Warn("failed to end the sessions of a container", "container", c.ID, "error", err)
			}
			err = rc.Suspender.Suspend(ctx, spec)
		}
		if err == nil {
			state = cluster.Suspended
		} else {
			rc.Log.Warn("failed to suspend a container; stopping it instead", "container", c.ID, "error", err)
		}
	}
	if state == cluster.Stopped {
		if err := rc.Scripted.Stop(ctx, c, stopTimeout); err != nil {
			return fmt.Errorf("failed to stop container %d: %w", c.ID, err)
		}
	}
	// Without a reboot, the next agent would take the stop for the end of a container with --rm.
	if state == cluster.Stopped && shouldRun && c.Remove {
		if err := rc.Applied.Record(c.ID, applied.State{Generation: c.Generation, Epoch: c.Epoch - 1}); err != nil {
			return err
		}
	}
	if leader, _ := rc.Store.Leader(); leader == "" && !replayed {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	if _, err := rc.report(ctx, c, state, "its host went down"); err != nil {
		rc.Log.Warn("failed to report the state of a container", "container", c.ID, "state", state, "error", err)
	}
	return nil
}
