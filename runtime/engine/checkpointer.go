package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Checkpointer freezes containers and writes their memory to disk.
type Checkpointer struct {
	dir        dataDir
	oci        runtime.OCI
	cgroups    *sharedFreezer
	network    runtime.Network
	criu       runtime.Checkpointer
	inspector  *Inspector
	scanner    *scanner
	identities *identities
	rootFS     *RootFS
	resources  *resources
	sessions   *session.Manager
	prover     *prover
	machine    machine
	waits      *sync.Map // CTID -> runtime.Waits, from Freeze to Thaw

	pauses  wait.Locks[int]
	watched sync.Map // CTID -> result of criu.Watching, from BeginCheckpoint to Freeze
}

// MemoryDir returns the directory for the memory of a suspended container. Renaming a complete checkpoint to it marks
// the container as suspended.
func (c *Checkpointer) MemoryDir(id int) string { return filepath.Join(c.dir.saved(id), memory) }

// CheckRestore returns the errors of formatversion.CheckCheckpoint, and a runtime.WrongHostError unless the saved
// processes can continue on this host. It returns nil if there is no such checkpoint.
func (c *Checkpointer) CheckRestore(images string) error {
	if !exists(images) {
		return nil
	}
	return c.machine.checkRestore(images)
}

// machine holds the properties of this host on which saved processes depend.
type machine struct {
	cpu         runtime.CPUClass
	kernelLacks []string
}

func (m machine) checkRestore(images string) error {
	if err := formatversion.CheckCheckpoint(images); err != nil {
		return err
	}
	if err := checkpoint.CheckKernel(images, m.kernelLacks); err != nil {
		return err
	}
	return checkpoint.CheckCPUClass(images, m.cpu)
}

// ClearImages deletes a checkpoint directory once CRIU no longer uses it (idempotent).
func (c *Checkpointer) ClearImages(ctx context.Context, images string) error {
	if _, err := os.Lstat(images); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := c.criu.WaitForCRIU(ctx, images); err != nil {
		return err
	}
	if err := os.RemoveAll(images); err != nil {
		return fmt.Errorf("failed to delete a checkpoint: %w", err)
	}
	return nil
}

// CRIU cannot dump a vfork, a line that the journal has not read, or an unread inotify event. Busy servers are often in
// such a state for a moment, and for longer while the journal restarts.
// Freeze then thaws the container briefly and tries again.
const (
	freezeTries = 60                   // 3.5 s
	retryDelay  = 2 * time.Millisecond // multiplied by the number of the attempt
)

// Freeze freezes the processes of a container and closes its ports. Exec sessions are reparented to the container's
// init and pause until Thaw.
func (c *Checkpointer) Freeze(ctx context.Context, id int) error { return c.freeze(ctx, id, true) }

// FreezeForFiles is Freeze for a caller that saves no memory. It does not wait for a state that CRIU can dump, which
// takes long after a boot, because systemd then leaves the inotify events about its mounts unread.
func (c *Checkpointer) FreezeForFiles(ctx context.Context, id int) error {
	return c.freeze(ctx, id, false)
}

func (c *Checkpointer) freeze(ctx context.Context, id int, forDump bool) error {
	if c.cgroups.paused(id) { // its exec sessions and pending connections could not settle
		return fmt.Errorf("failed to freeze container %d: %w", id, runtime.ErrFenced)
	}
	if err := c.sessions.Pause(ctx, id); err != nil {
		return fmt.Errorf("failed to freeze container %d: %w", id, err)
	}
	defer c.pauses.Lock(id)() // WhileFrozen must not thaw what is frozen here
	watched, _ := c.watched.LoadAndDelete(id)
	unread, watching := watched.(func() bool)
	if forDump && !watching {
		pids, _ := c.cgroups.PIDs(id)
		unread = c.criu.Watching(pids)
	}
	if !forDump {
		return c.freezeWhen(ctx, id, func() bool { return true })
	}
	hold, err := c.holdConnections(id)
	if err != nil {
		return fmt.Errorf("failed to freeze container %d: %w", id, err)
	}
	settled := func() bool { return !c.unsettled(id) && !unread() && !hold.Pending() }
	if err := errors.Join(c.freezeWhen(ctx, id, settled), hold.Release()); err != nil {
		return err
	}
	frozen, _ := c.cgroups.PIDs(id)
	if err := c.criu.Quiesce(frozen); err != nil {
		return fmt.Errorf("failed to freeze container %d: %w", id, err)
	}
	return nil
}

func (c *Checkpointer) holdConnections(id int) (runtime.ConnectionHold, error) {
	st, err := c.oci.Status(id)
	if err != nil {
		return nil, err
	}
	pids, _ := c.cgroups.PIDs(id) // the freeze reports a missing cgroup
	return c.criu.HoldConnections(st.PID, pids)
}

// freezeWhen freezes the container and closes its ports. It thaws and tries again while the container is not settled.
func (c *Checkpointer) freezeWhen(ctx context.Context, id int, settled func() bool) error {
	waits := c.waitsOf(id)
	for try := 1; ; try++ {
		pids, _ := c.cgroups.PIDs(id) // the freeze reports a missing cgroup
		waits.Record(pids)
		if err := c.cgroups.Freeze(ctx, id); err != nil {
			return fmt.Errorf("failed to freeze container %d: %w", id, err)
		}
		waits.Frozen()
		if settled() || try == freezeTries {
			break // the dump reports whatever still blocks it
		}
		if err := c.thaw(ctx, id); err != nil {
			return fmt.Errorf("failed to retry the freeze of container %d: %w", id, err)
		}
		if wait.Sleep(ctx, time.Duration(try)*retryDelay) != nil {
			return fmt.Errorf("failed to retry the freeze of container %d: %w", id, ctx.Err())
		}
	}
	if err := c.network.Close(id); err != nil {
		return fmt.Errorf("failed to close the port of container %d: %w", id, err)
	}
	return nil
}

// unsettled reports whether the container was frozen in a transient state that cannot be dumped.
func (c *Checkpointer) unsettled(id int) bool {
	pids, err := c.cgroups.PIDs(id)
	if err != nil || len(pids) == 0 {
		return false
	}
	waits, err := c.criu.Unsettled(pids[0], pids)
	return err == nil && waits
}

// AssertFrozen freezes the container again if a killed CRIU has thawed it. It reports whether that had happened, in
// which case the checkpoint may be out of date.
func (c *Checkpointer) AssertFrozen(ctx context.Context, id int) (thawed bool, err error) {
	frozen, err := c.cgroups.Frozen(id)
	if err != nil {
		return false, err
	}
	if !frozen {
		if err := c.cgroups.Freeze(ctx, id); err != nil {
			return true, fmt.Errorf("failed to freeze container %d again: %w", id, err)
		}
	}
	return !frozen, nil
}

// Thaw reopens the ports of a frozen container and resumes it.
func (c *Checkpointer) Thaw(ctx context.Context, s runtime.Spec) error {
	defer c.sessions.Resume(s.ID)
	defer c.waits.Delete(s.ID)
	return errors.Join(c.network.Open(s.ID, s.NICs), c.thaw(ctx, s.ID))
}

// thaw thaws the cgroup so that no waiting thread notices the freeze or a dump.
func (c *Checkpointer) thaw(ctx context.Context, id int) error {
	var pids []int
	if frozen, _ := c.cgroups.Frozen(id); frozen { // the thaw reports a missing cgroup
		pids, _ = c.cgroups.PIDs(id)
	}
	return c.cgroups.thawWith(id, func() error {
		return c.waitsOf(id).Thaw(pids, func() error { return c.cgroups.Cgroups.Thaw(ctx, id) })
	})
}

func (c *Checkpointer) waitsOf(id int) runtime.Waits {
	waits, _ := c.waits.LoadOrStore(id, c.criu.Waits())
	return waits.(runtime.Waits)
}

// BeginCheckpoint does the part of a checkpoint that is possible while the container runs.
func (c *Checkpointer) BeginCheckpoint(s runtime.Spec, root, images string, server *runtime.Pages, lazy bool) error {
	ct, pid, err := c.describeRunning(s, root, server, lazy)
	if err != nil {
		return err
	}
	if err := c.identities.save(s, images, false); err != nil {
		return err
	}
	pids, err := ct.PIDs()
	if err != nil {
		return err
	}
	c.watched.Store(s.ID, c.criu.Watching(pids))
	if err := c.criu.Begin(ct, pid, images); err != nil {
		return err
	}
	return c.saveSysctls(pid, images) // last, because a change between this and the freeze is lost
}

func (c *Checkpointer) dump(
	s runtime.Spec, root, images string, server *runtime.Pages, lazy bool, ready func(),
) ([]runtime.StepTime, error) {
	ct, pid, err := c.describeRunning(s, root, server, lazy)
	if err != nil {
		return nil, err
	}

	saved := wait.Async(func() error { return c.saveEnvironment(s, pid, images) })
	var edited error
	times, err := c.criu.Dump(ct, pid, images, func() {
		edited = c.waitsOf(s.ID).Save(images)
		complete := edited == nil && saved() == nil
		if complete && ready != nil {
			ready()
		}
	})
	return times, errors.Join(err, edited, saved())
}

func (c *Checkpointer) saveKernelNeeds(id int, images string) error {
	needs, err := c.scanner.kernelNeeds(id)
	if err != nil || len(needs) == 0 {
		return err
	}
	return checkpoint.KernelNeeds.Write(images, needs)
}

// saveEnvironment adds to a checkpoint what the engine checks or sets up for a restore, outside of CRIU.
func (c *Checkpointer) saveEnvironment(s runtime.Spec, pid int, images string) error {
	if err := c.saveNetworkState(s, pid, images); err != nil {
		return err
	}
	if err := c.identities.save(s, images, false); err != nil {
		return err
	}
	if err := checkpoint.CPUClass.Write(images, c.machine.cpu); err != nil {
		return err
	}
	return formatversion.Checkpoint.RaiseNoSync(images, formatversion.Checkpoint.Newest())
}

// describeRunning returns the description of a running container for CRIU, and the pid of its init.
func (c *Checkpointer) describeRunning(
	s runtime.Spec, root string, server *runtime.Pages, lazy bool,
) (ct runtime.Checkpoint, pid int, err error) {
	st, err := c.oci.Status(s.ID)
	if err == nil && !st.Running {
		err = fmt.Errorf("container %d: %w", s.ID, runtime.ErrNotRunning)
	}
	if err != nil {
		return ct, 0, err
	}
	ct = c.resources.describe(s, root)
	ct.Pages = server
	ct.Lazy = lazy
	return ct, st.PID, nil
}
