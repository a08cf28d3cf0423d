package rootfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// Seed gives each new volume of a container the owner, mode and contents of the directory that it covers. A volume is
// new until it has files or a container has started with write access to it. Root must be mounted, and the container
// must not run yet. A call that fails or is interrupted is repeated from the beginning by the next one.
func (v *Volumes) Seed(ctx context.Context, spec runtime.Spec, root string) error {
	run := seedRun{volumes: v, spec: spec, root: root}
	for _, i := range outerFirst(spec.Mounts) {
		if !spec.Mounts[i].IsLocalVolume() {
			continue
		}
		if err := run.seedInOrder(ctx, []int{i}); err != nil {
			return err
		}
	}
	return nil
}

// SeedTogether is Seed for some mounts of a frozen container. After an error, all of their volumes are still new,
// because the container goes on changing the files that they would cover. For the same reason, the next call or boot
// replaces a copy that has not changed, until KeepCopies is called.
func (v *Volumes) SeedTogether(ctx context.Context, spec runtime.Spec, root string, paths []string) error {
	var order []int
	taken := map[string]bool{}
	for _, i := range outerFirst(spec.Mounts) {
		if f := spec.Mounts[i]; f.IsLocalVolume() && slices.Contains(paths, f.Path) && !taken[f.Source] {
			taken[f.Source] = true
			order = append(order, i)
		}
	}
	if len(order) > 1 {
		v.seeding.Lock()
		defer v.seeding.Unlock()
	}
	return seedRun{volumes: v, spec: spec, root: root, isRunning: true}.seedInOrder(ctx, order)
}

// KeepCopies makes the copies of SeedTogether final. Call it once the processes have the mounts. It is idempotent.
func (v *Volumes) KeepCopies(mounts []runtime.DirMount) (err error) {
	for _, f := range mounts {
		if f.IsLocalVolume() {
			err = errors.Join(err, v.withMarks(f, seedMarks.keepCopy))
		}
	}
	return err
}

// seedRun is one call of Seed or SeedTogether.
type seedRun struct {
	volumes   *Volumes
	spec      runtime.Spec
	root      string
	isRunning bool
}

// seedInOrder seeds the mounts with some indexes. It marks none of them as used before all have their files.
func (r seedRun) seedInOrder(ctx context.Context, order []int) error {
	if len(order) == 0 {
		return nil
	}
	var ofOthers error
	seedOthers := func() error {
		ofOthers = r.seedInOrder(ctx, order[1:])
		return ofOthers
	}
	f := r.spec.Mounts[order[0]]
	err := r.volumes.withMarks(f, func(marks seedMarks) error { return r.seed(ctx, marks, order[0], seedOthers) })
	if err == nil || ofOthers != nil {
		return err
	}
	name := strings.TrimSuffix(f.Source, filepath.Ext(f.Source))
	if errors.Is(err, unix.ENOSPC) {
		return runtime.UnsupportedError(fmt.Sprintf("the volume %s is too small for the files in %s, which a new "+
			"volume takes over; enlarge it with 'vzcluster volume resize %[1]s SIZE' and try again", name, f.Path))
	}
	return fmt.Errorf("failed to copy %s to the new volume %s: %w", f.Path, name, err)
}

// outerFirst returns the indexes of the mounts, each after those that enclose it.
func outerFirst(mounts []runtime.DirMount) (order []int) {
	for i := range mounts {
		order = append(order, i)
	}
	slices.SortStableFunc(order,
		func(a, b int) int { return strings.Count(mounts[a].Path, "/") - strings.Count(mounts[b].Path, "/") })
	return order
}

// seed calls then once the volume has its files, and undoes the copy if that fails.
func (r seedRun) seed(ctx context.Context, marks seedMarks, i int, then func() error) error {
	mounts := r.spec.Mounts
	if used, err := marks.has(usedMark); err != nil {
		return err
	} else if used {
		return then()
	}
	data, err := openWritable(runtime.MountPoint(r.root, mounts[i]))
	if err != nil {
		return err
	}
	defer data.Close()
	markOfCopy := func() string { return copiedMark(data, r.volumes.bootID, r.spec.ID, mounts[i].Path) }
	if isNew, err := marks.begin(isEmpty(data), mounts[i].ReadOnly, markOfCopy); err != nil {
		return err
	} else if !isNew {
		return then()
	}

	if err = fill(ctx, data, mounts, i, r.root); err == nil {
		err = then()
	}
	switch {
	case err != nil:
		if failed := errors.Join(wipe(data), unix.Syncfs(int(data.Fd()))); failed != nil {
			return errors.Join(err, failed)
		}
		return errors.Join(err, marks.abandon()) // the mark would allow deleting files that come later
	case mounts[i].ReadOnly && isEmpty(data): // the writer may start after its readers
		return marks.abandon()
	case r.isRunning:
		return marks.rename(seedingMark, markOfCopy())
	}
	return marks.rename(seedingMark, usedMark)
}

// fill durably replaces the contents of a volume with those of the directory that mount i covers.
func fill(ctx context.Context, data *os.File, mounts []runtime.DirMount, i int, root string) error {
	if err := wipe(data); err != nil {
		return err
	}
	from, err := openCovered(mounts, i, root)
	if err != nil {
		return err
	}
	if from != nil {
		defer from.Close()
		if err := copyCovered(ctx, from, data, mounts, i, root); errors.Is(err, fstree.ErrTooManyLinks) {
			return fmt.Errorf("%w; mount the volume at another path and copy the files", err)
		} else if err != nil {
			return err
		}
	}
	for _, inner := range mounts {
		if rest, ok := strings.CutPrefix(inner.Path, mounts[i].Path+"/"); ok && mounts[i].ReadOnly {
			makeMountPoint(data, rest)
		}
	}
	return os.NewSyscallError("syncfs", unix.Syncfs(int(data.Fd())))
}

// copyCovered copies the directory that mount i covers, with the data directories of nested containers below it.
func copyCovered(ctx context.Context, from, data *os.File, mounts []runtime.DirMount, i int, root string) error {
	if err := fstree.Copy(ctx, from, data); err != nil {
		return err
	}
	top := nested.MountPoint(root)
	outer := slices.DeleteFunc(slices.Clone(mounts), func(m runtime.DirMount) bool {
		return !m.IsLocalVolume() || !strings.HasPrefix(mounts[i].Path, m.Path+"/")
	})
	for _, d := range nested.Shown(top, root) {
		rest, below := strings.CutPrefix(d.Path(), mounts[i].Path+"/")
		if !below || len(outer) > 0 { // the volume takes its files from an outer one
			continue
		}
		source, sourceErr := os.Open(d.In(top))
		target, err := openDir(data, rest)
		if err = errors.Join(sourceErr, err); err == nil {
			err = wipe(target)
		}
		if err == nil {
			err = fstree.Copy(ctx, source, target)
		}
		source.Close()
		target.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// makeMountPoint creates a directory that runc could not create in a read-only volume. runc reports a failure.
func makeMountPoint(data *os.File, path string) {
	if dir, err := os.OpenRoot(below(data, ".")); err == nil {
		_ = dir.MkdirAll(path, 0o755)
		dir.Close()
	}
}

// openCovered opens the directory that mount i hides: that of the nearest enclosing volume or data directory of nested
// containers, or else that of the root. It returns nil if there is none. Symbolic links resolve within that mount.
func openCovered(mounts []runtime.DirMount, i int, root string) (*os.File, error) {
	for _, outer := range slices.Backward(outerFirst(mounts)) {
		if rest, ok := strings.CutPrefix(mounts[i].Path, mounts[outer].Path+"/"); ok && mounts[outer].IsLocalVolume() {
			dir, err := openWithin(runtime.MountPoint(root, mounts[outer]), rest)
			if dir != nil || err != nil {
				return dir, err
			}
		}
	}
	top := nested.MountPoint(root)
	for _, d := range nested.Shown(top, root) {
		if rest, ok := strings.CutPrefix(mounts[i].Path+"/", d.Path()+"/"); ok {
			return openWithin(d.In(top), "/"+rest)
		}
	}
	return openWithin(root, mounts[i].Path)
}

func openWithin(root, path string) (*os.File, error) {
	top, err := os.Open(root)
	if err != nil {
		return nil, err
	}
	defer top.Close()
	dir, err := fstree.Confined{Dir: top, Resolve: fstree.InRoot}.OpenFile(path, unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return dir, err
}

// below returns a path to an entry of an open directory. Only its last element can be a link that a container controls.
func below(dir *os.File, name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)
}

// openWritable opens a writable clone of a mount. The clone keeps the id mapping, so the kernel translates the ids in
// owners, ACLs and capabilities.
func openWritable(mount string) (*os.File, error) {
	tree, err := unix.OpenTree(unix.AT_FDCWD, mount, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, &os.PathError{Op: "open_tree", Path: mount, Err: err}
	}
	defer unix.Close(tree)
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH,
		&unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}); err != nil {
		return nil, &os.PathError{Op: "mount_setattr", Path: mount, Err: err}
	}
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", tree))
}

func isEmpty(dir *os.File) bool {
	f, err := os.Open(below(dir, "."))
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return err == io.EOF
}

// wipe deletes the contents of a directory, and the ACLs that new files would inherit.
func wipe(dir *os.File) error {
	entries, err := os.ReadDir(below(dir, "."))
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(below(dir, e.Name())))
	}
	for _, acl := range []string{"system.posix_acl_access", "system.posix_acl_default"} {
		_ = unix.Fremovexattr(int(dir.Fd()), acl) // there is usually none
	}
	return err
}
