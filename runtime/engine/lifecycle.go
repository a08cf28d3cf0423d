package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/engine/supervisor"
	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Lifecycle starts and stops containers.
type Lifecycle struct {
	oci       runtime.OCI
	cgroups   runtime.Cgroups
	network   runtime.Ports
	roots     runtime.Roots
	disks     Disks
	volumes   Volumes
	rootFS    *RootFS
	resources *resources
	suspender *Suspender
	sessions  *session.Manager
}

// Root mounts the container's root if it is not mounted, and returns its path.
func (l *Lifecycle) Root(ctx context.Context, s runtime.Spec) (string, error) {
	return l.rootFS.mount(ctx, s)
}

// Start resumes a suspended container and boots a stopped one. It does nothing if the container runs. After a failure
// it releases what it has created.
func (l *Lifecycle) Start(ctx context.Context, s runtime.Spec) (err error) {
	st, err := l.oci.Status(s.ID)
	if err != nil {
		return err
	}
	suspension, err := l.suspender.Suspension(s.ID)
	switch {
	case err != nil:
		return err
	case st.Running && suspension == "":
		return nil
	case st.Running && suspension == runtime.Resuming: // the previous agent died before thawing it
		return l.suspender.finishResume(ctx, s)
	}
	if err := l.resources.release(ctx, s.ID); err != nil { // leftovers of a crash
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("failed to start container %d: %w", s.ID, l.disks.ClassifyDiskFull(s.ID, err)),
				l.resources.release(context.WithoutCancel(ctx), s.ID))
		}
	}()
	if suspension == runtime.Suspended {
		return l.suspender.resume(ctx, s)
	}
	if err := l.suspender.DropMemory(ctx, s.ID); err != nil {
		return err
	}
	return l.boot(ctx, s)
}

// boot starts a container from its disk.
func (l *Lifecycle) boot(ctx context.Context, s runtime.Spec) error {
	s.Identity = nil
	if s.Application != nil {
		s.Init = supervisor.Command(*s.Application)
	}
	if err := l.disks.Resize(s); err != nil {
		return err
	}
	root, err := l.rootFS.mountForBoot(ctx, s)
	if err != nil {
		return err
	}
	// A container with a full disk must start, also if a restore or a new name makes the boot write more than it frees.
	err = l.disks.WithHeadroom(s.ID, func() error {
		if err := l.resetVolatile(s, root); err != nil {
			return err
		}
		if err := l.rootFS.setRootLogin(s, root); err != nil {
			return err
		}
		return l.roots.Personalize(s, root) // after resetVolatile, because it writes to /run
	})
	if err != nil {
		return err
	}
	if s.Mounted != nil {
		if err := s.Mounted(ctx, root); err != nil {
			return err
		}
	}
	if err := l.volumes.Seed(ctx, s, root); err != nil { // after Personalize, whose files a volume may cover
		return err
	}
	limits := s.Limits
	if limits.RAM > 0 {
		s.Limits.RAM = max(limits.RAM, runcRAM)
	}
	if err := l.resources.createCgroup(s); err != nil {
		return err
	}
	l.cgroups.Expect(s.ID)
	prepared := wait.Async(func() error { return l.network.Prepare(s.ID, s.NICs) })
	takeBack := l.roots.TmpfsDevices(s).Lend()
	pid, err := l.oci.Create(ctx, s, root, l.cgroups.Path(s.ID))
	takeBack()
	if err := errors.Join(err, prepared()); err != nil {
		return err
	}
	if err := l.cgroups.Delegate(s.ID, s.UIDBase); err != nil {
		return err
	}
	if err := l.network.Plug(s.ID, pid, s.NICs, false); err != nil {
		return err
	}
	if err := l.cgroups.Update(s.ID, s.Limits); err != nil {
		return err
	}
	err = l.oci.Start(ctx, s.ID)
	if err == nil && limits != s.Limits {
		err = l.lowerMemory(s.ID, limits)
	}
	if err != nil || s.Application == nil {
		return err
	}
	return awaitApplication(ctx, l.oci, l.disks, s)
}

// runcRAM is the lowest memory limit during a boot, in bytes. runc needs more than a small init.
const runcRAM = 16 << 20

// lowerMemory applies a memory limit below runcRAM. It waits a little for init to replace runc.
func (l *Lifecycle) lowerMemory(id int, limits runtime.Limits) error {
	for deadline := time.Now().Add(2 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		if err := l.cgroups.Update(id, limits); !errors.Is(err, unix.EBUSY) {
			return err
		} else if time.Now().After(deadline) {
			return runtime.UnsupportedError("its processes need more than its memory limit; raise --ram")
		}
	}
}

// resetVolatile empties the volatile directories and creates a new boot log. It runs before the container does, and
// follows no link out of the root.
func (l *Lifecycle) resetVolatile(s runtime.Spec, path string) error {
	root, err := os.OpenRoot(path)
	if err != nil {
		return fmt.Errorf("failed to open the container's root: %w", err)
	}
	defer root.Close()
	owner := int(s.UIDBase)
	for _, d := range l.oci.Volatile() {
		st, err := root.Lstat(d.Path)
		isDir := err == nil && st.IsDir()
		if isDir && s.Application != nil && strings.HasPrefix(d.Path, "run") {
			continue // an application expects the directories that its image has there, since no init creates them
		}
		if err := l.resetDir(root, d, owner); err != nil {
			return fmt.Errorf("failed to empty /%s: %w", d.Path, err)
		}
	}
	_, _ = session.InstallHelper(path) // so that exec works on a full disk; Exec retries it
	if s.Application != nil {
		return prepareApplication(root, owner)
	}
	f, err := createLog(root, owner)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), supervisor.Remove(root))
}

// createLog replaces the boot log with an empty one.
func createLog(root *os.Root, owner int) (f *os.File, err error) {
	if err = root.RemoveAll(bootLog); err == nil {
		f, err = root.OpenFile(bootLog, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o640)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to create the boot log: %w", err)
	}
	if err := f.Chown(owner, owner); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// resetDir empties a volatile directory and sets its mode and owner.
func (l *Lifecycle) resetDir(root *os.Root, d runtime.Dir, owner int) error {
	if err := l.emptyDir(root, d.Path); err != nil {
		return err
	}
	if err := root.Chmod(d.Path, d.Mode); err != nil {
		return err
	}
	return root.Lchown(d.Path, owner, owner)
}

// emptyDir deletes everything in dir except volatile directories, which could not be recreated on a full disk.
func (l *Lifecycle) emptyDir(root *os.Root, dir string) error {
	if st, err := root.Lstat(dir); err != nil || !st.IsDir() {
		if err := root.RemoveAll(dir); err != nil {
			return err
		}
		return root.Mkdir(dir, 0o700)
	}
	var first error
	for entry, err := range rootdir.Entries(root, dir) {
		if err != nil {
			return err
		}
		path := filepath.Join(dir, entry.Name())
		if !slices.ContainsFunc(l.oci.Volatile(), func(d runtime.Dir) bool { return d.Path == path }) {
			first = cmp.Or(first, root.RemoveAll(path))
		}
	}
	return first
}

// Stop asks init to shut down, kills what remains after the timeout, and releases everything but the layer.
func (l *Lifecycle) Stop(ctx context.Context, id int, timeout time.Duration) error {
	if err := l.shutDown(ctx, id, timeout); err != nil {
		return err
	}
	return l.resources.release(ctx, id)
}

// StopProcesses is the first half of Stop: the processes exit, but the root stays mounted.
func (l *Lifecycle) StopProcesses(ctx context.Context, id int, timeout time.Duration) error {
	if err := l.shutDown(ctx, id, timeout); err != nil {
		return err
	}
	if err := errors.Join(l.network.Close(id), l.cgroups.KillAll(ctx, id)); err != nil {
		return fmt.Errorf("failed to kill container %d: %w", id, err)
	}
	return nil
}

// Kill kills a container at once and releases everything but the layer.
func (l *Lifecycle) Kill(ctx context.Context, id int) error { return l.resources.release(ctx, id) }

// bootLog is the path of init's log in the private layer.
const bootLog = "dev/kmsg"
