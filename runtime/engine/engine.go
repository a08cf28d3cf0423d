// Package engine puts one host's adapters together: it makes a container run out of its template, private layer,
// cgroup, network card and OCI runtime, ends it, and checkpoints and restores it. It knows the adapters only by the
// contracts of package runtime, and nothing of the cluster.
//
// The one rule for callers: calls for the same container do not overlap.
package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Engine runs the containers of one host.
type Engine struct {
	Images      runtime.Images
	Roots       runtime.Roots
	Network     runtime.Network
	Cgroups     runtime.Cgroups
	OCI         runtime.OCI
	Checkpoints runtime.Checkpointer
	Inside      func(root string, uidBase uint32) (runtime.Inside, error)
	Dir         string // one folder per container: Dir/<id>

	gates   gates
	waits   sync.Map // CTID -> runtime.Waits, from Freeze to Thaw
	pauses  pauses
	watched sync.Map // CTID -> what Checkpoints.Watching has returned, from BeginCheckpoint to Freeze
}

// bootLog is where PID 1 of a container leaves its log, below the private layer.
const bootLog = "dev/kmsg"

// Setup makes what all containers share (idempotent).
func (e *Engine) Setup(ctx context.Context) error {
	if err := os.MkdirAll(e.Dir, 0o711); err != nil {
		return fmt.Errorf("make the containers' folder: %w", err)
	}
	if err := errors.Join(e.reserveIdentities(), e.endPauses(ctx)); err != nil {
		return err
	}
	if err := e.Network.Setup(ctx); err != nil {
		return err
	}
	return e.Checkpoints.Warm(ctx)
}

// Start makes a container run: a suspended one goes on, any other boots. A running one is left alone; what a failed start
// has built is taken down again.
func (e *Engine) Start(ctx context.Context, s runtime.Spec) (err error) {
	st, err := e.OCI.Status(s.ID)
	if err != nil {
		return err
	}
	kept, err := e.Suspension(s.ID)
	switch {
	case err != nil:
		return err
	case st.Running && kept == "":
		return nil
	case st.Running && kept == runtime.Resuming: // a caller died before it let it go on
		return e.goOn(ctx, s)
	}
	if err := e.release(ctx, s.ID); err != nil { // what a crash has left
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("start container %d: %w", s.ID, e.Blame(s.ID, err)), e.release(context.WithoutCancel(ctx), s.ID))
		}
	}()
	if kept == runtime.Suspended {
		return e.resume(ctx, s)
	}
	if err := e.DropMemory(ctx, s.ID); err != nil {
		return err
	}
	return e.boot(ctx, s)
}

// boot starts a container from its disk.
func (e *Engine) boot(ctx context.Context, s runtime.Spec) error {
	s.Identity = nil
	if err := e.Roots.Resize(s); err != nil {
		return err
	}
	root, err := e.mount(ctx, s)
	if err != nil {
		return err
	}
	if err := e.Roots.Personalize(s, root); err != nil {
		return err
	}
	if err := e.clean(s, root); err != nil {
		return err
	}
	if s.Mounted != nil {
		if err := s.Mounted(ctx, root); err != nil {
			return err
		}
	}
	if err := e.makeCgroup(s); err != nil {
		return err
	}
	e.Cgroups.Expect(s.ID)
	prepared := runtime.Beside(func() error { return e.Network.Prepare(s.ID, s.NICs) })
	pid, err := e.OCI.Create(ctx, s, root, e.Cgroups.Path(s.ID))
	if err := errors.Join(err, prepared()); err != nil {
		return err
	}
	if err := e.Cgroups.Delegate(s.ID, s.UIDBase); err != nil {
		return err
	}
	if err := e.Network.Plug(s.ID, pid, s.NICs, false); err != nil {
		return err
	}
	if err := e.Cgroups.Update(s.ID, s.Limits); err != nil {
		return err
	}
	return e.OCI.Start(ctx, s.ID)
}

// makeCgroup makes the container's cgroup with all limits but that of CPU time. What runc and CRIU do in there before the container
// runs must not wait for time of its own, which may be a hundredth of a core; an Update sets it.
func (e *Engine) makeCgroup(s runtime.Spec) error {
	limits := s.Limits
	limits.MilliCPU, limits.CPUCount = 0, 0
	return e.Cgroups.Create(s.ID, limits, s.UIDBase)
}

// mount makes the container's root and returns its path.
func (e *Engine) mount(ctx context.Context, s runtime.Spec) (string, error) {
	template, err := e.Images.Path(s.Template)
	if err != nil {
		return "", err
	}
	return e.Roots.Mount(ctx, s, template)
}

// clean empties what a reboot empties and begins a new boot log. Nothing of the container runs yet, and no link in its
// root is followed out of it.
func (e *Engine) clean(s runtime.Spec, path string) error {
	root, err := os.OpenRoot(path)
	if err != nil {
		return fmt.Errorf("clean the root: %w", err)
	}
	defer root.Close()
	owner := int(s.UIDBase)
	for _, d := range e.OCI.Volatile() {
		err := errors.Join(e.empty(root, d.Path), root.Chmod(d.Path, d.Mode), root.Lchown(d.Path, owner, owner))
		if err != nil {
			return fmt.Errorf("empty /%s: %w", d.Path, err)
		}
	}
	if err := root.RemoveAll(bootLog); err != nil {
		return fmt.Errorf("begin the boot log: %w", err)
	}
	_ = putProgram(path) // so that exec needs no room on a full disk; it tries again
	f, err := root.OpenFile(bootLog, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o640)
	if err != nil {
		return fmt.Errorf("begin the boot log: %w", err)
	}
	defer f.Close()
	return f.Chown(owner, owner)
}

// empty leaves a folder with nothing in it but volatile ones. They stay if they are there: on a full disk they could not be made again.
func (e *Engine) empty(root *os.Root, dir string) error {
	if st, err := root.Lstat(dir); err != nil || !st.IsDir() {
		return errors.Join(root.RemoveAll(dir), root.Mkdir(dir, 0o700))
	}
	entries, err := fs.ReadDir(root.FS(), dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if !slices.ContainsFunc(e.OCI.Volatile(), func(d runtime.Dir) bool { return d.Path == path }) {
			err = errors.Join(err, root.RemoveAll(path))
		}
	}
	return err
}

// Log opens a container's boot log; fs.ErrNotExist when there is none.
func (e *Engine) Log(id int) (*os.File, error) {
	f, err := e.written(id, bootLog)
	if err != nil {
		return nil, fmt.Errorf("open the boot log of container %d: %w", id, err)
	}
	return f, nil
}

// written opens a file that a container has written. It may have put anything in its place: no link is followed, and what is no
// plain file is refused.
func (e *Engine) written(id int, path string) (*os.File, error) {
	layer, err := e.Roots.Look(id)
	if err != nil {
		return nil, err
	}
	defer layer.Close()
	fd, err := unix.Openat2(int(layer.Fd()), path, &unix.OpenHow{
		Flags: unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), path)
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		f.Close()
		return nil, fmt.Errorf("/%s is no plain file any more", path)
	}
	return f, nil
}

// Stop asks init to shut down, kills what is left after the time-out, and takes everything down but the layer.
func (e *Engine) Stop(ctx context.Context, id int, timeout time.Duration) error {
	if err := e.ask(ctx, id, timeout); err != nil {
		return err
	}
	return e.release(ctx, id)
}

// End is the first half of a Stop: nothing runs any more, and the root is still mounted.
func (e *Engine) End(ctx context.Context, id int, timeout time.Duration) error {
	if err := e.ask(ctx, id, timeout); err != nil {
		return err
	}
	if err := errors.Join(e.Network.Close(id), e.Cgroups.KillAll(ctx, id)); err != nil {
		return fmt.Errorf("end container %d: %w", id, err)
	}
	return nil
}

// Kill ends a container at once and takes everything down but the layer.
func (e *Engine) Kill(ctx context.Context, id int) error { return e.release(ctx, id) }

// Destroy removes everything of a container from this host (idempotent).
func (e *Engine) Destroy(ctx context.Context, id int) error {
	if err := errors.Join(e.release(ctx, id), e.settleSaved(ctx, id)); err != nil {
		return err
	}
	return e.forget(id)
}

// forget deletes what is left of a container that was taken down.
func (e *Engine) forget(id int) error {
	if err := errors.Join(e.Network.Forget(id), e.Roots.Remove(id)); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(e.Dir, strconv.Itoa(id))); err != nil {
		return fmt.Errorf("remove container %d: %w", id, err)
	}
	return nil
}

// Park kills a container and removes it from this host, but keeps its layer. It returns the bytes that the layer and
// the named volumes take.
func (e *Engine) Park(ctx context.Context, id int, volumes []string) (int64, error) {
	if err := errors.Join(e.release(ctx, id), e.settleSaved(ctx, id)); err != nil {
		return 0, err
	}
	bytes, err := e.Roots.Park(id, volumes)
	if err != nil {
		return 0, err
	}
	return bytes, e.forget(id)
}

// Unpark makes the kept layer the layer of a container that is not on this host.
func (e *Engine) Unpark(id int) error { return e.Roots.Unpark(id) }

// DropParked deletes the layer that is aside (idempotent).
func (e *Engine) DropParked(id int) error { return e.Roots.DropParked(id) }

// release takes down what a running container consists of: its port first, so that nothing of a dying copy gets out,
// then processes, records, cgroup and mounts. All of it is idempotent; every step is tried.
func (e *Engine) release(ctx context.Context, id int) error {
	e.gates.leave(id)
	e.waits.Delete(id)
	if err := errors.Join(e.Network.Close(id), e.Cgroups.KillAll(ctx, id)); err != nil {
		return fmt.Errorf("end container %d: %w", id, err)
	}
	unplugged := runtime.Beside(func() error { return e.Network.Unplug(id) }) // it mostly waits for the kernel
	err := errors.Join(e.OCI.Forget(id), e.Cgroups.Remove(id), unplugged(), e.Roots.Unmount(id))
	if err != nil {
		return fmt.Errorf("take down container %d: %w", id, err)
	}
	return nil
}

// Status says what the kernel knows of a container.
func (e *Engine) Status(id int) (runtime.Status, error) {
	st, err := e.OCI.Status(id)
	if err != nil || !st.Running {
		st.Left = err == nil && e.Roots.Mounted(id) // that is what goes last
		return st, err
	}
	st.Frozen, err = e.Cgroups.Frozen(id)
	return st, err
}

// List returns the CTIDs that have left any trace on this host.
func (e *Engine) List() ([]int, error) {
	entries, err := os.ReadDir(e.Dir)
	if err != nil {
		return nil, fmt.Errorf("list the containers of this host: %w", err)
	}
	var ids []int
	for _, entry := range entries {
		if id, err := strconv.Atoi(entry.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// AllPIDs are those of all processes in containers.
func (e *Engine) AllPIDs() (all []int, err error) {
	ids, err := e.List()
	for _, id := range ids {
		pids, _ := e.Cgroups.PIDs(id) // none: it does not run
		all = append(all, pids...)
	}
	return all, err
}

// Update changes limits, all or nothing. A container that does not run gets them at its next start.
func (e *Engine) Update(id int, l runtime.Limits) error {
	if st, err := e.OCI.Status(id); err != nil || !st.Running {
		return err
	}
	old, err := e.Network.Shape(id, l.Net)
	if err != nil {
		return err
	}
	err = e.Roots.Limit(id, l.Disk) // a larger one stays until the next start if the rest fails
	if err == nil {
		err = e.Cgroups.Update(id, l)
	}
	if err != nil {
		_, undo := e.Network.Shape(id, old)
		return errors.Join(err, undo)
	}
	return nil
}

// Flushed says whether somebody has taken this host's rules for containers away: each needs to be connected again then.
func (e *Engine) Flushed(ctx context.Context) (bool, error) { return e.Network.Flushed(ctx) }

// Reach tells the host's network where containers are.
func (e *Engine) Reach(r runtime.Reach) error { return e.Network.Reach(r) }

// Connect makes the NICs of a running container these. One that does not run gets them at its next start.
func (e *Engine) Connect(id int, nics []runtime.NIC) error {
	st, err := e.OCI.Status(id)
	if err != nil || !st.Running {
		return err
	}
	return e.Network.Change(id, st.PID, nics)
}

// DiskUsage measures a container's private layer; fs.ErrNotExist when there is none.
func (e *Engine) DiskUsage(id int) (runtime.DiskUsage, error) { return e.Roots.Usage(id) }

// Traffic says what went through a container's NICs since it came to this host.
func (e *Engine) Traffic(id int) (runtime.Traffic, error) { return e.Network.Traffic(id) }

// Usage says what a container uses now.
func (e *Engine) Usage(id int) (u runtime.Usage, err error) {
	if u, err = e.Cgroups.Usage(id); err != nil {
		return u, err
	}
	if t, err := e.Network.Traffic(id); err == nil { // else it is not counted
		u.Received, u.Sent = t.LocalIn+t.OutsideIn, t.LocalOut+t.OutsideOut
	}
	return u, nil
}

// CPUTime is the CPU time of a running container, microseconds.
func (e *Engine) CPUTime(id int) (int64, error) { return e.Cgroups.CPUTime(id) }

// Pressure says how long processes of this host have waited; nil: its kernel does not measure it.
func (e *Engine) Pressure() *runtime.Pressure { return e.Cgroups.Pressure() }

// DiskFull returns runtime.ErrOwnDisk or ErrOwnFiles if a container's private layer has reached its limit.
func (e *Engine) DiskFull(id int) error { return e.Roots.Full(id) }

// Beans counts what a container uses, and how often it met a limit.
func (e *Engine) Beans(id int) ([]runtime.Bean, error) { return e.Cgroups.Beans(id) }

// Wait returns when the container's init has ended, or with the context's error.
func (e *Engine) Wait(ctx context.Context, id int) error {
	st, err := e.OCI.Status(id)
	if err != nil || !st.Running {
		return err
	}
	return waitPID(ctx, st.PID)
}
