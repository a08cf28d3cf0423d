package replace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Mover moves the disks of containers to another storage pool of their host.
type Mover struct {
	Sleeper  worker.Sleeper
	Locks    *lock.Table
	Scripted Scripted
	// Admit waits for the lease that a container needs to run, if any.
	Admit func(ctx context.Context, c *cluster.Container) error

	stages sync.Map // of []cluster.Stage, by the ID of a running operation
}

// Scripted starts and stops containers together with their action scripts.
type Scripted interface {
	Start(ctx context.Context, c *cluster.Container, spec runtime.Spec) error
	Stop(ctx context.Context, c *cluster.Container, timeout time.Duration) error
}

// restartTimeout is how long a move that restarts a container waits for its shutdown, and for its boot.
const restartTimeout = time.Minute

// move is one run of a task of kind OpMoveStorage: a replacement whose next images are copies of the current ones.
type move struct {
	replacement
	mover         *Mover
	current, next runtime.Spec
	disks         runtime.LayerCopy // nil until the copy has begun
	running       bool              // when the task began
	memory        runtime.Saving    // nil unless a live move has begun to copy it
	forecast      runtime.Forecast  // of a live move
	down, up      time.Time         // when the downtime began and ended; zero before
}

// Progress returns the stages of a move that runs on this host, or nil.
func (mv *Mover) Progress(operation string) []cluster.Stage {
	known, _ := mv.stages.Load(operation)
	stages, _ := known.([]cluster.Stage)
	return stages
}

// Move is the operations.Func of cluster.OpMoveStorage. A container that ran runs again when it returns, unless that
// has failed or an earlier agent has begun the task. The reconciler then starts it.
func (mv *Mover) Move(ctx context.Context, t *operations.Task) error {
	op := t.Op
	c := t.Container
	t.Outcome.MayBeDown = !cluster.IsLiveMode(op.Mode) && c.State == cluster.Running
	defer mv.stages.Delete(op.ID)
	began := time.Now()
	m := &move{mover: mv}
	m.replacement = replacement{
		Task: t, volumes: op.Volumes, after: c.InStorage(op.Storage, op.Volumes), usesNextLayer: true,
		completeMemory: m.keepProcesses, settleCopies: m.settleSnapshots,
	}
	t.Guard.Store.Reserve().FreeIfFull() // the entries of the disks stay in the data directory
	writesWaited := t.Disks.WatchWrites(c.ID, op.Volumes)
	err := m.copyWhileRunning(ctx)
	waited := writesWaited()
	if m.disks != nil {
		defer m.disks.Close()
	}
	if m.memory != nil {
		defer m.memory.Close()
	}
	if err != nil {
		err = m.run(ctx, func() error { return err }) // undoes it, or completes the exchange of an earlier agent
	} else {
		err = m.switchOver(ctx)
	}
	if err != nil {
		return err
	}
	result := &cluster.MoveResult{From: op.From, To: op.From, Mode: op.Mode, TotalMS: milliseconds(time.Since(began))}
	if !m.down.IsZero() {
		result.DowntimeMS = milliseconds(cmp.Or(m.up, time.Now()).Sub(m.down))
		result.PredictedMS = milliseconds(m.forecast.Suspend)
		result.MaxDowntimeMS = op.MaxDowntimeMS
	}
	result.AddWriteWait(waited)
	t.Outcome.Move = result
	return nil
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func (m *move) stage(name string) {
	m.mover.stages.Store(m.Op.ID, append(slices.Clip(m.mover.Progress(m.Op.ID)), cluster.Stage{Name: name}))
}

func (m *move) live() bool { return m.running && cluster.IsLiveMode(m.Op.Mode) }

// prepare checks that the move can begin. One that an earlier agent has begun does not begin again, because the
// container may be down.
func (m *move) prepare(ctx context.Context) (err error) {
	marked, _, err := m.progress()
	if err != nil {
		return err
	}
	pending, err := m.Layers.HasNextLayer(m.Container.ID)
	if err != nil {
		return err
	}
	if marked || pending {
		return errors.New("the agent was restarted during the move; run the command again")
	}
	if err := m.Guard.Prepare(ctx, m.Container, ownership.Everything); err != nil {
		return err
	}
	if m.current, err = m.SpecOf(m.Container); err != nil {
		return err
	}
	if m.next, err = m.SpecOf(m.after); err != nil {
		return err
	}
	st, err := m.Inspector.Status(m.Container.ID)
	m.running = st.Running
	if err != nil {
		return err
	}
	return m.RootFS.UnmountOnHost(m.Container.ID, "")
}

// copyWhileRunning creates the next images of the snapshots, the layer and the volumes, and copies the memory.
func (m *move) copyWhileRunning(ctx context.Context) (err error) {
	if err := m.prepare(ctx); err != nil {
		return err
	}
	layers := m.Layers
	layer := runtime.VolumeCopy{Storage: m.Op.Storage}
	if layer.Image, err = layers.NextImage(m.Container.ID); err != nil {
		return err
	}
	var volumes []runtime.VolumeCopy
	for _, source := range m.Op.Volumes {
		image := layers.NextVolumeImage(m.Container.ID, source)
		volumes = append(volumes, runtime.VolumeCopy{Source: source, Image: image, Storage: m.Op.Storage})
	}
	if m.disks, err = layers.CopyLayer(m.current, layer, true, volumes...); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			m.disks.Close()
		}
	}()
	if err := m.copySnapshots(ctx); err != nil {
		return err
	}
	m.stage("copying the disks")
	for range 3 { // each pass copies what was written during the previous one
		if err := m.disks.Pass(ctx, false); err != nil {
			return err
		}
	}
	if !m.live() {
		return nil
	}
	m.stage("copying the memory")
	if m.memory, err = m.Suspender.BeginSaving(ctx, m.current, ""); err != nil {
		return err
	}
	if m.forecast, err = operations.CopyAhead(ctx, m.memory, m.disks); err != nil {
		return err
	}
	return m.Predict(m.forecast.Suspend)
}

func (m *move) copySnapshots(ctx context.Context) error {
	for _, snap := range m.Container.Snapshots {
		m.stage("copying snapshot " + snap.Name)
		if err := m.RootFS.UnmountOnHost(m.Container.ID, snap.Name); err != nil {
			return err
		}
		for _, image := range m.imagesOf(snap) {
			if err := m.Layers.CopyImage(ctx, image, entry.NextOf(image), m.Op.Storage); err != nil {
				return fmt.Errorf("failed to copy snapshot %q: %w", snap.Name, err)
			}
		}
	}
	return nil
}

// imagesOf returns the images of a snapshot that a move takes along: all but those of the volumes that stay.
func (m *move) imagesOf(snap cluster.Snapshot) []string {
	dir := worker.SnapshotDir(m.Snapshots, m.Container.ID, snap.Name)
	images := []string{entry.Layer(dir)}
	memory := entry.SnapshotMemory(dir)
	if _, err := os.Lstat(memory); err == nil {
		images = append(images, memory)
	}
	for _, v := range operations.ImagesIn(dir, snap.Volumes) {
		stays := slices.Contains(m.Container.ReplicatedVolumes(), v.Source) && !slices.Contains(m.Op.Volumes, v.Source)
		if !stays {
			images = append(images, v.Image)
		}
	}
	return images
}

// settleSnapshots replaces the images of the snapshots with the copies that a move has made, or deletes those copies.
// It is idempotent.
func (m *move) settleSnapshots(replace bool) (err error) {
	for _, snap := range m.Container.Snapshots {
		for _, image := range m.imagesOf(snap) {
			if _, missing := os.Lstat(entry.NextOf(image)); errors.Is(missing, fs.ErrNotExist) {
				continue
			}
			if replace {
				err = errors.Join(err, m.Images.Rename(entry.NextOf(image), image))
			} else {
				err = errors.Join(err, m.Images.Remove(entry.NextOf(image)))
			}
		}
	}
	return err
}

// switchOver replaces the disks or gives up, and lets the container run again. Meanwhile it freezes the containers that
// write to the same volumes, because saved processes cannot continue once a file that they have open has changed.
func (m *move) switchOver(ctx context.Context) (err error) {
	done := false
	do := func() error {
		done = true
		err = m.run(ctx, func() error { return errors.Join(m.exchangeDisks(ctx), m.disks.Close()) })
		if !m.down.IsZero() && !errors.Is(err, operations.ErrUnfinished) {
			m.restart(context.WithoutCancel(ctx), err == nil)
		}
		return nil
	}
	if m.live() {
		mounted := operations.ImagesIn("", slices.DeleteFunc(slices.Clone(m.Container.Mounts),
			func(mount cluster.Mount) bool { return !mount.Managed() }))
		for _, id := range operations.OtherWriters(m.Store.State(), m.Container, mounted) {
			inner := do
			do = func() error { return m.Checkpointer.WhileFrozen(ctx, id, inner) }
		}
	}
	if notFrozen := do(); !done {
		return m.run(ctx, func() error { return errors.Join(notFrozen, m.disks.Close()) })
	}
	return err
}

// exchangeDisks takes the container down, completes the copy, and exchanges the layers. It gives up the current disks
// only once the saved processes have been restored on the next ones.
func (m *move) exchangeDisks(ctx context.Context) error {
	if err := m.takeDown(ctx); err != nil {
		return err
	}
	if err := m.disks.Pass(ctx, true); err != nil {
		return err
	}
	if err := m.disks.Finish(); err != nil {
		return err
	}
	next := m.next
	next.OnNextLayer = true
	if err := m.Layers.ReserveLayer(next, m.Op.Volumes...); err != nil {
		return err
	}
	if err := m.mark(); err != nil {
		return err
	}
	next.OnNextLayer = m.live()
	if m.live() {
		m.stage("frozen, restoring in storage pool " + m.Op.Storage)
		if err := m.Suspender.RestoreHeld(ctx, next, m.Checkpointer.MemoryDir(next.ID)); err != nil {
			return fmt.Errorf("failed to restore the container in storage pool %s: %w", m.Op.Storage, err)
		}
	}
	if err := ctx.Err(); err != nil { // the last moment at which the operation can be stopped
		return err
	}
	return m.Layers.ExchangeLayer(next)
}

// takeDown ends the syncs of a standby, which keep the current disks mounted, and suspends or stops the container.
func (m *move) takeDown(ctx context.Context) error {
	if err := m.mover.Locks.Revoke(ctx, m.Container.ID, lock.Root|lock.Disks); err != nil || !m.running {
		return err
	}
	if m.live() && m.Op.Force {
		if err := m.Suspender.EndSessions(ctx, m.Container.ID); err != nil {
			return err
		}
	}
	if !m.live() {
		m.down = time.Now()
		m.stage("stopping the container")
		defer stall.Exempt(ctx)() // a shutdown has its own limit
		return m.mover.Scripted.Stop(context.WithoutCancel(ctx), m.Container, restartTimeout)
	}
	restore := (m.forecast.Suspend - m.forecast.Dump) / 2 // the trial restore takes at most the other half
	err := m.WithinDowntime(ctx, restore, func(ctx context.Context) error {
		m.down = time.Now()
		m.stage("frozen, saving the memory")
		return m.memory.Suspend(ctx)
	})
	if errors.Is(err, runtime.ErrBroken) {
		return errors.Join(err, m.Lifecycle.Kill(context.WithoutCancel(ctx), m.Container.ID))
	}
	return err
}

// restart resumes or boots the container, on its next disks if they have been exchanged.
func (m *move) restart(ctx context.Context, exchanged bool) {
	spec := m.current
	if exchanged {
		spec = m.next
	}
	spec.Resumed = func() { m.up = time.Now() }
	memory, err := m.Suspender.Suspension(spec.ID)
	if err == nil {
		err = m.mover.Admit(ctx, m.Container)
	}
	if err == nil && memory != "" {
		err = m.Lifecycle.Start(ctx, spec)
	} else if err == nil && !m.live() {
		err = m.boot(ctx, spec)
	}
	if err != nil {
		m.Log.Error("failed to start a container at the end of a move", "container", spec.ID, "error", err)
	}
}

// boot starts the container from its disk. It waits for the end of the boot, because its services are down until then.
func (m *move) boot(ctx context.Context, spec runtime.Spec) error {
	if err := m.mover.Scripted.Start(ctx, m.Container, spec); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	m.mover.Sleeper.WaitBooted(ctx, spec)
	return nil
}

// keepProcesses lets the next start thaw the restored processes.
func (m *move) keepProcesses(ctx context.Context) error {
	st, err := m.Inspector.Status(m.Container.ID)
	if err != nil || !st.Running {
		return err
	}
	return m.Suspender.ReplaceMemory(ctx, m.Container.ID, m.Checkpointer.MemoryDir(m.Container.ID))
}
