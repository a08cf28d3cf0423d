package tasks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Mover moves the disks of containers to another storage pool of their host.
type Mover struct {
	*Runner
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
	down          time.Time         // when the downtime began; zero before
}

// Progress returns the stages of a move that runs on this host, or nil.
func (mv *Mover) Progress(operation string) []cluster.Stage {
	known, _ := mv.stages.Load(operation)
	stages, _ := known.([]cluster.Stage)
	return stages
}

// Move runs a task of kind OpMoveStorage; its errors are those of Runner.Run. A container that ran runs again when it
// returns, unless that has failed or an earlier agent has begun the task. The reconciler then starts it.
func (mv *Mover) Move(ctx context.Context, op *cluster.Operation, c *cluster.Container) (*cluster.MoveResult, error) {
	defer mv.stages.Delete(op.ID)
	began := time.Now()
	m := &move{replacement: replacement{mv.Runner, op, c}, mover: mv}
	writesWaited := mv.Disks.WatchWrites(c.ID, op.Volumes)
	err := m.copyWhileRunning(ctx)
	waited := writesWaited()
	if m.disks != nil {
		defer m.disks.Close()
	}
	if err != nil {
		err = m.run(ctx, func() error { return err }) // undoes it, or completes the exchange of an earlier agent
	} else {
		err = m.switchOver(ctx)
	}
	if err != nil {
		return nil, err
	}
	result := &cluster.MoveResult{From: op.From, To: op.From, Mode: op.Mode, TotalMS: millisecondsSince(began)}
	if !m.down.IsZero() {
		result.DowntimeMS = millisecondsSince(m.down)
	}
	result.AddWriteWait(waited)
	return result, nil
}

func millisecondsSince(t time.Time) float64 { return float64(time.Since(t).Microseconds()) / 1000 }

func (m *move) stage(name string) {
	m.mover.stages.Store(m.op.ID, append(slices.Clip(m.mover.Progress(m.op.ID)), cluster.Stage{Name: name}))
}

func (m *move) live() bool { return m.running && cluster.IsLiveMode(m.op.Mode) }

// prepare checks that the move can begin. One that an earlier agent has begun does not begin again, because the
// container may be down.
func (m *move) prepare(ctx context.Context) (err error) {
	tr := m.runner
	marked, _, err := m.progress()
	if err != nil {
		return err
	}
	pending, err := tr.Layers.HasNextLayer(m.old.ID)
	if err != nil {
		return err
	}
	if marked || pending {
		return errors.New("the agent was restarted during the move; run the command again")
	}
	if err := tr.Guard.Prepare(ctx, m.old, ownership.Everything); err != nil {
		return err
	}
	if m.current, err = tr.Spec(m.old); err != nil {
		return err
	}
	if m.next, err = tr.Spec(m.old.InStorage(m.op.Storage, m.op.Volumes)); err != nil {
		return err
	}
	st, err := tr.Inspector.Status(m.old.ID)
	m.running = st.Running
	if err != nil {
		return err
	}
	return tr.RootFS.UnmountOnHost(m.old.ID, "")
}

// copyWhileRunning creates the next images of the snapshots, the layer and the volumes.
func (m *move) copyWhileRunning(ctx context.Context) (err error) {
	if err := m.prepare(ctx); err != nil {
		return err
	}
	layers := m.runner.Layers
	layer := runtime.VolumeCopy{Storage: m.op.Storage}
	if layer.Image, err = layers.NextImage(m.old.ID); err != nil {
		return err
	}
	var volumes []runtime.VolumeCopy
	for _, source := range m.op.Volumes {
		image := layers.NextVolumeImage(m.old.ID, source)
		volumes = append(volumes, runtime.VolumeCopy{Source: source, Image: image, Storage: m.op.Storage})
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
	return nil
}

func (m *move) copySnapshots(ctx context.Context) error {
	for _, snap := range m.old.Snapshots {
		m.stage("copying snapshot " + snap.Name)
		if err := m.runner.RootFS.UnmountOnHost(m.old.ID, snap.Name); err != nil {
			return err
		}
		for _, image := range m.imagesOf(snap) {
			if err := m.runner.Layers.CopyImage(ctx, image, nextOf(image), m.op.Storage); err != nil {
				return fmt.Errorf("failed to copy snapshot %q: %w", snap.Name, err)
			}
		}
	}
	return nil
}

// imagesOf returns the images of a snapshot that a move takes along: all but those of the volumes that stay.
func (r replacement) imagesOf(snap cluster.Snapshot) []string {
	dir := worker.SnapshotDir(r.runner.Snapshots, r.old.ID, snap.Name)
	images := []string{filepath.Join(dir, runtime.LayerImage)}
	memory := filepath.Join(dir, cluster.MemoryImage)
	if _, err := os.Lstat(memory); err == nil {
		images = append(images, memory)
	}
	for _, v := range imagesIn(dir, snap.Volumes) {
		stays := slices.Contains(r.old.ReplicatedVolumes(), v.Source) && !slices.Contains(r.op.Volumes, v.Source)
		if !stays {
			images = append(images, v.Image)
		}
	}
	return images
}

// nextOf returns the name of the copy that is to replace an image of a snapshot.
func nextOf(image string) string {
	return filepath.Join(filepath.Dir(image), "next."+filepath.Base(image))
}

// settleSnapshots replaces the images of the snapshots with the copies that a move has made, or deletes those copies.
// It is idempotent.
func (r replacement) settleSnapshots(replace bool) (err error) {
	if r.op.Kind != cluster.OpMoveStorage {
		return nil
	}
	for _, snap := range r.old.Snapshots {
		for _, image := range r.imagesOf(snap) {
			if _, missing := os.Lstat(nextOf(image)); errors.Is(missing, fs.ErrNotExist) {
				continue
			}
			if replace {
				err = errors.Join(err, r.runner.Images.Rename(nextOf(image), image))
			} else {
				err = errors.Join(err, r.runner.Images.Remove(nextOf(image)))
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
		if !m.down.IsZero() && !errors.Is(err, ErrUnfinished) {
			m.restart(context.WithoutCancel(ctx), err == nil)
		}
		return nil
	}
	if m.live() {
		mounted := imagesIn("", slices.DeleteFunc(slices.Clone(m.old.Mounts),
			func(mount cluster.Mount) bool { return !mount.Managed() }))
		for _, id := range otherWriters(m.runner.Store.State(), m.old, mounted) {
			inner := do
			do = func() error { return m.runner.Checkpointer.WhileFrozen(ctx, id, inner) }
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
	tr := m.runner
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
	if err := tr.Layers.ReserveLayer(next, m.op.Volumes...); err != nil {
		return err
	}
	if err := m.mark(); err != nil {
		return err
	}
	next.OnNextLayer = m.live()
	if m.live() {
		m.stage("frozen, restoring in storage pool " + m.op.Storage)
		if err := tr.Suspender.RestoreHeld(ctx, next, tr.Checkpointer.MemoryDir(next.ID)); err != nil {
			return fmt.Errorf("failed to restore the container in storage pool %s: %w", m.op.Storage, err)
		}
	}
	if err := ctx.Err(); err != nil { // the last moment at which the operation can be stopped
		return err
	}
	return tr.Layers.ExchangeLayer(next)
}

// takeDown ends the syncs of a standby, which keep the current disks mounted, and suspends or stops the container.
func (m *move) takeDown(ctx context.Context) error {
	tr := m.runner
	if err := m.mover.Locks.Revoke(ctx, m.old.ID, lock.Root|lock.Disks); err != nil || !m.running {
		return err
	}
	if m.live() && m.op.Force {
		if err := tr.Suspender.EndSessions(ctx, m.old.ID); err != nil {
			return err
		}
	}
	m.down = time.Now()
	if !m.live() {
		m.stage("stopping the container")
		defer stall.Exempt(ctx)() // a shutdown has its own limit
		return m.mover.Scripted.Stop(context.WithoutCancel(ctx), m.old, restartTimeout)
	}
	m.stage("frozen, saving the memory")
	err := tr.Suspender.Suspend(ctx, m.current)
	if errors.Is(err, runtime.ErrBroken) {
		return errors.Join(err, tr.Lifecycle.Kill(context.WithoutCancel(ctx), m.old.ID))
	}
	return err
}

// restart resumes or boots the container, on its next disks if they have been exchanged.
func (m *move) restart(ctx context.Context, exchanged bool) {
	spec := m.current
	if exchanged {
		spec = m.next
	}
	memory, err := m.runner.Suspender.Suspension(spec.ID)
	if err == nil {
		err = m.mover.Admit(ctx, m.old)
	}
	if err == nil && memory != "" {
		err = m.runner.Lifecycle.Start(ctx, spec)
	} else if err == nil && !m.live() {
		err = m.boot(ctx, spec)
	}
	if err != nil {
		m.runner.Log.Error("failed to start a container at the end of a move", "container", spec.ID, "error", err)
	}
}

// boot starts the container from its disk. It waits for the end of the boot, because its services are down until then.
func (m *move) boot(ctx context.Context, spec runtime.Spec) error {
	if err := m.mover.Scripted.Start(ctx, m.old, spec); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	m.runner.Sleeper.WaitBooted(ctx, spec)
	return nil
}

// completeMove makes the copies of the snapshots current, and lets the next start thaw the restored processes.
func (r replacement) completeMove(ctx context.Context) error {
	if err := r.settleSnapshots(true); err != nil {
		return err
	}
	st, err := r.runner.Inspector.Status(r.old.ID)
	if err != nil || !st.Running {
		return err
	}
	return r.runner.Suspender.ReplaceMemory(ctx, r.old.ID, r.runner.Checkpointer.MemoryDir(r.old.ID))
}
