package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// Grace periods after which a stopping container is killed.
const (
	stopTimeout    = 30 * time.Second
	destroyTimeout = 10 * time.Second
)

// gracePeriod returns how long a stop waits for the shutdown of a container.
func gracePeriod(c *cluster.Container) time.Duration {
	switch {
	case c.Desired == cluster.WantDestroyed:
		return destroyTimeout
	case c.GraceMS > 0:
		return time.Duration(c.GraceMS) * time.Millisecond
	}
	return stopTimeout
}

// step performs one transition of a container. more reports whether another step is due immediately.
func (rc *Reconciler) step(ctx context.Context, id int) (more bool, err error) {
	if rc.Locks.ShuttingDown() {
		return false, nil
	}
	s := rc.Store.State()
	c := s.Container(id)
	mine := c != nil && c.Host == rc.Host
	if mine && takenOver(c, rc.Applied.Get(id).State) {
		// The migration that the failover aborted removes its copy, and then enqueues the container.
		if rc.Locks.Held(id, lock.Migration) {
			return false, nil
		}
		if err := rc.Takeover.prepare(ctx, c, rc.Locks.Held(id, lock.Root)); err != nil {
			_, unreported := rc.report(ctx, c, cluster.Failed, runtime.Explain(err, rc.Host))
			return false, errors.Join(err, unreported)
		}
	}
	if mine && s.ActiveMigration(id) == nil { // a migration must not wait for this write
		if err := rc.Guard.Refresh(s, c); err != nil { // on a full disk the container can still be stopped
			rc.Log.Warn("failed to update an ownership record", "container", id, "error", err)
		}
	}
	l, err := rc.observe(s, id)
	if err != nil {
		return false, err
	}
	if mine && l.BootUnknown && !l.Running { // the replica may be behind; findBooted enqueues it again
		return false, nil
	}
	if mine && l.Running {
		rc.watchExit(id)
	}
	a := decide(rc.Host, c, l)
	needsLeader := a.Do == doStart || a.Do == doReport || a.Do == doReportStart
	if leader, _ := rc.Store.Leader(); leader == "" && needsLeader && l.Applied.Restarting() {
		a = action{Do: doNothing, Wake: l.Uptime + 5*rc.Timing.Retry}
	}
	if a.Wake != 0 {
		rc.setAlarm(id, a.Wake)
	}
	if a.Do != doNothing {
		rc.Log.Debug("container", "id", id, "do", a.Do, "state", a.State)
	}

	handlesBoot := a.Do == doStart || a.Do == doStartOnBoot || a.Do == doHalt
	isLocked := mine && (c.Operation != "" || l.Migrating) // its --onboot applies after the operation
	if mine && l.BootPending && !handlesBoot && !isLocked {
		rc.Applied.BootHandled(id)
	}
	if !keepsRoot(a.Do) {
		modes := lock.Root
		if !keepsDisks(a.Do, s.ActiveTask(id)) {
			modes |= lock.Disks
		}
		if err := rc.Locks.Revoke(ctx, id, modes); err != nil {
			return false, err
		}
	}
	if a.State == cluster.Stopped {
		if err := rc.Stalls.checkReleased(c); err != nil {
			return false, err
		}
	}
	switch a.Do {
	case doAdopt:
		if err := rc.Applied.Record(id, adopted(c, l.Applied)); err != nil {
			return false, err
		}
		when := cluster.ScriptPostmigrate // it was migrated here while running
		if c.State != cluster.Running && c.State != cluster.Migrating {
			when = cluster.ScriptStart // an agent started it and then crashed
		}
		rc.Scripts.Try(ctx, c, when, "")
		return true, nil
	case doStart:
		return rc.start(ctx, c, l, a.Detail)
	case doStop:
		return true, rc.stop(ctx, c)
	case doHandleExit:
		return true, rc.handleExit(ctx, c)
	case doFail:
		return true, fail(ctx, rc, c, l.Applied)
	case doReportFault:
		return false, reportFault(ctx, rc, c, l.Applied)
	case doUpdate:
		return true, rc.updateLimits(c, l.Applied)
	case doResize:
		return true, rc.updateVolumes(c, l.Applied)
	case doReportPending:
		return false, reportPending(ctx, rc, c, l.Applied)
	case doConnect:
		return true, rc.updateNetwork(s, c, l.Applied)
	case doResolve:
		return true, rc.updateResolver(ctx, c, l.Applied)
	case doRename:
		return true, rc.updateHostname(ctx, c, l.Applied)
	case doUpdateHosts:
		return true, rc.updateHosts(ctx, c, l.Applied)
	case doReport:
		_, err := rc.report(ctx, c, a.State, a.Detail)
		return false, err
	case doStartOnBoot, doHalt:
		if a.Do == doStartOnBoot {
			return true, rc.startOnBoot(ctx, c)
		}
		return true, rc.halt(ctx, c, a)
	case doReportStart:
		return true, reportStart(ctx, rc, c, l)
	case doSuspend:
		return true, rc.suspend(ctx, c)
	case doCleanUp:
		return true, rc.Lifecycle.Kill(ctx, id)
	case doDropMemory:
		return true, rc.Suspender.DropMemory(ctx, id)
	case doTask:
		return true, rc.sleep.runTask(ctx, c, l)
	case doStandIn:
		return true, rc.sleep.standIn(ctx, c, l)
	case doEndStandIn:
		return true, rc.sleep.endStandIn(ctx, id, c)
	case doWakeToStop:
		return true, rc.sleep.wake(ctx, c, l, "", time.Now())
	case doKeepSuspended:
		if err := rc.Sleeper.KeepSuspended(id); err != nil {
			return true, err
		}
		if c.Desired == cluster.WantRunning { // the resume records the epoch, for which the request waits
			return true, nil
		}
		return true, rc.Applied.Record(id, applied.State{Generation: c.Generation, Epoch: c.Epoch})
	case doDestroy:
		return false, rc.destroy(ctx, c)
	case doRelease:
		if err := rc.Guard.Dispose(ctx, id); errors.Is(err, ownership.ErrAwaitsProof) {
			rc.setAlarm(id, uptime()+ownership.ProofRetry)
			return false, rc.Lifecycle.Stop(ctx, id, 0) // its addresses belong to the owner's copy
		} else if err != nil || !mine {
			return false, err
		}
		unclaimed, err := rc.Guard.Unclaimed(s, id) // if it still is, the replica is behind and will change
		return !unclaimed, err
	}
	return false, nil
}

// keepsRoot reports whether a transition lets others go on using the container's root.
func keepsRoot(do verb) bool {
	switch do {
	case doNothing, doReport, doReportStart, doAdopt, doUpdate, doConnect, doResolve, doRename, doUpdateHosts,
		doResize, doReportPending, doStandIn, doEndStandIn:
		return true
	}
	return false
}

// keepsDisks reports whether a transition leaves the disk images where they are. task is the container's, or nil.
func keepsDisks(do verb, task *cluster.Operation) bool {
	switch do {
	case doStop, doFail, doReportFault, doHandleExit, doHalt, doSuspend, doCleanUp, doDropMemory:
		return true
	case doTask:
		return task != nil && !operation.Conflicts(operation.HoldsOf(task), operation.Sync(task.Container))
	}
	return false
}

// observe returns the observed state of a container, including its status from the kernel.
func (rc *Reconciler) observe(s *state.State, id int) (observedState, error) {
	status, err := rc.Inspector.Status(id)
	if err != nil {
		return observedState{}, fmt.Errorf("failed to get the status of container %d: %w", id, err)
	}
	memory, err := rc.Suspender.Suspension(id)
	if err != nil {
		return observedState{}, err
	}
	sleep, standIn, err := rc.Sleeper.Sleeping(id)
	if err != nil {
		return observedState{}, err
	}
	l, err := rc.observeCached(s, id)
	l.Sleep = sleep
	l.StandIn = standIn
	l.Running = status.Running
	l.Leftover = status.Left && !l.RootLocked
	l.Memory = memory
	c := s.Container(id)
	mine := c != nil && c.Host == rc.Host
	if err != nil || !mine || l.Migrating {
		return l, err
	}
	if err := rc.Guard.Check(c, ownership.Everything); err != nil {
		l.Missing = err.Error()
	}
	l.Unclaimed, err = rc.Guard.Unclaimed(s, id)
	return l, err
}

// observeCached returns the part of the observed state that needs no query of the kernel.
func (rc *Reconciler) observeCached(s *state.State, id int) (observedState, error) {
	network := ""
	if c := s.Container(id); c != nil && c.Host == rc.Host {
		var err error
		if network, err = spec.NetworkFingerprint(s, c); err != nil {
			return observedState{}, err
		}
	}
	migrating := rc.Locks.Held(id, lock.Migration)
	if op := s.ActiveMigration(id); op != nil {
		migrating = migrating || op.From == rc.Host || op.To == rc.Host
	}
	e := rc.Applied.Get(id)
	return observedState{
		Uptime: uptime(), Network: network, Task: s.ActiveTask(id) != nil, Watched: rc.exits.watched(id),
		Applied: e.State, Present: e.Present,
		BootPending: e.BootPending, BootUnknown: e.BootUnknown, RootLocked: rc.Locks.Held(id, lock.Root),
		Migrating: migrating,
	}, nil
}

// upToDate reports whether a container runs as desired. It relies on watchExit instead of querying the kernel, which
// would take 0.1 s per thousand containers.
func (rc *Reconciler) upToDate(s *state.State, id int) bool {
	l, err := rc.observeCached(s, id)
	if err != nil || !l.Watched || l.BootPending {
		return false
	}
	l.Running = true
	return decide(rc.Host, s.Container(id), l).Do == doNothing
}

// report commits the state of a container and returns its record as of that commit. It returns nil and no error if this
// host is no longer the owner; the replica will show that.
func (rc *Reconciler) report(
	ctx context.Context, c *cluster.Container, s cluster.ContainerState, detail string,
) (*cluster.Container, error) {
	return rc.commitReport(ctx,
		state.ReportContainer{ID: c.ID, Host: rc.Host, Generation: c.Generation, State: s, Detail: detail})
}

func (rc *Reconciler) commitReport(ctx context.Context, report state.ReportContainer) (*cluster.Container, error) {
	if report.State == cluster.Suspended {
		// Without it, the memory limit counts.
		saved, _ := checkpoint.LoadFootprint(rc.Checkpointer.MemoryDir(report.ID), 0)
		report.SavedMemory = saved.Restored(true)
		n, _ := checkpoint.DroppedDatagrams.Read(rc.Checkpointer.MemoryDir(report.ID)) // only for a notice
		if n > 0 && report.Detail == "" {
			report.Detail = fmt.Sprintf("dropped %d of the datagrams that it had received but not read", n)
		}
	}
	mayHaveMemory := []cluster.ContainerState{cluster.Suspended, cluster.Starting, cluster.Failed}
	if slices.Contains(mayHaveMemory, report.State) {
		class, _ := checkpoint.CPUClass.Read(rc.Checkpointer.MemoryDir(report.ID)) // the scheduler can do without it
		report.SavedCPUClass = class.Name()
	}
	if rc.Applied.Get(report.ID).Restarting() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, rc.Timing.Quorum)
		defer cancel()
	}
	result, err := rc.Store.Commit(ctx, report)
	if errors.Is(err, cluster.ErrStale) || errors.Is(err, cluster.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	now, _ := result.(*cluster.Container)
	return now, nil
}

// start starts a container. A non-empty fault says why it must be restarted, and counts as a restart. The initial
// report is a compare-and-set, which stops a former owner whose replica is behind.
func (rc *Reconciler) start(
	ctx context.Context, c *cluster.Container, l observedState, fault string,
) (more bool, err error) {
	detail := fault
	if fault == "" && c.State == cluster.Starting && takenOver(c, l.Applied) {
		detail = c.Detail // it names the former owner
	}
	now, err := rc.commitReport(ctx, state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: c.Generation, State: cluster.Starting, Detail: detail,
		Restarted: fault != "",
	})
	if err != nil {
		return false, err
	}
	if now == nil || decide(rc.Host, now, l).Do != doStart {
		return rc.Store.State().Container(c.ID) != c, nil // otherwise the change has not reached the replica yet
	}
	if err := rc.Withdraw(ctx, now); err != nil {
		return false, err
	}
	rc.waitForBootOrder(ctx, c)
	now = rc.Store.WaitDHCP(ctx, now) // services that bind to an address expect it at boot
	if err := rc.Leases.Admit(ctx, now); err != nil {
		return false, err
	}
	select {
	case rc.starts <- struct{}{}:
	case <-ctx.Done():
		return false, nil
	}
	turn := startTurn(ctx, rc.Turns, takenOver(c, l.Applied))
	free := sync.OnceFunc(func() { turn(); <-rc.starts })
	defer free()
	rc.kills.take(c.ID) // discard one that is left from an earlier run
	done := applied.State{
		Generation: now.Generation, Epoch: now.Epoch, Limits: now.Limits, Guarantee: now.Rules.Guarantee,
		DNS: spec.ResolverFingerprint(now), Hostname: now.Hostname, Volumes: spec.VolumesFingerprint(now),
	}
	if l.Memory != "" { // a resumed container keeps its files
		done.DNS = unknownDNS
		done.Volumes = ""
		done.Hostname = savedHostname(now, l.Applied)
	}
	started := time.Now()
	resuming := l.Memory == runtime.Suspended || l.Running
	if !l.Running {
		var admitted func()
		admitted, err = rc.Admit(now)
		defer admitted()
	}
	if err == nil {
		done.Network, err = rc.startContainer(ctx, now, resuming, &done.Disks)
	}
	if runtime.IsKilled(err) && l.Memory == "" && ctx.Err() == nil { // by the OOM killer; memory may be free by now
		rc.Log.Warn("a process was killed while starting a container; retrying once", "container", c.ID, "error", err)
		done.Network, err = rc.startContainer(ctx, now, false, &done.Disks)
	}
	if err != nil {
		if ctx.Err() != nil {
			return false, nil
		}
		if store.LacksLeader(err) { // the step is repeated
			return false, err
		}
		rc.Log.Error("failed to start a container", "container", c.ID, "error", err)
		done.Failed = runtime.Explain(err, rc.Host)
		done.Fault = faultOf(now, err)
		if resuming {
			done.Fault = faultOfResume(now, err)
		}
	}
	if l.Memory == "" {
		done.Hosts = done.Network
	}
	if l.Running { // it has not booted
		done.Disks = applied.Disks{}
	}
	done.Backoff = backoffAfterStart(l.Applied, done, uptime(), rc.Timing.Restart)
	resumeFailed := resuming && done.Failed != ""
	isRetried := resumeFailed || l.BootPending && isNotReady(err)
	if isRetried && done.Fault == "" && done.Backoff.Due == 0 {
		done.Backoff = done.Backoff.Ended(uptime(), rc.Timing.Restart, false)
	}
	free()
	if err := rc.Applied.Record(c.ID, done); err != nil {
		return false, err
	}
	if done.Backoff.Due != 0 {
		return true, nil
	}
	if done.Fault != "" {
		return false, reportFault(ctx, rc, now, done)
	}
	if done.Failed != "" {
		_, err = rc.report(ctx, now, cluster.Failed, done.Failed)
		return false, err
	}
	rc.watchExit(c.ID)
	if !resuming { // the script runs inside and may be slow, so the start slot is already released
		rc.Scripts.Try(ctx, now, cluster.ScriptStart, "")
	}
	rc.Log.Info("started a container", "container", c.ID, "took", time.Since(started).Round(time.Millisecond))
	running := state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: now.Generation, State: cluster.Running, Detail: now.Detail,
	}
	_, err = rc.commitReport(ctx, done.Disks.Completed(running))
	return false, err
}

// startContainer fetches the template if needed and starts or resumes c. It returns the fingerprint of the NICs.
func (rc *Reconciler) startContainer(
	ctx context.Context, c *cluster.Container, suspended bool, disks *applied.Disks,
) (network string, err error) {
	if err := rc.Guard.Prepare(ctx, c, ownership.Everything); err != nil {
		return "", err
	}
	if err := rc.Templates.Ensure(ctx, c.Digest); err != nil {
		return "", err
	}
	want, err := rc.Spec(c)
	if err != nil {
		return "", err
	}
	if err := rc.RootFS.UnmountOnHost(c.ID, ""); err != nil { // a user may have mounted it
		return "", err
	}
	want.NotResized = func(e runtime.DiskError) { disks.Add(c, e) }
	if suspended {
		return spec.Fingerprint(want.NICs), rc.Lifecycle.Start(ctx, want)
	}
	*disks = applied.Disks{LayerSpace: c.Limits.DiskSpace()}
	return spec.Fingerprint(want.NICs), rc.Scripted.Start(ctx, c, want)
}

func (rc *Reconciler) stop(ctx context.Context, c *cluster.Container) error {
	if now, err := rc.report(ctx, c, cluster.Stopping, stuckDetail(c)); err != nil {
		return err
	} else if now == nil { // a copy that failed over must not run its shutdown
		return fmt.Errorf("cannot stop %s: this host no longer owns it", c.Ref())
	}
	graceCtx, done, forced := rc.kills.beginStop(ctx, c.ID)
	defer done()
	if !forced {
		err := rc.Scripted.Stop(graceCtx, c, gracePeriod(c))
		if err == nil || graceCtx.Err() == nil || ctx.Err() != nil {
			return err
		}
	}
	return rc.Scripted.tearDown(ctx, c, 0)
}

func (rc *Reconciler) destroy(ctx context.Context, c *cluster.Container) error {
	if err := rc.Guard.Engine.Destroy(ctx, c.ID); err != nil {
		return err
	}
	if err := rc.Applied.Remove(c.ID); err != nil {
		return err
	}
	rc.Templates.Use(c.Digest) // it was in use until now
	_, err := rc.Store.Commit(ctx, state.RemoveContainer{ID: c.ID, Host: rc.Host, Generation: c.Generation})
	if errors.Is(err, cluster.ErrNotFound) || errors.Is(err, cluster.ErrStale) {
		return nil
	}
	return err
}

// halt reports that a container must no longer run, because it shut itself down or its host booted.
func (rc *Reconciler) halt(ctx context.Context, c *cluster.Container, a action) error {
	report := state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: c.Generation, State: a.State, Detail: a.Detail, Halted: true,
	}
	if a.Ended {
		report.Ended = time.Now().UTC()
	}
	_, err := rc.commitReport(ctx, report)
	if err == nil {
		err = rc.Applied.Record(c.ID, applied.State{Generation: c.Generation, Epoch: c.Epoch + 1})
	}
	return err
}

// startOnBoot reports that a container must start because its host booted.
func (rc *Reconciler) startOnBoot(ctx context.Context, c *cluster.Container) error {
	now := c.State
	if now == cluster.Running { // outdated, since the host has just booted
		now = cluster.Stopped
	}
	_, err := rc.commitReport(ctx,
		state.ReportContainer{ID: c.ID, Host: rc.Host, Generation: c.Generation, State: now, Booted: true})
	return err
}

// handleExit tears down a container whose init exited, and records why. A container that rebooted is started again,
// after a delay if it keeps rebooting. For any other, the restart policy decides.
func (rc *Reconciler) handleExit(ctx context.Context, c *cluster.Container) error {
	end := rc.exits.take(ctx, c.ID)
	if c.Lost != "" && c.State == cluster.Starting { // a migration has stopped it, and could not boot it again
		return rc.Applied.Record(c.ID, applied.State{Generation: c.Generation, Epoch: c.Epoch - 1})
	}
	if end == "" || end == runtime.Finished {
		logged, err := rc.Inspector.ExitReasonFromLog(c.ID)
		if err != nil { // the container controls the log, so it may be invalid
			rc.Log.Warn("failed to read the exit reason from a container's log", "container", c.ID, "error", err)
		}
		end = cmp.Or(logged, end)
	}
	oomKilled := rc.Limits.KilledByOOM(c)
	if err := rc.Scripted.tearDown(ctx, c, 0); err != nil {
		return err
	}
	a := rc.Applied.Get(c.ID).State
	if end == runtime.Rebooted {
		rc.Log.Info("a container rebooted", "container", c.ID)
		a.Failed = "it was rebooted from inside"
		a.Backoff = a.Backoff.Rebooted(uptime(), rc.Timing.Restart)
		return rc.Applied.Record(c.ID, a)
	}
	a.Failed = describeExit(c.Name, end, len(rc.Store.State().ApplicationOf(c).Args()) > 0, oomKilled)
	a.Exited = true
	rc.Log.Info("a container exited", "container", c.ID, "why", a.Failed)
	a.Backoff = a.Backoff.Ended(uptime(), rc.Timing.Restart, end == runtime.Halted || end == runtime.Finished)
	return rc.Applied.Record(c.ID, a)
}

// describeExit tells the user why the named container exited.
func describeExit(name string, end runtime.ExitReason, isApplication, oomKilled bool) string {
	const killed = 128 + 9
	status, known := end.Status()
	what := "its init process exited"
	if isApplication {
		what = "its command exited"
	}
	if known {
		what += fmt.Sprintf(" with status %d", status)
	}
	noMemory := "it was killed because it had no memory left; raise the limit with 'vzcluster set " + name +
		" --ram SIZE'; files in tmpfs mounts such as /dev/shm and /tmp count too"
	switch {
	case end == runtime.Halted:
		return "it was shut down from inside"
	case end == runtime.Finished && isApplication:
		return cluster.ExitedCleanly
	case end == runtime.Finished:
		return what
	case oomKilled && !known:
		return noMemory
	case oomKilled && status == killed:
		return what + ": " + noMemory
	}
	return what + "; see 'vzcluster logs'"
}
