package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/estimate"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/migrate/preflight"
	"github.com/vzcluster/vzcluster/migrate/wire"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Source runs migrations away from this host.
type Source struct {
	Host        Host
	Tmpfs       TmpfsHost // may be nil
	Coordinator Coordinator
	Copy        Copier
	Disk        FileSystem
	Dir         string // on Disk; checkpoints are in Dir/<operation>
	// MemoryDir takes the place of Dir for the migrations that begin while IsFull reports true. Both may be unset.
	MemoryDir string
	IsFull    func() bool
	// FreeInodes is called before a migration creates its first file in Dir. It may be nil.
	FreeInodes func()

	Hook   Hook
	Log    *slog.Logger
	Memory func() Memory // returns a reader for one migration; nil disables pre-copy
	// NewPageSource serves post-copy pages from the frozen processes pids. Nil disables post-copy.
	NewPageSource func(send *memory.Sender, pids []int) (PageSource, error)
	Dial          func(ctx context.Context, host string) (io.ReadWriteCloser, error)
	Cache         Cache // nil disables caching
	// Spec builds the runtime specification of a container.
	Spec func(ct *cluster.Container) (runtime.Spec, error)
	// Describe reports this host's properties and the container's requirements. If nil, the target checks nothing.
	Describe func(id int, live bool) (SourceInfo, error)
	// Before is called after the preflight. An error refuses the migration. It may be nil.
	Before func(ctx context.Context, op *cluster.Operation) error
	// Mismatch is called when the target's copy of a disk differs where the change maps are equal. It may be nil.
	Mismatch func(op *cluster.Operation)
	// EndSessions ends the processes that were started from outside, for a forced migration. If nil, they block it.
	EndSessions func(ctx context.Context, id int) error
	// KeepsIdentity returns the predicate for a live migration to a host. Nil: no file keeps its identity.
	KeepsIdentity func(target string) runtime.KeepsIdentity
	// LastMigration returns the measurements of a container's last migration, or nil if there was none.
	LastMigration func(container int) *cluster.MoveResult
	// Checked returns the leader's checks that have led to the migration of a container. It may be nil.
	Checked func(container int) Check
	// Measure describes the running processes pids. If nil, the predicted downtime omits the work of CRIU.
	Measure  func(pids []int) estimate.Container
	Progress *ProgressTracker // may be nil

	aborts aborts
}

// Check describes the checks that the leader has requested from the source just before a migration. The zero value
// means that there were none.
type Check struct {
	Began time.Time
	Scan  *runtime.Scan // nil if the container was not scanned
}

// Disk passes repeat while the container runs, until one sends less than smallDelta.
const (
	maxPasses  = 4
	smallDelta = 8 << 20 // bytes
)

// outgoing is the source's state of one migration.
type outgoing struct {
	*Source
	agent      context.Context // ends only when the agent shuts down
	op         *cluster.Operation
	spec       runtime.Spec
	running    bool // when the migration started
	live       bool
	postCopy   bool       // most of the memory is sent after the commit
	mu         sync.Mutex // guards conn
	conn       io.Closer
	s          *wire.Stream
	disks      DiskSender // nil if not open
	dials      int
	sent       int64 // bytes of earlier connections, and of the target's checksums
	images     string
	root       string // path of the container's root
	clock      *stopwatch
	checked    Check
	dumpTimes  []runtime.StepTime
	frozen     time.Time               // start of the freeze; zero before it
	shutdown   time.Duration           // in a restart
	answered   time.Time               // when the target reported that the container runs
	offset     time.Duration           // the target's clock minus ours
	packets    runtime.BufferedPackets // packets that arrive during the downtime; may be nil
	precopy    *precopy                // nil without pre-copy
	pageSource PageSource              // nil until post-copy starts

	sameDevices bool // the target has confirmed that files keep their device numbers
	disksLast   bool // the disks follow the memory, so that the standby on the target stays ready meanwhile

	keptSnapshots []string         // that the target still has
	shared        cluster.DiskRefs // the disks that the target clones
	needsBase     bool             // the others are sent as differences from the disks

	progress     *progress
	need         runtime.Requirements // as sent to the target
	tmpfsTime    time.Duration        // the expected downtime for the files in tmpfs mounts
	predicted    prediction
	deadline     deadline
	oom          *oomWatch
	writesWaited time.Duration // the longest time before the commit
}

// Run performs a migration, from the first message to the release of the lock. It returns nil if the container runs on
// the target, and an error if it stayed here. Cancel ctx only when the agent shuts down; the next agent then calls
// Recover.
func (src *Source) Run(ctx context.Context, op *cluster.Operation, spec runtime.Spec) error {
	st, err := src.Host.Status(spec.ID)
	if err != nil {
		return src.Resolve(ctx, op, spec, err)
	}
	if cluster.IsLiveMode(op.Mode) && !st.Running {
		return src.Resolve(ctx, op, spec,
			fmt.Errorf("cannot migrate container %d live: it is not running", op.Container))
	}
	broken, err := src.Host.Broken(spec.ID)
	if err == nil && broken { // an earlier migration damaged it and left the restart to this one
		err = runtime.ErrBroken
	}
	if err != nil {
		return src.Resolve(ctx, op, spec, err)
	}
	m := &outgoing{
		Source: src, agent: ctx, op: op, spec: spec, clock: newStopwatch(), images: src.newImages(op.ID),
		running: st.Running, live: st.Running && cluster.IsLiveMode(op.Mode),
		postCopy: st.Running && op.Mode == cluster.ModePostCopy,
		progress: src.Progress.begin(op.ID), oom: watchOOM(src.Host, spec.ID),
	}
	if src.Checked != nil {
		m.checked = src.Checked(spec.ID)
		m.clock.backdate("checks", m.checked.Began)
	}
	defer m.cleanUp(ctx)
	work, cancel := context.WithCancel(ctx)
	defer cancel()
	go src.aborts.follow(work, op.ID, cancel)
	stop := context.AfterFunc(work, m.disconnect)
	defer stop()
	defer m.disconnect()
	if err := m.dial(work); err != nil {
		return src.Resolve(ctx, op, spec, err)
	}
	if err := m.runUntilAllowed(work); err != nil {
		m.disconnect()
		m.closeDisks()
		err = src.Resolve(ctx, op, spec, m.oom.explain(m.stopDeadline(err)))
		// After Resolve, so that it does not delay the thaw.
		if kept := saveLog(src.Disk, filepath.Dir(src.imagesOf(op.ID)), op.ID, dumpLog); kept != nil {
			src.Log.Warn("failed to save the log of a failed checkpoint", "operation", op.ID, "error", kept)
		}
		return err
	}
	// The target may commit from here on, so only the coordinator knows the outcome.
	var resumed resumedMsg
	if err := m.stopDeadline(m.s.Expect(msgResumed, &resumed, op.To)); err != nil {
		m.disconnect()
		m.closeDisks()
		return src.Resolve(ctx, op, spec, m.oom.explain(err))
	}
	m.answered = time.Now()
	if err := m.sendBuffered(); err != nil {
		src.Log.Warn("failed to send buffered packets", "container", spec.ID, "error", err)
	}
	if outcome, err := src.outcome(ctx, op.ID); err != nil || outcome != Committed {
		return src.Resolve(ctx, op, spec, errors.Join(err,
			fmt.Errorf("host %s reports that the container has resumed, but the migration is not committed", op.To)))
	}
	return m.finish(ctx, resumed)
}

// imagesOf returns the directory that has the checkpoint of a migration, if there is one.
func (src *Source) imagesOf(operation string) string {
	if inMemory := filepath.Join(src.MemoryDir, operation); src.MemoryDir != "" {
		if dir, err := src.Disk.Open(inMemory, os.O_RDONLY, 0); err == nil {
			dir.Close()
			return inMemory
		}
	}
	return filepath.Join(src.Dir, operation)
}

// newImages chooses that directory. The source's checkpoint has no pages, and is useless after a reboot anyway.
func (src *Source) newImages(operation string) string {
	if src.MemoryDir != "" && src.IsFull() {
		return filepath.Join(src.MemoryDir, operation)
	}
	return filepath.Join(src.Dir, operation)
}

// cleanUp removes the checkpoint, or the preparations for one.
func (m *outgoing) cleanUp(ctx context.Context) {
	if m.packets != nil {
		m.packets.Close()
	}
	m.closeDisks()
	err := m.Host.WaitForCRIU(ctx, m.images)
	if m.precopy != nil {
		m.precopy.Close()
	}
	if err == nil {
		err = m.Disk.RemoveAll(m.images)
	}
	if err != nil {
		m.Log.Warn("failed to remove the files of a migration", "operation", m.op.ID, "error", err)
	}
}

// runUntilAllowed runs the stages up to the permission to commit. Any failure in them causes a rollback, and so does a
// lack of progress.
func (m *outgoing) runUntilAllowed(ctx context.Context) error {
	ctx, stop := stall.Watch(ctx, m.Host.Guests, m.spec.ID, func(cause error) { m.refuse(m.agent, m.op, cause) })
	defer stop()
	m.progress.advance = func() { stall.Advance(ctx) }
	if m.Host.WatchWrites != nil {
		waited := m.Host.WatchWrites(m.spec.ID, m.op.Volumes)
		defer func() { m.writesWaited = waited() }()
	}
	steps := []struct {
		point Failpoint
		name  string
		do    func(context.Context) error
	}{
		{FailpointSourcePreflight, "preflight", m.preflight},
		{"", "", m.copyDisks}, // retries, and has its own failpoints
		{FailpointSourcePrepare, "prepare", m.prepare},
		{"", "", m.copyTmpfs},
		{FailpointSourceMemory, "memory", m.copyMemory},
		{"", "", m.copyDisksLast},
		{"", "", m.catchUpTmpfs},
		{"", "catch-up", m.catchUp},
		{FailpointSourcePredict, "", m.predict},
		{FailpointSourceFreeze, "freeze", m.freeze},
		{FailpointSourceFrozen, "dump", m.checkpoint},
		{FailpointSourceAssert, "assert", m.assertFrozen},
		{FailpointSourceAllow, "", m.allow},
	}
	for _, step := range steps {
		if step.point != "" {
			if err := m.Hook.at(step.point, m.op.ID); err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		err := step.do(ctx)
		if errors.Is(err, stall.ErrNoProgress) { // a plan then goes on with the other containers
			return fmt.Errorf("%w: %w", ErrRefused, err)
		}
		if err != nil {
			return err
		}
		stall.Advance(ctx)
		m.clock.lap(step.name)
	}
	return nil
}

// preflight refuses a live migration that cannot succeed. It calls Before only if the checks pass.
func (m *outgoing) preflight(ctx context.Context) error {
	if m.live {
		if err := m.checkLive(ctx); err != nil {
			return err
		}
	}
	if m.Before != nil {
		defer stall.Exempt(ctx)() // a script has its own timeout
		if err := m.Before(ctx, m.op); err != nil {
			return fmt.Errorf("%w: %w", ErrRefused, err)
		}
	}
	return nil
}

// checkLive refuses a container that cannot be migrated live in its current state.
func (m *outgoing) checkLive(ctx context.Context) error {
	m.progress.stage(0, "running preflight checks")
	if m.op.Force && m.EndSessions != nil {
		if err := m.EndSessions(ctx, m.spec.ID); err != nil {
			return err
		}
	}
	blockers, err := m.findBlockers(ctx)
	if err != nil {
		return err
	}
	if len(blockers) > 0 {
		return fmt.Errorf("%w: %s", ErrRefused, blockers[0])
	}
	if m.root, err = m.Host.Root(ctx, m.spec); err != nil { // also fails if the configured mounts have changed
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return nil
}

// findBlockers scans the container, unless the scan that the leader has just requested shows no blocker.
func (m *outgoing) findBlockers(ctx context.Context) ([]cluster.Blocker, error) {
	keeps := m.keepsIdentity()
	if earlier := m.checked.Scan; earlier != nil && preflight.Passes(*earlier, m.spec, keeps) {
		return nil, nil
	}
	scan := func() (runtime.Scan, error) { return m.Host.Scan(m.spec.ID, m.spec.Mounts...) }
	return preflight.Run(ctx, scan, m.spec, keeps)
}

// checkExecProcesses refuses a frozen container in which a process was started from outside since the preflight. The
// checkpoint would silently lose that process.
func (m *outgoing) checkExecProcesses() error {
	if !m.live {
		return nil
	}
	found, err := m.Host.ExecProcesses(m.spec.ID)
	if err == nil && len(found) > 0 {
		err = fmt.Errorf("%w: %s", ErrRefused, preflight.ForeignProcess(found[0]))
	}
	return err
}

func (m *outgoing) keepsIdentity() runtime.KeepsIdentity {
	if m.KeepsIdentity == nil {
		return nil
	}
	return m.KeepsIdentity(m.op.To)
}

// recheck refuses the migration of a frozen container that has changed since the preflight: it has opened an SQLite
// database, or its shared pages no longer fit as copies.
func (m *outgoing) recheck() error {
	if !m.live {
		return nil
	}
	var keeps runtime.KeepsIdentity // the preflight relied on gossip; here the target's own answer decides
	if m.sameDevices {
		keeps = runtime.CheckpointKeepsIdentity
	}
	found, err := m.Host.Recheck(m.spec.ID)
	if err != nil {
		return err
	}
	blockers := preflight.Check(runtime.Scan{Processes: keeps.Filter(found.Processes, m.spec.Mounts)})
	blockers = append(blockers, preflight.CheckMemory(found.Memory, m.postCopy)...)
	if len(blockers) > 0 {
		return fmt.Errorf("%w: %s", ErrRefused, blockers[0])
	}
	return checkpoint.RequireDevices(m.images, found.Processes, m.spec.Mounts, m.sameDevices)
}

func (m *outgoing) prepare(context.Context) error {
	if !m.live {
		return nil
	}
	m.progress.stage(0, "preparing %s", m.op.To)
	if err := m.Disk.MkdirAll(m.images, 0o700); err != nil {
		return fmt.Errorf("failed to create the checkpoint directory: %w", err)
	}
	if err := m.s.Send(msgPrepare, struct{}{}); err != nil {
		return err
	}
	if err := m.Host.PrepareCheckpoint(m.spec.ID, m.images); err != nil {
		return err
	}
	if err := m.s.Expect(msgPrepared, nil, m.op.To); err != nil {
		return err
	}
	if m.Memory != nil {
		m.precopy = &precopy{
			Memory: m.Memory(), send: memory.NewSender(), serving: make(chan struct{}), lastPass: make(chan error, 1),
		}
		m.precopy.send.SendParts()
	}
	return m.compareClocks()
}

// freeze freezes the container. In an offline or near-live migration it stops the container instead.
func (m *outgoing) freeze(ctx context.Context) error {
	if !m.frozen.IsZero() {
		return nil // it was stopped before the copy
	}
	if err := m.syncShared(); err != nil { // leaves little to sync during the downtime
		return err
	}
	if m.live {
		if err := m.beginCheckpoint(ctx); err != nil {
			return err
		}
		m.bufferPackets()
	}
	m.frozen = time.Now()
	m.unthrottle()
	m.startDeadline(ctx)
	if m.live {
		m.progress.stage(0, "frozen, sending the last changes")
		err := m.Host.Freeze(ctx, m.spec.ID)
		if err == nil {
			m.bufferAllPackets()
		}
		return err
	}
	if m.running {
		m.progress.stage(0, "stopping the container")
		m.oom.count()
		defer func() { m.shutdown = time.Since(m.frozen) }()
		// A shutdown cannot be taken back, so an abort lets it finish. It has its own limits.
		defer stall.Exempt(ctx)()
		return m.Host.Stop(m.agent, m.spec.ID, stopTimeout)
	}
	return nil
}

// beginCheckpoint does the part of the checkpoint that needs no freeze.
func (m *outgoing) beginCheckpoint(ctx context.Context) (err error) {
	if m.root, err = m.Host.Root(ctx, m.spec); err != nil {
		return err
	}
	if m.postCopy {
		return m.Host.BeginCheckpoint(m.spec, m.root, m.images, nil, true)
	}
	return m.Host.BeginCheckpoint(m.spec, m.root, m.images, m.pages(), false)
}

// checkpoint dumps the container while the last disk pass is sent, and then sends the images.
func (m *outgoing) checkpoint(ctx context.Context) error {
	complete := make(chan struct{})
	ended := make(chan struct{})
	passCtx, stop := context.WithCancel(ctx)
	defer stop()
	var dumpErr error // valid once ended is closed
	go func() {
		defer close(ended)
		if dumpErr = m.dump(complete); dumpErr != nil {
			stop() // the rollback must not wait for the disk pass
		}
	}()
	var rechecked errgroup.Group
	rechecked.Go(func() error { // it reads every descriptor, which must not delay the layer's last pass
		m.waitForCRIU(complete, ended)
		return m.recheck()
	})
	err := m.checkExecProcesses()
	if err == nil {
		err = m.Hook.at(FailpointSourceDelta, m.op.ID)
	}
	if err == nil {
		err = m.lastPass(passCtx)
	}
	if err == nil {
		err = m.syncShared()
	}
	if err = errors.Join(rechecked.Wait(), err); err != nil {
		<-ended // CRIU is never interrupted
		if dumpErr != nil && passCtx.Err() != nil && ctx.Err() == nil {
			return dumpErr // the failed dump canceled the pass
		}
		return errors.Join(err, dumpErr)
	}
	m.clock.lap("delta")
	select {
	case <-complete:
	case <-ended:
		if dumpErr != nil {
			return dumpErr
		}
	}
	if m.precopy != nil && !m.postCopy {
		if err := <-m.precopy.lastPass; err != nil {
			<-ended
			return errors.Join(err, dumpErr)
		}
	}
	err = m.Hook.at(FailpointSourceImages, m.op.ID)
	if err == nil && m.live {
		err = sendImages(m.s, m.Disk, m.images)
	}
	if err == nil {
		err = m.startPostCopy()
	}
	if err == nil {
		m.progress.stage(0, "%s", m.lastStage())
		err = m.s.Send(msgRestore, struct{}{})
	}
	<-ended
	return errors.Join(err, dumpErr)
}

// waitForCRIU waits until CRIU dumps the processes. Until then it waits for the agent, which needs every core. Without
// a page server, that moment is unknown, and waitForCRIU returns at once.
func (m *outgoing) waitForCRIU(complete, ended <-chan struct{}) {
	if m.precopy == nil || m.postCopy {
		return
	}
	select {
	case <-m.precopy.serving:
	case <-complete:
	case <-ended:
	}
}

// lastStage names the stage that follows once everything is sent.
func (m *outgoing) lastStage() string {
	switch {
	case m.live:
		return "frozen, restoring on " + m.op.To
	case m.running:
		return "starting on " + m.op.To
	}
	return "committing on " + m.op.To
}

// dump writes the checkpoint of a live container. It closes complete when the images are written.
func (m *outgoing) dump(complete chan struct{}) (err error) {
	if err := m.Hook.at(FailpointSourceDump, m.op.ID); err != nil {
		return err
	}
	if !m.live {
		close(complete)
		return nil
	}
	if m.postCopy {
		m.dumpTimes, err = m.Host.CheckpointLazily(m.spec, m.root, m.images, func() { close(complete) })
		return err
	}
	m.dumpTimes, err = m.Host.Checkpoint(m.spec, m.root, m.images, m.pages(), func() { close(complete) })
	return err
}

// assertFrozen checks that the container has stayed frozen. A killed CRIU may thaw it, which makes the checkpoint
// stale.
func (m *outgoing) assertFrozen(ctx context.Context) error {
	if !m.live {
		return nil
	}
	thawed, err := m.Host.AssertFrozen(ctx, m.spec.ID)
	if err != nil {
		return err
	}
	if thawed {
		return fmt.Errorf("container %d was thawed during its checkpoint and stays on this host", m.spec.ID)
	}
	return nil
}

func (m *outgoing) allow(context.Context) error {
	m.deadline.mu.Lock()
	m.deadline.allowed = true
	late := m.deadline.late
	m.deadline.mu.Unlock()
	if late { // the connection may not be closed yet
		return errors.New("the downtime limit expired before the commit was allowed")
	}
	return m.s.Send(msgAllow, struct{}{})
}

// killTimeout is how long the end of a migration waits for the source's copy, whose unmount may wait for a stalled
// disk. After it the source disconnects, and the target finishes the operation.
const killTimeout = time.Minute

// finish kills the source's copy once the target no longer needs it, and releases the lock. The commit has been read
// back, so no failure in finish causes a rollback.
func (m *outgoing) finish(ctx context.Context, resumed resumedMsg) error {
	m.clock.lap("restore")
	m.progress.stage(0, "running on %s, cleaning up", m.op.To)
	if err := m.Hook.at(FailpointSourceResumed, m.op.ID); err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, err) // the target may still need memory
	}
	incomplete := m.waitPostCopy(ctx)
	if incomplete != nil && ctx.Err() != nil {
		return ctx.Err() // the next agent serves the remaining pages
	}
	id := m.spec.ID
	kills := m.oom.count()
	handOver := time.AfterFunc(killTimeout, m.disconnect)
	if err := m.Host.Kill(ctx, id); err != nil {
		m.Log.Error("failed to kill the source's copy", "container", id, "error", err)
	}
	handOver.Stop()
	if err := m.Hook.at(FailpointSourceEnd, m.op.ID); err != nil {
		return err
	}
	var done finishedMsg
	if incomplete != nil || m.s.Expect(msgDone, &done, m.op.To) != nil {
		return nil // the target finishes the operation; the layer stays until then
	}
	m.leave(ctx)
	m.clock.lap("clean-up")
	result := m.result(resumed)
	result.OOMKills = kills + done.OOMKills
	result.DroppedDatagrams, _ = checkpoint.DroppedDatagrams.Read(m.images) // only for a notice
	if err := m.Hook.at(FailpointSourceFinish, m.op.ID); err != nil {
		return err
	}
	if err := m.Coordinator.Finish(ctx, m.op.ID, result); err != nil {
		return err
	}
	return m.Hook.at(FailpointSourceFinished, m.op.ID)
}

func (m *outgoing) result(resumed resumedMsg) cluster.MoveResult {
	r := cluster.MoveResult{
		From: m.op.From, To: m.op.To, Mode: m.op.Mode, Bytes: m.sent + m.s.Sent(),
		TotalMS: milliseconds(m.clock.total()), Phases: m.clock.phases(),
	}
	switch {
	case !m.running:
		r.Mode = cluster.ModeOffline // a stopped container always migrates offline
	case m.live:
		r.DowntimeMS = milliseconds(time.Unix(0, resumed.Clock).Add(-m.offset).Sub(m.frozen))
	default: // the clocks were not compared, so only durations of the target count
		down := m.answered.Sub(m.frozen)
		r.DowntimeMS = milliseconds(down)
		r.Restart = &cluster.RestartTimes{
			ShutdownMS: milliseconds(m.shutdown), TransferMS: milliseconds(down - m.shutdown - resumed.Boot.Took),
			BootMS: milliseconds(resumed.Boot.Took), Booted: resumed.Boot.Finished,
		}
	}
	m.addPrediction(&r)
	r.AddWriteWait(m.writesWaited)
	r.Phases = withSteps(r.Phases, "dump", m.dumpTimes)
	for _, p := range resumed.Phases {
		r.Phases = append(r.Phases, cluster.Phase{Name: "target " + p.Name, MS: p.MS})
	}
	return r
}
