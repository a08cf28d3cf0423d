package reconcile

import (
	"context"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/hooks"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// ScriptedLifecycle starts and stops containers together with their action scripts.
type ScriptedLifecycle struct {
	Lifecycle worker.Lifecycle
	Scripts   *hooks.Scripts
	Guard     *ownership.Guard
	Spec      worker.SpecFunc
	Log       *slog.Logger
}

// Start starts a container and runs its premount and mount scripts. It returns a ScriptError if one of them fails.
func (sl *ScriptedLifecycle) Start(ctx context.Context, c *cluster.Container, spec runtime.Spec) error {
	before := func(ctx context.Context, when, root string) error {
		if err := sl.Scripts.Run(ctx, c, when, root); err != nil {
			return ScriptError{err}
		}
		return nil
	}
	if err := before(ctx, cluster.ScriptPremount, ""); err != nil {
		return err
	}
	spec.Mounted = func(ctx context.Context, root string) error {
		if err := sl.Guard.Confirm(ctx, c); err != nil {
			return err
		}
		return before(ctx, cluster.ScriptMount, root)
	}
	return sl.Lifecycle.Start(ctx, spec)
}

// ScriptError is the error of a script that aborted a start.
type ScriptError struct{ error }

// Stop runs the stop script of a container, then stops it and tears it down.
func (sl *ScriptedLifecycle) Stop(ctx context.Context, c *cluster.Container, timeout time.Duration) error {
	sl.Scripts.Try(ctx, c, cluster.ScriptStop, "")
	return sl.tearDown(ctx, c, timeout)
}

// tearDown stops and unmounts a container, and runs its umount and postumount scripts.
func (sl *ScriptedLifecycle) tearDown(ctx context.Context, c *cluster.Container, timeout time.Duration) error {
	if all, err := sl.Scripts.List(c, cluster.ScriptUmount); err != nil || len(all) > 0 {
		if err := sl.Lifecycle.StopProcesses(ctx, c.ID, timeout); err != nil {
			return err
		}
		spec, err := sl.Spec(c)
		spec.Mounts = nil // existing mounts are in place; new ones apply at the next start
		root := ""
		if err == nil {
			err = sl.Guard.Check(c, ownership.Layer)
		}
		if err == nil {
			root, err = sl.Lifecycle.Root(ctx, spec)
		}
		if err == nil {
			sl.Scripts.Try(ctx, c, cluster.ScriptUmount, root)
		} else { // the stop must continue, and a script that took / for the root would do harm
			sl.Log.Warn("skipped an action script: the container's root is unavailable", "container", c.ID, "script",
				cluster.ScriptUmount, "error", err)
		}
	}
	if err := sl.Lifecycle.Stop(ctx, c.ID, timeout); err != nil {
		return err
	}
	sl.Scripts.Try(ctx, c, cluster.ScriptPostumount, "")
	return nil
}

// Unwrap returns the error of the script.
func (e ScriptError) Unwrap() error { return e.error }
