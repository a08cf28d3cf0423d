package reconcile

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// rootLock is a revocable lock on the root file system of a container. The reconciler revokes it before it starts,
// stops or migrates the container.
type rootLock struct {
	passive  bool // see KeepDisks
	cancel   context.CancelFunc
	released chan struct{} // closed when the lock is released
}

// LockRoot locks the root of a local container until done is called. Revoking the lock cancels the returned context.
func (rc *Reconciler) LockRoot(ctx context.Context, c *cluster.Container) (on context.Context, done func(), err error) {
	return lockRoot(ctx, rc, c, false)
}

// KeepDisks is LockRoot for a holder that only reads the container's disk images. The lock outlasts a stop, a snapshot
// and the copy of a migration, and is revoked before the images are resized, replaced or deleted.
func KeepDisks(ctx context.Context, rc *Reconciler, c *cluster.Container) (on context.Context, done func(), err error) {
	return lockRoot(ctx, rc, c, true)
}

// keepsDisks reports whether a transition leaves the disk images where they are. task is the container's, or nil.
func keepsDisks(do verb, task *cluster.Operation) bool {
	if do == doTask {
		return task != nil && (task.Kind == cluster.OpSnapshot || task.Kind == cluster.OpDropSnapshot || task.Kind == cluster.OpBackup)
	}
	return do == doStop || do == doFail || do == doReportFault || do == doHandleExit || do == doHalt || do == doSuspend || do == doCleanUp || do == doDropMemory
}

// activeLocks reports whether one of some locks is not passive.
func activeLocks(locks map[*rootLock]bool) bool {
	for l := range locks {
		if !l.passive {
			return true
		}
	}
	return false
}

func lockRoot(ctx context.Context, rc *Reconciler, c *cluster.Container, passive bool) (on context.Context, done func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	l := &rootLock{passive, cancel, make(chan struct{})}
	for {
		rc.mu.Lock()
		var stepped chan struct{}
		if j := rc.jobs[c.ID]; j != nil {
			stepped = j.stepped
		}
		if stepped == nil {
			break
		}
		rc.mu.Unlock()
		select {
		case <-stepped:
		case <-ctx.Done():
			cancel()
			return nil, nil, ctx.Err()
		}
	}
	defer rc.mu.Unlock()
	if now := rc.Store.State().Container(c.ID); now == nil || now.Host != rc.Host || now.Operation != "" || !passive && rc.shuttingDown.Load() {
		cancel()
		return nil, nil, api.Errorf(api.CodeConflict, "try again in a moment", "%s is being migrated or is busy with another operation", c.Ref())
	}
	if rc.locks[c.ID] == nil {
		rc.locks[c.ID] = map[*rootLock]bool{}
	}
	rc.locks[c.ID][l] = true
	return ctx, func() {
		cancel()
		rc.mu.Lock()
		defer rc.mu.Unlock()
		if delete(rc.locks[c.ID], l); len(rc.locks[c.ID]) == 0 {
			delete(rc.locks, c.ID)
		}
		close(l.released)
	}, nil
}

// revokeLocks cancels the root locks of a container and waits for their release. With keepDisks it spares passive ones.
func (rc *Reconciler) revokeLocks(ctx context.Context, id int, keepDisks bool) error {
	rc.mu.Lock()
	var released []chan struct{}
	for l := range rc.locks[id] {
		if !keepDisks || !l.passive {
			l.cancel()
			released = append(released, l.released)
		}
	}
	rc.mu.Unlock()
	for _, o := range released {
		select {
		case <-o:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
