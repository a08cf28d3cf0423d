package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// LeaderlessBoot starts the containers of a host that has booted and finds no leader. It starts only those that the
// evidence allows, and leaves all others to the reconciler.
type LeaderlessBoot struct {
	rc      *Reconciler
	begun   context.Context // done once it has begun to start containers
	begin   context.CancelFunc
	waiting sync.Map // CTID -> why it was not started
}

// LeaderlessBoot returns the LeaderlessBoot of an open reconciler.
func (rc *Reconciler) LeaderlessBoot() *LeaderlessBoot { return rc.boot }

// Run tries to start containers whenever there has been no leader for Timing.Quorum. It returns once the reconciler
// has taken over the boot.
func (lb *LeaderlessBoot) Run(ctx context.Context) error {
	rc := lb.rc
	last := ""
	for since := time.Now(); lb.rc.Applied.BootUnknown(); {
		if wait.Sleep(ctx, rc.Timing.Retry) != nil {
			return nil
		}
		if !lb.leaderless() {
			since = time.Now()
		} else if time.Since(since) >= rc.Timing.Quorum {
			if err := lb.startAll(ctx); err != nil && err.Error() != last && ctx.Err() == nil {
				rc.Log.Warn("failed to start containers without a leader", "error", err)
				last = err.Error()
			}
			since = time.Now()
		}
	}
	return nil
}

// WaitNeeded blocks until the replica has replayed its log or containers start without a leader. Either way the
// containers need the host's routes. It reports false if ctx is done first.
func (lb *LeaderlessBoot) WaitNeeded(ctx context.Context) bool {
	wait, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(lb.begun, cancel)()
	lb.rc.Store.WaitReplayed(wait)
	return ctx.Err() == nil
}

// Observe returns the state and detail to show for a container of this host. Until the host has reported after a boot,
// the record describes the time before the boot.
func (lb *LeaderlessBoot) Observe(c *cluster.Container) (cluster.ContainerState, string) {
	if !lb.rc.Applied.BootUnknown() {
		return c.State, c.Detail
	}
	a := lb.rc.Applied.Get(c.ID).State
	status, err := lb.rc.Inspector.Status(c.ID)
	state := c.State
	detail := c.Detail
	switch {
	case err != nil:
		return cluster.Unknown, err.Error()
	case status.Running && a.Unreported.Pending:
		return cluster.Running, "started without a leader"
	case a.Asleep != nil:
		return cluster.Sleeping, ""
	case status.Running && state == cluster.Sleeping:
		return cluster.Running, ""
	case status.Running:
		return state, detail
	case a.Failed != "":
		return cluster.Failed, a.Failed
	case state == cluster.Running || state == cluster.Starting || a.Unreported.Pending:
		state = cluster.Stopped
		detail = "waiting for a leader"
	}
	if why, ok := lb.waiting.Load(c.ID); ok {
		detail = fmt.Sprint("waiting for a leader: ", why)
	}
	return state, detail
}

func (lb *LeaderlessBoot) leaderless() bool {
	leader, _ := lb.rc.Store.Leader()
	return leader == ""
}

// startAll starts the containers that may start, in boot order. One that may not does not hold up those after it.
func (lb *LeaderlessBoot) startAll(ctx context.Context) error {
	rc := lb.rc
	e := evidence{known: rc.Store.State()}
	var due []*cluster.Container
	for _, c := range e.known.On(rc.Host) {
		wanted := c.Desired == cluster.WantRunning || c.OnBoot == cluster.BootYes
		if wanted && !rc.Applied.Get(c.ID).Unreported.Pending {
			due = append(due, c)
		}
	}
	if len(due) == 0 {
		return nil
	}
	if err := lb.gather(ctx, &e); err != nil {
		for _, c := range due {
			lb.waiting.Store(c.ID, err.Error())
		}
		return err
	}
	lb.begin()
	slices.SortStableFunc(due, func(a, b *cluster.Container) int { return cmp.Compare(b.BootOrder, a.BootOrder) })
	var g errgroup.Group
	g.SetLimit(maxStarts)
	for i, c := range due {
		if i > 0 && c.BootOrder != due[i-1].BootOrder {
			_ = g.Wait() // always nil
		}
		g.Go(func() error {
			rc.asStep(c.ID, func() { lb.note(c, lb.start(ctx, e, c)) })
			return nil
		})
	}
	return g.Wait()
}

// gather completes the evidence that holds the last known state.
func (lb *LeaderlessBoot) gather(ctx context.Context, e *evidence) error {
	later, err := lb.rc.Store.Later(ctx, e.known)
	if err != nil {
		return err
	}
	for _, cs := range later {
		e.later = append(e.later, byID(cs))
	}
	e.migrations, err = lb.rc.Migrations()
	return err
}

// note records why a container was not started, and logs each reason once.
func (lb *LeaderlessBoot) note(c *cluster.Container, err error) {
	if err == nil {
		lb.waiting.Delete(c.ID)
	} else if was, _ := lb.waiting.Swap(c.ID, err.Error()); was != err.Error() {
		lb.rc.Log.Warn("left a container stopped until there is a leader", "container", c.ID, "why", err)
	}
}

// start starts a container if the reconciler would, and the evidence allows it. The error says why it did not.
func (lb *LeaderlessBoot) start(ctx context.Context, e evidence, c *cluster.Container) error {
	rc := lb.rc
	if rc.Locks.ShuttingDown() {
		return nil
	}
	reconcilerDecides := !rc.Applied.BootUnknown() || !lb.leaderless()
	evidenceOutdated := rc.Store.State() != e.known
	if reconcilerDecides || evidenceOutdated {
		return nil
	}
	l, err := rc.observe(e.known, c.ID)
	if err != nil || l.Running || l.Applied.Generation != 0 {
		return err
	}
	// Decide as if no operation were in progress, so that such a container gets its objection.
	unlocked := *c
	unlocked.Operation = ""
	a := decide(rc.Host, &unlocked, observedState{BootPending: true, Memory: l.Memory, Sleep: l.Sleep})
	if a.Do == doStandIn {
		if err := lb.checkSafe(e, c, l); err != nil {
			return err
		}
		return rc.sleep.standIn(ctx, c, l)
	}
	if a.Do != doStart && a.Do != doStartOnBoot {
		return nil
	}
	return lb.launchIfSafe(ctx, e, c, l,
		applied.Unreported{Pending: true, OnBoot: a.Do == doStartOnBoot, Fault: a.Detail})
}

// launchIfSafe calls launch if the evidence allows it. The error says why it did not.
func (lb *LeaderlessBoot) launchIfSafe(
	ctx context.Context, e evidence, c *cluster.Container, l observedState, how applied.Unreported,
) error {
	if err := lb.checkSafe(e, c, l); err != nil {
		return err
	}
	if err := lb.rc.Locks.Revoke(ctx, c.ID, lock.Root|lock.Disks); err != nil {
		return err
	}
	return lb.launch(ctx, c, l.Memory, how)
}

// checkSafe returns why a container must not start without a leader.
func (lb *LeaderlessBoot) checkSafe(e evidence, c *cluster.Container, l observedState) error {
	rc := lb.rc
	stored, err := rc.Guard.Store.Record(c.ID)
	switch why := e.objection(c, stored); {
	case err != nil:
		return err
	case l.Missing != "":
		return errors.New(l.Missing)
	case why != "":
		return errors.New(why)
	case !rc.Templates.Use(c.Digest):
		return errors.New("its template is not on this host")
	}
	return nil
}

// launch starts or resumes a container, and records the outcome for the reconciler.
func (lb *LeaderlessBoot) launch(
	ctx context.Context, c *cluster.Container, memory runtime.Suspension, how applied.Unreported,
) (err error) {
	rc := lb.rc
	done := applied.State{
		Generation: c.Generation, Epoch: c.Epoch, Limits: c.Limits, Guarantee: c.Rules.Guarantee,
		DNS: spec.ResolverFingerprint(c), Hostname: c.Hostname, Unreported: how,
	}
	if memory != "" {
		done.DNS = unknownDNS
	}
	done.Network, err = rc.startContainer(ctx, c, memory == runtime.Suspended, &done.Disks)
	if ctx.Err() != nil && err != nil {
		return err
	}
	if err != nil {
		rc.Log.Error("failed to start a container", "container", c.ID, "error", err)
		done.Failed = runtime.Explain(err, rc.Host)
		done.Fault = faultOf(c, err)
	}
	done.Backoff = backoffAfterStart(rc.Applied.Get(c.ID).State, done, uptime(), rc.Timing.Restart)
	if isNotReady(err) && done.Fault == "" && done.Backoff.Due == 0 {
		done.Backoff = done.Backoff.Ended(uptime(), rc.Timing.Restart, false)
	}
	if err := rc.Applied.Record(c.ID, done); err != nil || done.Failed != "" {
		return err
	}
	rc.watchExit(c.ID)
	if memory != runtime.Suspended {
		rc.Scripts.Try(ctx, c, cluster.ScriptStart, "")
	}
	rc.Log.Info("started a container without waiting for the leader", "container", c.ID)
	return nil
}

// reportStart makes the reports of an ordinary start for a container that was started without a leader.
func reportStart(ctx context.Context, rc *Reconciler, c *cluster.Container, l observedState) error {
	a := l.Applied
	lostWake := strings.HasPrefix(a.Unreported.Fault, cluster.WakeLostMemory) // the next one could fail too
	now, err := rc.commitReport(ctx, state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: c.Generation, State: cluster.Starting,
		Detail: a.Unreported.Fault, Restarted: a.Unreported.Fault != "", Earlier: a.Unreported.Earlier,
		Booted: a.Unreported.OnBoot, StaysAwake: lostWake && rc.Store.State().Level() >= state.LiveChangesLevel,
	})
	if err != nil {
		return err
	}
	if now == nil {
		return fmt.Errorf("cannot report the start of %s: this host no longer owns it", c.Ref())
	}
	if a.Unreported.OnBoot { // the report has requested the start that already happened
		a.Epoch = now.Epoch
	}
	a.Unreported = applied.Unreported{}
	if err := rc.Applied.Record(c.ID, a); err != nil || !l.Running {
		return err
	}
	running := state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: now.Generation, State: cluster.Running, Detail: now.Detail,
	}
	_, err = rc.commitReport(ctx, a.Disks.Completed(running))
	return err
}
