package reconcile

import (
	"context"
	"errors"
	"io/fs"
	"os/exec"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// faultOf classifies the error of a start. Without a standby, errors of the disk are left to the restart policy.
func faultOf(c *cluster.Container, err error) applied.Fault {
	lacksPool := errors.Is(err, pool.ErrUnavailable) && c.HA.Ready
	switch {
	case lacksPool, errors.As(err, new(*ownership.MissingError)):
		return applied.FaultMissing
	case errors.As(err, new(*ownership.OutdatedError)):
		return applied.FaultOutdated
	case c.HA.Ready && runtime.IsDiskFault(err) && !errors.As(err, new(ScriptError)):
		return applied.FaultErrors
	}
	return ""
}

// faultOfResume is faultOf for a container with saved memory. A full disk is no fault then, because a failover would
// cost the memory.
func faultOfResume(c *cluster.Container, err error) applied.Fault {
	if runtime.IsDiskFull(err) {
		return ""
	}
	return faultOf(c, err)
}

// unexplainedTries is how often a restore must fail for an unknown cause before its memory counts as unusable.
const unexplainedTries = 3

// isNotReady reports whether the host lacks something that may still come, such as the mount of a storage pool.
func isNotReady(err error) bool {
	return errors.As(err, new(runtime.NotReadyError)) || errors.Is(err, pool.ErrUnavailable)
}

// mayPass reports whether a restore has failed for a shortage or a fault of the host, and not for its memory.
func mayPass(err error) bool {
	if isNotReady(err) || errors.Is(err, runtime.ErrNoRestoreSpace) {
		return true
	}
	var file *fs.PathError
	lacksProgram := errors.Is(err, exec.ErrNotFound) || errors.As(err, &file) && file.Op == "fork/exec"
	text := strings.ToLower(err.Error()) // CRIU reports an errno only as text
	isShort := slices.ContainsFunc([]unix.Errno{unix.ENOSPC, unix.EDQUOT, unix.ENOMEM, unix.EMFILE, unix.ENFILE},
		func(errno unix.Errno) bool { return strings.Contains(text, errno.Error()) })
	return lacksProgram || isShort || runtime.IsDiskFault(err) || runtime.IsKilled(err)
}

// afterFault decides for a container that should run, if its disks have failed in its current epoch. It reports false
// for any other.
func afterFault(c *cluster.Container, l observedState) (action, bool) {
	switch a := l.Applied; {
	case !a.Current(c):
		return action{}, false
	case a.Fault == "":
		return action{Do: doFail}, c.DiskFailed()
	case a.Fault == applied.FaultMissing && l.Missing == "":
		return action{Do: doStart}, true
	case !c.DiskFailed():
		return action{Do: doReportFault}, true
	}
	return action{Do: doNothing}, true
}

// fail kills a container whose disk was reported as failed while it ran. It could write nothing in a shutdown.
func fail(ctx context.Context, rc *Reconciler, c *cluster.Container, a applied.State) error {
	c, err := rc.Store.Read(ctx, c.ID) // the replica may still show the fault of an earlier run
	if err != nil {
		return err
	}
	if !c.DiskFailed() {
		return errors.New("the replica shows a disk fault that has ended")
	}
	if err := rc.Scripted.tearDown(ctx, c, 0); err != nil {
		return err
	}
	a.Failed = c.DiskFault.Reason
	a.Fault = applied.FaultErrors
	a.Backoff = applied.Backoff{}
	return rc.Applied.Record(c.ID, a)
}

// reportFault commits the disk fault that has ended a start.
func reportFault(ctx context.Context, rc *Reconciler, c *cluster.Container, a applied.State) error {
	f := cluster.DiskFault{Reason: a.Failed, Epoch: a.Epoch}
	if a.Fault != applied.FaultOutdated && c.HA.Leased() {
		f.LagMS = rc.Takeover.Unsynced(c).Milliseconds()
	}
	_, err := rc.Store.Commit(ctx, state.ReportDiskFault{ID: c.ID, Host: rc.Host, Generation: c.Generation, Fault: f})
	if errors.Is(err, cluster.ErrStale) || errors.Is(err, cluster.ErrNotFound) {
		return nil
	}
	return err
}
