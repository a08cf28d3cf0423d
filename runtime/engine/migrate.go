package engine

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// A connection over a unix socket that nobody has accepted yet cannot be dumped, nor can a line that the journal has not read yet.
// Busy servers have such moments all the time, most of them short, and a journal that is restarted has a longer one: a container that was
// met in one goes on a little and is frozen again.
const (
	freezeTries = 60                   // 3.5 s
	eventTries  = 8                    // 56 ms: for events of inotify, without which the dump succeeds
	acceptTime  = 2 * time.Millisecond // after the first try; the n-th gives n times as much
)

// Freeze closes the container's port and stops its processes; nothing of it moves or gets out any more. Sessions of exec
// wait for Thaw, and are the container's own from then on.
func (e *Engine) Freeze(ctx context.Context, id int) error {
	if err := errors.Join(e.gates.of(id).close(ctx), e.detach(id)); err != nil {
		return fmt.Errorf("freeze container %d: %w", id, err)
	}
	defer e.pauses.lock(id)() // WhileFrozen must not thaw what is frozen here
	watched, _ := e.watched.LoadAndDelete(id)
	unread, begun := watched.(func() bool)
	waits := e.waitsOf(id)
	for try := 1; ; try++ {
		pids, _ := e.Cgroups.PIDs(id) // the freeze reports a missing cgroup
		waits.Note(pids)
		if err := e.Cgroups.Freeze(ctx, id); err != nil {
			return fmt.Errorf("freeze container %d: %w", id, err)
		}
		waits.Frozen()
		if busy := e.connecting(id) || begun && try < eventTries && unread(); !busy || try == freezeTries {
			break // what is still in the way then, the dump will name
		}
		if err := e.thaw(ctx, id); err != nil {
			return fmt.Errorf("freeze container %d at a better moment: %w", id, err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("freeze container %d at a better moment: %w", id, ctx.Err())
		case <-time.After(time.Duration(try) * acceptTime):
		}
	}
	if err := e.Network.Close(id); err != nil {
		return fmt.Errorf("close the port of container %d: %w", id, err)
	}
	return nil
}

// connecting says whether the container was met while a connection inside was being made, or such a message was under way.
func (e *Engine) connecting(id int) bool {
	pids, err := e.Cgroups.PIDs(id)
	if err != nil || len(pids) == 0 {
		return false
	}
	waits, err := e.Checkpoints.Connecting(pids[0], pids)
	return err == nil && waits
}

// Hold keeps the frames that come for a frozen container from now on.
func (e *Engine) Hold(s runtime.Spec) (runtime.Held, error) { return e.Network.Hold(s.NICs) }

// Replay hands frames that were held elsewhere to a container that goes on here.
func (e *Engine) Replay(s runtime.Spec, frames [][]byte) error {
	return e.Network.Replay(s.ID, s.NICs, frames)
}

// AssertFrozen freezes again, which a CRIU that was killed may have undone, and reads the state back. Moved says that
// the processes had been thawed in between: what was checkpointed may then be out of date.
func (e *Engine) AssertFrozen(ctx context.Context, id int) (moved bool, err error) {
	frozen, err := e.Cgroups.Frozen(id)
	if err != nil {
		return false, err
	}
	if !frozen {
		if err := e.Cgroups.Freeze(ctx, id); err != nil {
			return true, fmt.Errorf("freeze container %d again: %w", id, err)
		}
	}
	return !frozen, nil
}

// Thaw lets a frozen container go on, with its port open again.
func (e *Engine) Thaw(ctx context.Context, s runtime.Spec) error {
	defer e.gates.of(s.ID).open()
	defer e.waits.Delete(s.ID)
	return errors.Join(e.Network.Open(s.ID, s.NICs), e.thaw(ctx, s.ID))
}

// thaw thaws the cgroup so that no waiting thread notices the freeze or a dump.
func (e *Engine) thaw(ctx context.Context, id int) error {
	var pids []int
	if frozen, _ := e.Cgroups.Frozen(id); frozen { // the thaw reports a missing cgroup
		pids, _ = e.Cgroups.PIDs(id)
	}
	return e.waitsOf(id).Thaw(pids, func() error { return e.Cgroups.Thaw(ctx, id) })
}

func (e *Engine) waitsOf(id int) runtime.Waits {
	waits, _ := e.waits.LoadOrStore(id, e.Checkpoints.Waits())
	return waits.(runtime.Waits)
}

// Checkpoint writes the memory and kernel state of a frozen container into the images folder; it stays frozen.
// Ready is called when the images are complete. Pages takes the memory in place of files, as runtime.Checkpoint says.
func (e *Engine) Checkpoint(s runtime.Spec, root, images string, pages *runtime.Pages, ready func()) error {
	return e.dump(s, root, images, pages, false, ready)
}

// CheckpointLazily is a Checkpoint that leaves out memory, for RestoreLazily.
func (e *Engine) CheckpointLazily(s runtime.Spec, root, images string, ready func()) error {
	return e.dump(s, root, images, nil, true, ready)
}

// BeginCheckpoint has a Checkpoint, or a lazy one, come as far as it does while the container runs.
func (e *Engine) BeginCheckpoint(s runtime.Spec, root, images string, pages *runtime.Pages, lazy bool) error {
	ct, pid, err := e.running(s, root, pages, lazy)
	if err != nil {
		return err
	}
	if err := errors.Join(e.noteSettings(s, pid, images), e.writeIdentity(s, images, false)); err != nil {
		return err
	}
	pids, err := ct.PIDs()
	if err != nil {
		return err
	}
	e.watched.Store(s.ID, e.Checkpoints.Watching(pids))
	return e.Checkpoints.Begin(ct, pid, images)
}

func (e *Engine) dump(s runtime.Spec, root, images string, pages *runtime.Pages, lazy bool, ready func()) error {
	ct, pid, err := e.running(s, root, pages, lazy)
	if err != nil {
		return err
	}
	noted := runtime.Beside(func() error {
		return errors.Join(e.noteOwn(s, pid, images), e.waitsOf(s.ID).Save(images), e.writeIdentity(s, images, false))
	})
	err = e.Checkpoints.Dump(ct, pid, images, func() {
		if noted() == nil && ready != nil {
			ready()
		}
	})
	return errors.Join(err, noted())
}

// running describes a container to a checkpointer, with the pid of its init.
func (e *Engine) running(s runtime.Spec, root string, pages *runtime.Pages, lazy bool) (ct runtime.Checkpoint, pid int, err error) {
	st, err := e.OCI.Status(s.ID)
	if err == nil && !st.Running {
		err = fmt.Errorf("container %d: %w", s.ID, runtime.ErrNotRunning)
	}
	if err != nil {
		return ct, 0, err
	}
	ct = e.describe(s, root)
	ct.Pages, ct.Lazy = pages, lazy
	return ct, st.PID, nil
}

func (e *Engine) describe(s runtime.Spec, root string) runtime.Checkpoint {
	id := s.ID
	binds, masked := e.OCI.Checkpoint(s, root, e.Cgroups.Path(id))
	return runtime.Checkpoint{
		Root: root, Binds: binds, Masked: masked, Cgroup: e.Cgroups.Path(id), Freezer: e.Cgroups.Freezer(id), UID: s.UIDBase,
		PIDs: func() ([]int, error) { return e.Cgroups.PIDs(id) },
		CPUs: func() ([]int, error) { return e.Cgroups.CPUs(id) },
	}
}

// PIDs lists the container's processes.
func (e *Engine) PIDs(id int) ([]int, error) { return e.Cgroups.PIDs(id) }

// Root mounts the container's root if it is not mounted, and returns its path.
func (e *Engine) Root(ctx context.Context, s runtime.Spec) (string, error) { return e.mount(ctx, s) }

// PrepareCheckpoint makes ready what a Checkpoint into this folder needs, while the container runs.
func (e *Engine) PrepareCheckpoint(id int, images string) error {
	st, err := e.OCI.Status(id)
	if err != nil {
		return err
	}
	return e.Checkpoints.Ready(images, st.PID)
}

// PrepareRestore prepares a restore from this directory while the source still runs. It does not mount the root,
// because the layer is still being written.
func (e *Engine) PrepareRestore(ctx context.Context, s runtime.Spec, images string) error {
	if _, err := e.Images.Path(s.Template); err != nil { // mounts the template
		return err
	}
	if err := e.Roots.Prepare(s); err != nil {
		return err
	}
	if err := e.makeReady(ctx, s, filepath.Join(e.Dir, strconv.Itoa(s.ID), "root")); err != nil {
		return err
	}
	return e.Checkpoints.Ready(images, 0)
}

// makeReady makes cgroup, record and the host's side of the network for a restore.
func (e *Engine) makeReady(ctx context.Context, s runtime.Spec, root string) error {
	if err := e.makeCgroup(s); err != nil { // Resume sets the rest
		return err
	}
	if err := e.OCI.Prepare(s, root, e.Cgroups.Path(s.ID)); err != nil {
		return err
	}
	e.Cgroups.Expect(s.ID)
	return e.Network.Prepare(s.ID, s.NICs)
}

// background is a step that goes on while CRIU works.
type background struct{ done chan error }

func (b *background) begin(step func() error) {
	b.done = make(chan error, 1)
	go func() { b.done <- step() }()
}

// wait returns when the step has ended, if it was begun.
func (b *background) wait() error {
	if b.done == nil {
		return nil
	}
	err := <-b.done
	b.done <- err // whoever asks next learns the same
	return err
}

// Restore makes a copy of a checkpointed container here and holds it: it is frozen, its port is closed, and nothing of
// it has run when Restore returns. It stays so even if the agent dies. Resume lets it go on. Split and fill may be nil. Split changes the
// images of memory, which CRIU reads when there are namespaces and mounts. Fill is called as soon as the memory of the processes may be
// written, and goes on beside the rest.
func (e *Engine) Restore(ctx context.Context, s runtime.Spec, images string, split, fill func() error) error {
	return e.restore(ctx, s, images, restoring{split: split, fill: fill})
}

// RestoreLazily is a Restore after which processes lack memory. Whoever listens in the images folder brings it.
func (e *Engine) RestoreLazily(ctx context.Context, s runtime.Spec, images string) error {
	return e.restore(ctx, s, images, restoring{lazy: true})
}

// restoring is how one restore differs from others.
type restoring struct {
	lazy        bool
	resumed     bool // no copy stands still that could go on instead
	split, fill func() error
}

func (e *Engine) restore(ctx context.Context, s runtime.Spec, images string, how restoring) (err error) {
	var plug, splitting, filling background
	kills := e.oomKills(s.ID)
	defer func() {
		_ = splitting.wait() // CRIU was told of its error
		err = errors.Join(err, filling.wait())
		if e.oomKills(s.ID) > kills { // CRIU may not notice: it sets the limits of inner cgroups last
			err = errors.Join(errRestoreOOM, err)
		}
	}()
	if how.split != nil {
		splitting.begin(how.split)
	}
	if s.Identity, err = readIdentity(images); err != nil {
		return err
	}
	if !how.resumed {
		s.Identity = s.Identity.ForMigration(runtime.KernelID())
	}
	root, err := e.mount(ctx, s)
	if err != nil {
		return err
	}
	ct := e.describe(s, root)
	ct.Lazy = how.lazy
	ct.CPUs = func() ([]int, error) {
		// Pinned threads need the final cpuset now: before Linux 6.2, a later change of the cpuset resets their affinity.
		limits := s.Limits
		limits.MilliCPU = 0
		if err := e.Cgroups.Update(s.ID, limits); err != nil {
			return nil, err
		}
		return e.Cgroups.CPUs(s.ID)
	}
	pid, err := e.Checkpoints.Restore(ct, images, runtime.RestoreHooks{
		Namespaces: func(pid int) error {
			plug.begin(func() error { return e.plugAgain(s, pid, images, !how.resumed) })
			return nil
		},
		Connected: func() error { return errors.Join(plug.wait(), splitting.wait()) },
		Mapped: func() {
			if how.fill != nil {
				filling.begin(how.fill)
			}
		},
		Restored: func(int) error { return e.Cgroups.Hold(s.ID) },
	})
	if err := errors.Join(err, plug.wait()); err != nil {
		return err
	}
	frozen, err := e.Cgroups.Frozen(s.ID)
	if err != nil {
		return err
	}
	if !frozen {
		return errors.Join(fmt.Errorf("the restored copy of container %d was not held: %w", s.ID, runtime.ErrLetGo), e.Cgroups.KillAll(ctx, s.ID))
	}
	if err := e.Cgroups.Delegate(s.ID, s.UIDBase); err != nil {
		return err
	}
	return e.OCI.Adopt(s.ID, pid)
}

// Resume opens the network of a held copy and lets it go on. Opened is called when its first instruction is next.
func (e *Engine) Resume(ctx context.Context, s runtime.Spec, opened func()) error {
	if err := e.Network.Open(s.ID, s.NICs); err != nil {
		return err
	}
	opened()
	if err := e.Cgroups.Thaw(ctx, s.ID); err != nil {
		return err
	}
	return e.Cgroups.Update(s.ID, s.Limits)
}

// Scan reads what a checkpoint of a running container will meet.
func (e *Engine) Scan(id int) (runtime.Scan, error) {
	st, err := e.OCI.Status(id)
	if err != nil {
		return runtime.Scan{}, err
	}
	if !st.Running {
		return runtime.Scan{}, fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	pids, err := e.Cgroups.PIDs(id)
	if err != nil {
		return runtime.Scan{}, err
	}
	scan, err := e.Checkpoints.Scan(st.PID, pids)
	scan.Processes = withoutSessions(scan.Processes)
	if err == nil {
		scan.Network, err = e.Network.Immovable(id, st.PID)
	}
	if err == nil {
		scan.Memory, err = e.Footprint(id)
	}
	return scan, err
}

// Outsiders returns the processes of a container that exec has started; it may be frozen.
func (e *Engine) Outsiders(id int) ([]runtime.Process, error) {
	st, err := e.OCI.Status(id)
	if err != nil {
		return nil, err
	}
	pids, err := e.Cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	return e.Checkpoints.Outsiders(st.PID, pids), nil
}

// Databases returns the processes of a container that have an SQLite database open. The container may be frozen.
func (e *Engine) Databases(id int) ([]runtime.Process, error) {
	st, err := e.OCI.Status(id)
	if err != nil {
		return nil, err
	}
	pids, err := e.Cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	return e.Checkpoints.Databases(st.PID, pids), nil
}

// Settle returns when no checkpoint or restore with these images, begun by an agent that died, is under way any more.
func (e *Engine) Settle(ctx context.Context, images string) error {
	return e.Checkpoints.Settle(ctx, images)
}

// Broken says whether a checkpoint that did not come to its end has left code of its own inside a process of the
// container: such a process cannot go on.
func (e *Engine) Broken(id int) (bool, error) {
	pids, err := e.Cgroups.PIDs(id)
	if err != nil {
		return false, err
	}
	return e.Checkpoints.Infected(pids), nil
}
