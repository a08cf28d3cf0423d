package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/hotplug"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Mounter changes the mounts of running containers. The spec has all mounts, also those that the paths name. Its
// methods change all of those or none, and can be repeated after a crash.
type Mounter struct {
	oci          runtime.OCI
	cgroups      runtime.Cgroups
	roots        runtime.Roots
	volumes      Volumes
	rootFS       *RootFS
	checkpointer *Checkpointer
}

// mountChange is one call of a Mounter.
type mountChange struct {
	*Mounter
	spec    runtime.Spec
	guest   hotplug.Guest
	changed []runtime.DirMount // each after those that enclose it
	kept    []runtime.DirMount

	mayHaveAny bool // Attach may have given the processes one of changed, in this call or an earlier one
}

func (m *Mounter) begin(ctx context.Context, s runtime.Spec, paths []string) (c mountChange, err error) {
	st, err := m.oci.Status(s.ID)
	if err != nil {
		return c, err
	}
	if !st.Running {
		return c, fmt.Errorf("container %d: %w", s.ID, runtime.ErrNotRunning)
	}
	c = mountChange{Mounter: m, spec: s}
	for _, f := range s.Mounts {
		if slices.Contains(paths, f.Path) {
			c.changed = append(c.changed, f)
		} else {
			c.kept = append(c.kept, f)
		}
	}
	slices.SortFunc(c.changed, func(a, b runtime.DirMount) int { return strings.Compare(a.Path, b.Path) })
	c.guest = hotplug.Guest{
		Init: st.PID, UIDBase: s.UIDBase, Mounts: s.Mounts,
		Processes: func() ([]int, error) { return m.cgroups.PIDs(s.ID) },
	}
	for _, d := range m.oci.Volatile() {
		c.guest.BootMounts = append(c.guest.BootMounts, "/"+d.Path)
	}
	for _, d := range nested.Dirs() {
		c.guest.BootMounts = append(c.guest.BootMounts, d.Path())
	}
	_, _ = c.mountOnHost(ctx, c.kept...) // an older agent used other mount points; a fault of theirs does not matter
	c.guest.Root, err = c.mountOnHost(ctx)
	return c, err
}

// mountOnHost mounts some volumes and host directories next to the root, and returns the path of that.
func (c mountChange) mountOnHost(ctx context.Context, mounts ...runtime.DirMount) (string, error) {
	s := c.spec
	s.Mounts = mounts
	return c.rootFS.mount(ctx, s)
}

// Attached returns how many of some mounts the processes of a container have. After an error, they may have any.
func (m *Mounter) Attached(s runtime.Spec, paths []string) (int, error) {
	st, err := m.oci.Status(s.ID)
	if err != nil || !st.Running {
		return 0, err
	}
	guest := hotplug.Guest{Init: st.PID, Root: m.checkpointer.dir.root(s.ID)}
	isOther := func(f runtime.DirMount) bool { return !slices.Contains(paths, f.Path) }
	attached, _, err := guest.Partition(slices.DeleteFunc(slices.Clone(s.Mounts), isOther))
	return len(attached), err
}

// Attach gives mounts to the processes of a container, and returns how long they were frozen. It calls s.Mounted once
// the volumes exist. After an error other than runtime.ErrStillMounted, the processes have none of the mounts.
func (m *Mounter) Attach(ctx context.Context, s runtime.Spec, paths []string) (pause time.Duration, err error) {
	c, err := m.begin(ctx, s, paths)
	if err != nil {
		return 0, err
	}
	earlier, missing, err := c.guest.Partition(c.changed)
	if err != nil {
		return 0, errors.Join(runtime.ErrStillMounted, err)
	}
	c.keepCopies(earlier)
	if len(missing) == 0 {
		return 0, nil
	}
	c.mayHaveAny = len(earlier) > 0
	if err = c.prepare(ctx); err == nil {
		// A write between the copy to a new volume and its mount would be hidden.
		frozen := time.Now()
		err = m.checkpointer.WhileFrozen(ctx, s.ID, func() error { return c.attach(ctx) })
		pause = time.Since(frozen)
	}
	if err == nil {
		return pause, nil
	}
	if left := c.undoAttach(); left != nil {
		return pause, errors.Join(runtime.ErrStillMounted, err, left)
	}
	return pause, errors.Join(err, m.roots.KeepMounts(s.ID, c.kept))
}

func (c mountChange) undoAttach() (err error) {
	if !c.mayHaveAny {
		return nil
	}
	if c.changed, _, err = c.guest.Partition(c.changed); err != nil {
		return err
	}
	return c.detach()
}

// prepare does the part of Attach that the processes do not notice.
func (c mountChange) prepare(ctx context.Context) error {
	for _, f := range c.changed {
		_ = c.volumes.Resize(f, false) // Updater.ResizeVolume follows, and reports an error that lasts
	}
	root, err := c.mountOnHost(ctx, c.changed...)
	if err != nil {
		return err
	}
	if err := c.spec.Mounted(ctx, root); err != nil {
		return err
	}
	return c.cgroups.Update(c.spec.ID, c.spec.Limits) // the I/O limits name each device
}

func (c *mountChange) attach(ctx context.Context) error {
	_, missing, err := c.guest.Partition(c.changed)
	if err != nil {
		return err
	}
	var paths []string
	for _, f := range missing {
		isInside := func(outer string) bool { return strings.HasPrefix(f.Path, outer+"/") }
		err := c.guest.CheckCoverable(f.Path)
		if err == nil && !slices.ContainsFunc(paths, isInside) {
			err = c.guest.MakeMountPoint(f.Path)
		}
		if err != nil {
			return err
		}
		paths = append(paths, f.Path)
	}
	c.mayHaveAny = true
	seed := func() error { return c.volumes.SeedTogether(ctx, c.spec, c.guest.Root, paths) }
	if err := c.guest.Attach(missing, seed); err != nil {
		return err
	}
	c.keepCopies(missing)
	return nil
}

// keepCopies ignores a volume that cannot be written, because the processes have it anyway. Detach tries again.
func (c mountChange) keepCopies(attached []runtime.DirMount) { _ = c.volumes.KeepCopies(attached) }

// Detach takes mounts from the processes of a container, and returns how long they were frozen. It returns a
// runtime.UnsupportedError that names the users of one that is busy.
func (m *Mounter) Detach(ctx context.Context, s runtime.Spec, paths []string) (time.Duration, error) {
	c, err := m.begin(ctx, s, paths)
	if err != nil {
		return 0, err
	}
	if err := c.checkUncoversNoEngine(); err != nil {
		return 0, err
	}
	for _, f := range c.changed {
		_, _ = c.mountOnHost(ctx, f) // for a repeated call; a host directory that is gone must not prevent this one
		if f.IsLocalVolume() {
			_ = atomicfile.SyncFS(runtime.MountPoint(c.guest.Root, f)) // it only shortens the freeze
		}
	}
	c.keepCopies(c.changed)
	// The processes must not write to a bare mount point, which the undoing of a failure would hide.
	frozen := time.Now()
	err = m.checkpointer.WhileFrozen(ctx, s.ID, func() error { return c.detachUnused(ctx) })
	return time.Since(frozen), err
}

// undoAfter gives the processes their mounts back, unless failure is nil.
func (c mountChange) undoAfter(ctx context.Context, failure error) error {
	if failure == nil {
		return nil
	}
	if _, err := c.mountOnHost(context.WithoutCancel(ctx), c.changed...); err != nil {
		return errors.Join(failure, err)
	}
	_, missing, err := c.guest.Partition(c.changed)
	if err != nil {
		return errors.Join(failure, err)
	}
	return errors.Join(failure, c.guest.Attach(missing, func() error { return nil }))
}

// checkUncoversNoEngine refuses to uncover the data directory of a container engine. The next boot mounts the layer's
// own directory there, which would hide what the processes have written meanwhile.
func (c mountChange) checkUncoversNoEngine() error {
	for _, d := range nested.Shown(nested.MountPoint(c.guest.Root), c.guest.Root) {
		if d.CoveredBy(c.changed) && !d.CoveredBy(c.kept) {
			return runtime.UnsupportedError("only a boot can mount its own " + d.Path() + "; stop the container first")
		}
	}
	return nil
}

func (c mountChange) detachUnused(ctx context.Context) error {
	for _, f := range c.changed {
		isInner := func(o runtime.DirMount) bool { return strings.HasPrefix(o.Path, f.Path+"/") }
		if i := slices.IndexFunc(c.kept, isInner); i >= 0 {
			return runtime.UnsupportedError("another mount lies inside it; add --unbind " + c.kept[i].Path)
		}
		if err := c.guest.CheckUnused(f); err != nil {
			return err
		}
	}
	return c.undoAfter(ctx, c.release(ctx))
}

// release removes the mounts of the processes and of the host, and waits until nothing holds their volumes.
func (c mountChange) release(ctx context.Context) error {
	awaitRelease := c.guest.WatchVolumes(c.changed)
	if err := c.detach(); err != nil {
		return err
	}
	if err := c.roots.KeepMounts(c.spec.ID, c.kept); err != nil {
		return err
	}
	return awaitRelease(ctx)
}

func (c mountChange) detach() error {
	for _, f := range slices.Backward(c.changed) {
		if err := c.guest.Detach(f); err != nil {
			return err
		}
	}
	return nil
}
