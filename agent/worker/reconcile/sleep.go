package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// whileAsleep decides for a container whose saved memory this host may wake. Package sleep reports its state.
func whileAsleep(c *cluster.Container, l observedState) action {
	// After a failed wake, a new epoch asks only for another attempt: at once, or when its project is resumed.
	wakeFailed := c.State == cluster.Failed || c.State == cluster.Starting && c.DiskFault != nil
	mustRunAgain := c.Desired == cluster.WantRunning || c.Held == cluster.WantRunning
	isRetried := wakeFailed && mustRunAgain && l.Sleep.Epoch != c.Epoch
	switch {
	case c.Desired == cluster.WantSuspended, isRetried:
		return action{Do: doKeepSuspended}
	case c.Desired == cluster.WantStopped || l.Sleep.Epoch != c.Epoch:
		return action{Do: doWakeToStop}
	case l.BootPending && c.OnBoot == cluster.BootNo:
		return stayOff(l)
	case l.Running || !l.Applied.Current(c) || l.Applied.Asleep == nil:
		return action{Do: doStandIn}
	case l.Applied.Network != l.Network || !slices.Equal(l.Applied.Asleep.WakeOn, c.WakeOn):
		return action{Do: doStandIn}
	}
	return action{Do: doNothing}
}

// SleepSteps puts containers to sleep and wakes them. Each transition is a step of the reconciler, but needs no leader:
// a container that sleeps remains this host's, and should still run.
type SleepSteps struct {
	rc       *Reconciler
	boot     *LeaderlessBoot
	restores chan struct{} // a semaphore; wakes do not wait behind boots
	tasks    sync.Map      // CTID -> the context.CancelFunc of a task that gives way to a wake
	failures sync.Map      // CTID -> the number of restores in a row that have failed for an unknown cause
}

// SleepSteps returns the SleepSteps of an open reconciler.
func (rc *Reconciler) SleepSteps() *SleepSteps { return rc.sleep }

// step calls do with the record and the observed state of a container of this host, while no other step runs. It
// returns worker.ErrBusy during a migration.
func (ss *SleepSteps) step(ctx context.Context, id int, do func(*cluster.Container, observedState) error) error {
	rc := ss.rc
	unlock, err := rc.Locks.Acquire(ctx, id, lock.Step, "falling asleep or waking")
	if err != nil {
		return err
	}
	defer unlock()
	s := rc.Store.State()
	c := s.Container(id)
	l, err := rc.observe(s, id)
	switch {
	case err != nil:
		return err
	case c == nil || c.Host != rc.Host || l.Unclaimed:
		return worker.ErrBusy
	case l.Migrating || rc.Locks.ShuttingDown():
		return worker.ErrBusy
	}
	if rc.running.Load() {
		defer rc.Enqueue(id)
	}
	return do(c, l)
}

// Sleep puts a running container to sleep, unless idle returns an error for it while it is frozen. It returns nil if
// the container sleeps already, and worker.ErrBusy if other work comes first.
func (ss *SleepSteps) Sleep(ctx context.Context, id int, idle func(runtime.Activity) error) error {
	rc := ss.rc
	return ss.step(ctx, id, func(c *cluster.Container, l observedState) error {
		if l.Sleep != nil {
			return nil
		}
		if !rc.Store.Replayed() || !maySleep(rc.Host, c, l) {
			return worker.ErrBusy
		}
		want, err := rc.Spec(c)
		if err != nil {
			return err
		}
		if err := rc.Guard.Check(c, ownership.Everything); err != nil {
			return err
		}
		// Only the memory limits are reserved in the disk quota, so the excess must stay small.
		want.MaxSavedMemory = min(want.MaxSavedMemory, 2*(c.Limits.RAM+c.Limits.Swap))
		a := l.Applied
		err = rc.Tasks.Interrupts.Run(ctx, id, "", func(ctx context.Context) error {
			return rc.Sleeper.Sleep(ctx, want, c.Epoch, idle)
		})
		if errors.Is(err, runtime.ErrBroken) {
			a.Epoch-- // triggers a restart, as after any fault
			return errors.Join(err, rc.Lifecycle.Kill(context.WithoutCancel(ctx), id), rc.Applied.Record(id, a))
		}
		if errors.Is(err, runtime.ErrTrialFailed) || errors.Is(err, stall.ErrNoProgress) {
			ss.reportRefusal(ctx, c, err)
			return err
		}
		record, _, unknown := rc.Sleeper.Sleeping(id)
		if record == nil {
			return errors.Join(err, unknown)
		}
		rc.Guard.MarkSaved(c)
		rc.Log.Debug("a container fell asleep", "container", id)
		a.Asleep = asleep(c, record)
		return errors.Join(err, rc.Applied.Record(id, a))
	})
}

// reportRefusal records why a container stays awake. The host tries again from time to time, and reports only a new
// reason. It does not insist, because there may be no leader.
func (ss *SleepSteps) reportRefusal(ctx context.Context, c *cluster.Container, failure error) {
	rc := ss.rc
	why := runtime.Explain(failure, rc.Host)
	if c.Detail == notAsleep+why {
		return
	}
	rc.Record(c.NewEvent(cluster.TypeTaskFailed, "was not put to sleep", why))
	blocker := why
	if errors.Is(failure, stall.ErrNoProgress) { // the next checkpoint may work
		blocker = ""
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := rc.commitReport(ctx, state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: c.Generation, State: cluster.Running,
		Detail: notAsleep + why, CheckpointFailure: blocker,
	})
	if err != nil {
		rc.Log.Warn("failed to report why a container stays awake", "container", c.ID, "error", err)
	}
}

// notAsleep begins the detail of a container whose sleep was refused.
const notAsleep = "not put to sleep: "

// maySleep reports whether a container runs as desired, and no other work comes before a sleep.
func maySleep(host string, c *cluster.Container, l observedState) bool {
	if !l.Running || c.Desired != cluster.WantRunning {
		return false
	}
	if l.RootLocked || c.Operation != "" {
		return false
	}
	return decide(host, c, l).Do == doNothing
}

func asleep(c *cluster.Container, record *runtime.Sleep) *applied.Asleep {
	return &applied.Asleep{
		Since: time.Now().UTC(), Timer: record.Timer, Memory: record.Memory, WakeOn: c.WakeOn,
	}
}

// standIn makes this host answer for a sleeping container. The caller must know that it is still this host's.
func (ss *SleepSteps) standIn(ctx context.Context, c *cluster.Container, l observedState) error {
	rc := ss.rc
	want, err := rc.Spec(c)
	if err != nil {
		return err
	}

	unfinished := l.Applied.Current(c) && l.Applied.Asleep == nil
	if l.Running || unfinished {
		// An agent died before it had released the resources of the saved processes.
		if err := rc.Sleeper.Release(ctx, c.ID); err != nil {
			return err
		}
	}
	if err := rc.Leases.Admit(ctx, c); err != nil {
		return err
	}

	a := l.Applied
	if !a.Current(c) {
		a = applied.State{Generation: c.Generation, Epoch: c.Epoch, DNS: unknownDNS}
	}
	a.Network = spec.Fingerprint(want.NICs)
	a.Asleep = asleep(c, l.Sleep)
	if l.Applied.Current(c) && l.Applied.Asleep != nil {
		a.Asleep.Since = l.Applied.Asleep.Since
	}
	if err := rc.Sleeper.StandIn(want, l.Sleep.Ports); err != nil {
		a.Network = "" // the next step tries again
		return errors.Join(err, rc.Applied.Record(c.ID, a))
	}
	return rc.Applied.Record(c.ID, a)
}

// Reattach serves the stand-in that an earlier agent has left for a container.
func (ss *SleepSteps) Reattach(ctx context.Context, id int) error {
	return ss.step(ctx, id, func(c *cluster.Container, l observedState) error {
		if l.Sleep == nil || !l.Applied.Current(c) {
			return nil // the reconciler decides
		}
		if err := ss.checkOwner(ctx, c, l); err != nil {
			return err
		}
		if !l.RootLocked { // that agent may have begun to wake it
			if err := ss.rc.Sleeper.Release(ctx, id); err != nil {
				return err
			}
		}
		return ss.standIn(ctx, c, l)
	})
}

// checkOwner returns worker.ErrBusy unless a container is certainly still this host's. Until the replica has replayed
// the log, that takes the evidence of a start without a leader.
func (ss *SleepSteps) checkOwner(ctx context.Context, c *cluster.Container, l observedState) error {
	if ss.rc.Store.Replayed() {
		return nil
	}
	e := evidence{known: ss.rc.Store.State()}
	err := ss.boot.gather(ctx, &e)
	if err == nil {
		err = ss.boot.checkSafe(e, c, l)
	}
	if err != nil {
		return fmt.Errorf("%w: waiting for a leader: %w", worker.ErrBusy, err)
	}
	return nil
}

// Wake resumes a sleeping container, or boots it if its memory cannot be restored. It returns nil if the container does
// not sleep, and worker.ErrBusy if other work comes first. The cause occurred at the time since.
func (ss *SleepSteps) Wake(ctx context.Context, id int, cause string, since time.Time) error {
	rc := ss.rc
	if cancel, ok := ss.tasks.Load(id); ok {
		cancel.(context.CancelFunc)()
	}
	return ss.step(ctx, id, func(c *cluster.Container, l observedState) error {
		if l.Sleep == nil {
			return nil
		}
		sameRun := l.Sleep.Epoch == c.Epoch && l.Applied.Current(c)
		if c.Desired != cluster.WantRunning || !sameRun || l.Applied.Fault != "" {
			return worker.ErrBusy
		}
		if rc.Store.State().Obstacle(operation.Wake(id)) != nil {
			return worker.ErrBusy
		}
		if err := ss.checkOwner(ctx, c, l); err != nil {
			return err
		}
		return ss.wake(ctx, c, l, cause, since)
	})
}

// runTask runs the task of a container. If the container sleeps, a wake interrupts the copy of its disks, which may
// take minutes.
func (ss *SleepSteps) runTask(ctx context.Context, c *cluster.Container, l observedState) error {
	if l.Sleep == nil || ss.rc.Store.State().Obstacle(operation.Wake(c.ID)) != nil {
		return ss.rc.Tasks.Run(ctx, c)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ss.tasks.Store(c.ID, cancel)
	defer ss.tasks.Delete(c.ID)
	err := ss.rc.Tasks.Run(ctx, c)
	if ctx.Err() != nil && err != nil {
		return fmt.Errorf("the container is woken before its disks are copied: %w", err)
	}
	return err
}

// wake also serves a container that must stop or restart, so that its programs can shut down.
func (ss *SleepSteps) wake(
	ctx context.Context, c *cluster.Container, l observedState, cause string, since time.Time,
) error {
	rc := ss.rc
	if err := rc.Leases.Admit(ctx, c); err != nil {
		return err
	}
	if err := rc.Locks.Revoke(ctx, c.ID, lock.Root|lock.Disks); err != nil {
		return err
	}
	if err := rc.Withdraw(ctx, c); err != nil {
		return fmt.Errorf("%w: %w", worker.ErrBusy, err)
	}
	done := applied.State{
		Generation: c.Generation, Epoch: l.Sleep.Epoch, Limits: c.Limits, Guarantee: c.Rules.Guarantee, DNS: unknownDNS,
		Backoff: applied.Backoff{Started: uptime()}, Hostname: savedHostname(c, l.Applied),
	}
	filesAreCurrent := l.Applied.Current(c) && l.Applied.DNSError == "" && l.Applied.HostsError == ""
	if filesAreCurrent {
		done.DNS = l.Applied.DNS
		done.Hosts = l.Applied.Hosts
	}
	toStop := c.Desired != cluster.WantRunning || l.Sleep.Epoch != c.Epoch
	if toStop {
		rc.Guard.Store.Reserve().FreeIfFull()
	}
	ss.restores <- struct{}{}
	turn := rc.Turns.Urgent()
	var err error
	done.Network, err = rc.startContainer(ctx, c, true, &done.Disks)
	turn()
	<-ss.restores
	known, _ := ss.failures.LoadAndDelete(c.ID)
	failures, _ := known.(int)
	var lost runtime.ResumeError
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return err
	case toStop:
		return skipShutdown(ctx, rc, c, err)
	case faultOfResume(c, err) != "":
		a := l.Applied
		a.Failed = runtime.Explain(err, rc.Host)
		a.Fault = faultOf(c, err)
		return errors.Join(err, rc.Applied.Record(c.ID, a))
	case mayPass(err), ss.lacksSpace(ctx):
		return sleepOn(ctx, err)
	case errors.As(err, &lost) && lost.Remedy == "" && failures+1 < unexplainedTries:
		ss.failures.Store(c.ID, failures+1)
		return sleepOn(ctx, err)
	case errors.As(err, &lost):
		return ss.bootInstead(ctx, c, l.Sleep, lost.Err)
	default:
		return err
	}
	rc.watchExit(c.ID)
	done.LimitsError = done.Disks.Problems
	if !toStop {
		done.Woke = &cluster.Wake{Cause: cause, MS: float64(time.Since(since).Milliseconds())}
	}

	err = ss.endStandIn(ctx, c.ID, c)
	return errors.Join(err, rc.Applied.Record(c.ID, done)) // the container runs, even if its stand-in is left
}

// suspendsInstead reports whether a container that has failed to wake for its shutdown keeps its memory, in which its
// programs may have data that they have not written yet.
func suspendsInstead(c *cluster.Container, cause error) bool {
	restarts := c.Desired != cluster.WantStopped // that is a request to give up the memory
	lost, _ := errors.AsType[runtime.ResumeError](cause)
	canNeverResume := lost.Remedy != ""
	blocksReplacement := c.Replaced && len(c.Mounts) > 0 // a suspended container remains the writer of its volumes
	return !restarts && !canNeverResume && !blocksReplacement
}

// skipShutdown suspends or stops a container that has failed to wake for its shutdown.
func skipShutdown(ctx context.Context, rc *Reconciler, c *cluster.Container, cause error) error {
	why := runtime.Explain(cause, rc.Host)
	canReport := rc.Store.State().Level() >= state.KeepsMemoryLevel
	if !canReport || !suspendsInstead(c, cause) {
		rc.Record(c.NewEvent(cluster.TypeWakeFailed, "could not wake, and was stopped without a shutdown", why))
		return rc.Suspender.DropMemory(ctx, c.ID)
	}

	now, err := rc.commitReport(ctx, state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: c.Generation, State: cluster.Stopping, CannotShutDown: true,
	})
	if now == nil || now.Desired != cluster.WantSuspended {
		return err
	}
	rc.Record(c.NewEvent(cluster.TypeWakeFailed, "could not wake for its shutdown", why))
	// The next step must not wake it again while the replica still shows the stop.
	return rc.Applied.Record(c.ID, applied.State{Generation: now.Generation, Epoch: now.Epoch})
}

// sleepOn ends a wake that has left the memory intact, so that it is repeated after a pause.
func sleepOn(ctx context.Context, cause error) error {
	_ = wait.Sleep(ctx, 500*time.Millisecond)
	return fmt.Errorf("%w: %w", worker.ErrBusy, cause)
}

// lacksSpace reports whether the data directory is full or cannot be written. CRIU then cannot log why it has failed.
func (ss *SleepSteps) lacksSpace(ctx context.Context) bool {
	trials := ss.rc.PoolTrials
	return trials != nil && trials.Probe(ctx, pool.Definition{Name: cluster.LocalStorage}) != nil
}

// listenTimeout is how long the held packets wait for the services of a container that had to boot.
const listenTimeout = 10 * time.Second

// bootInstead starts a container from its disk, because its memory could not be restored.
func (ss *SleepSteps) bootInstead(ctx context.Context, c *cluster.Container, was *runtime.Sleep, why error) error {
	rc := ss.rc
	rc.Log.Error("failed to wake a container; starting it from its disk", "container", c.ID, "error", why)
	if err := rc.Suspender.DropMemory(ctx, c.ID); err != nil {
		return err
	}
	fault := cluster.WakeLostMemory + runtime.Explain(why, rc.Host)
	if errors.Is(why, formatversion.ErrOlder) { // that happens only once, so it may go on sleeping
		fault = "restarted from disk: its memory was " + formatversion.ErrOlder.Error()
	}
	if err := ss.boot.launch(ctx, c, "", applied.Unreported{Pending: true, Fault: fault}); err != nil {
		return err
	}
	for end := time.Now().Add(listenTimeout); time.Now().Before(end) && wait.Sleep(ctx, 20*time.Millisecond) == nil; {
		if a, err := rc.Sleeper.Activity(c.ID, nil); err != nil || len(a.Ports.Listeners) >= len(was.Ports.Listeners) {
			break
		}
	}
	return ss.endStandIn(ctx, c.ID, c)
}

// endStandIn takes the record of the container, which is nil if there is none.
func (ss *SleepSteps) endStandIn(ctx context.Context, id int, c *cluster.Container) (err error) {
	want := runtime.Spec{ID: id}
	if c != nil && c.Host == ss.rc.Host {
		if want, err = ss.rc.Spec(c); err != nil {
			return err
		}
	}
	return ss.rc.Sleeper.EndStandIn(ctx, want)
}
