package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
)

// Lifecycle starts and stops containers.
type Lifecycle struct {
	oci       runtime.OCI
	cgroups   runtime.Cgroups
	network   runtime.Ports
	roots     runtime.Roots
	disks     Disks
	rootFS    *RootFS
	resources *resources
	suspender *Suspender
	sessions  *session.Manager
}

// Root mounts the container's root if it is not mounted, and returns its path.
func (l *Lifecycle) Root(ctx context.Context, s runtime.Spec) (string, error) {
	return l.rootFS.mount(ctx, s)
}

// Start makes a container run: a suspended one goes on, any other boots. A running one is left alone; what a failed start
// has built is taken down again.
func (l *Lifecycle) Start(ctx context.Context, s runtime.Spec) (err error) {
	st, err := l.oci.Status(s.ID)
	if err != nil {
		return err
	}
	kept, err := l.suspender.Suspension(s.ID)
	switch {
	case err != nil:
		return err
	case st.Running && kept == "":
		return nil
	case st.Running && kept == runtime.Resuming: // a caller died before it let it go on
		return l.suspender.goOn(ctx, s)
	}
	if err := l.resources.release(ctx, s.ID); err != nil { // what a crash has left
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("start container %d: %w", s.ID, l.disks.Blame(s.ID, err)), l.resources.release(context.WithoutCancel(ctx), s.ID))
		}
	}()
	if kept == runtime.Suspended {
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
	if err := l.disks.Resize(s); err != nil {
		return err
	}
	root, err := l.rootFS.mount(ctx, s)
	if err != nil {
		return err
	}
	if err := l.roots.Personalize(s, root); err != nil {
		return err
	}
	if err := l.clean(s, root); err != nil {
		return err
	}
	if s.Mounted != nil {
		if err := s.Mounted(ctx, root); err != nil {
			return err
		}
	}
	if err := l.resources.makeCgroup(s); err != nil {
		return err
	}
	l.cgroups.Expect(s.ID)
	prepared := runtime.Beside(func() error { return l.network.Prepare(s.ID, s.NICs) })
	pid, err := l.oci.Create(ctx, s, root, l.cgroups.Path(s.ID))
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
	return l.oci.Start(ctx, s.ID)
}

// clean empties what a reboot empties and begins a new boot log. Nothing of the container runs yet, and no link in its
// root is followed out of it.
func (l *Lifecycle) clean(s runtime.Spec, path string) error {
	root, err := os.OpenRoot(path)
	if err != nil {
		return fmt.Errorf("clean the root: %w", err)
	}
	defer root.Close()
	owner := int(s.UIDBase)
	for _, d := range l.oci.Volatile() {
		err := errors.Join(l.empty(root, d.Path), root.Chmod(d.Path, d.Mode), root.Lchown(d.Path, owner, owner))
		if err != nil {
			return fmt.Errorf("empty /%s: %w", d.Path, err)
		}
	}
	if err := root.RemoveAll(bootLog); err != nil {
		return fmt.Errorf("begin the boot log: %w", err)
	}
	_ = session.InstallHelper(path) // so that exec needs no room on a full disk; it tries again
	f, err := root.OpenFile(bootLog, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o640)
	if err != nil {
		return fmt.Errorf("begin the boot log: %w", err)
	}
	defer f.Close()
	return f.Chown(owner, owner)
}

// empty leaves a folder with nothing in it but volatile ones. They stay if they are there: on a full disk they could not be made again.
func (l *Lifecycle) empty(root *os.Root, dir string) error {
	if st, err := root.Lstat(dir); err != nil || !st.IsDir() {
		return errors.Join(root.RemoveAll(dir), root.Mkdir(dir, 0o700))
	}
	entries, err := fs.ReadDir(root.FS(), dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if !slices.ContainsFunc(l.oci.Volatile(), func(d runtime.Dir) bool { return d.Path == path }) {
			err = errors.Join(err, root.RemoveAll(path))
		}
	}
	return err
}

// Stop asks init to shut down, kills what is left after the time-out, and takes everything down but the layer.
func (l *Lifecycle) Stop(ctx context.Context, id int, timeout time.Duration) error {
	if err := l.ask(ctx, id, timeout); err != nil {
		return err
	}
	return l.resources.release(ctx, id)
}

// End is the first half of a Stop: nothing runs any more, and the root is still mounted.
func (l *Lifecycle) End(ctx context.Context, id int, timeout time.Duration) error {
	if err := l.ask(ctx, id, timeout); err != nil {
		return err
	}
	if err := errors.Join(l.network.Close(id), l.cgroups.KillAll(ctx, id)); err != nil {
		return fmt.Errorf("end container %d: %w", id, err)
	}
	return nil
}

// Kill ends a container at once and takes everything down but the layer.
func (l *Lifecycle) Kill(ctx context.Context, id int) error { return l.resources.release(ctx, id) }

// bootLog is where PID 1 of a container leaves its log, below the private layer.
const bootLog = "dev/kmsg"
