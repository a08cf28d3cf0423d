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
	"github.com/vzcluster/vzcluster/cluster"
)

// reportTimeout limits a report during shutdown, when the other hosts may be shutting down too.
const reportTimeout = 5 * time.Second

// shutdownTurn is how long the other containers wait for one that is being suspended or stopped.
const shutdownTurn = time.Minute

// Shutdown suspends or stops this host's containers in reverse boot order, and returns their number. Their desired
// state is unchanged, so they run again when the host is back. Afterwards this agent starts no more containers.
func (rc *Reconciler) Shutdown(ctx context.Context, how string) (n int, err error) {
	ctx = context.WithoutCancel(ctx) // the caller may disconnect
	rc.Locks.ShutDown()
	wait, cancel := context.WithTimeout(ctx, rc.Timing.Quorum)
	defer cancel()
	replayed := rc.Store.WaitReplayed(wait)
	if !replayed {
		err = api.Errorf(api.CodeNoQuorum, "try again when the cluster has a leader",
			"the agent of %s has not reached a leader since it started, and may have left containers running", rc.Host)
	}
	here := slices.Clone(rc.Store.State().On(rc.Host))
	for i, c := range here {
		if rc.Applied.Get(c.ID).Unreported.OnBoot {
			started := *c
			started.Desired = cluster.WantRunning
			here[i] = &started
		}
	}
	var all errgroup.Group
	for _, group := range shutdownOrder(here, rc.Host) {
		var g errgroup.Group
		g.SetLimit(maxStarts)
		for _, c := range group {
			g.Go(func() error {
				turn, endTurn := context.WithTimeout(ctx, shutdownTurn)
				all.Go(func() error {
					defer endTurn()
					return rc.suspendOrStop(ctx, c, how, replayed)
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

// shutdownOrder groups the containers that should run on a host by boot order, in reverse.
func shutdownOrder(cs []*cluster.Container, host string) (groups [][]*cluster.Container) {
	cs = slices.DeleteFunc(slices.Clone(cs), func(c *cluster.Container) bool {
		return c.Host != host || c.Desired != cluster.WantRunning || c.Operation != ""
	})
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

// suspendOrStop suspends or stops a container, as how requests, and stops it if suspending fails. Unless the replica is
// current, it skips a frozen container, which may belong to a migration.
func (rc *Reconciler) suspendOrStop(ctx context.Context, c *cluster.Container, how string, replayed bool) error {
	if err := rc.Locks.Quiesce(ctx, c.ID); err != nil {
		return err
	}
	st, err := rc.Inspector.Status(c.ID)
	if err != nil || !st.Running {
		return err
	}
	if st.Frozen && !replayed {
		return nil
	}

	state := cluster.Stopped
	if how == config.ShutdownSuspend {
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
	if state == cluster.Stopped && c.Remove { // without a reboot, the next agent would take the stop for its end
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
