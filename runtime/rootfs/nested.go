package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/rootfs/idmap"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// nestedCopy is the directory of a layer's image that holds an incomplete copy of a data directory.
const nestedCopy = nested.Top + ".new"

// MountForBoot implements runtime.Roots. A data directory that cannot be moved stays in the root with its files, and
// the next boot tries again.
func (r *Roots) MountForBoot(ctx context.Context, spec runtime.Spec, template string) (string, error) {
	layer := r.path(spec.ID, layerDir)
	m := mover{roots: r, spec: spec, layer: layer, top: filepath.Join(layer, nested.Top), template: template}
	if spec.Nesting && !r.Mounted(spec.ID) && r.refuseHostMount(spec.ID) == nil {
		if err := r.openLayer(spec); err != nil {
			return "", err
		}
		m.each(ctx, m.isWanted, m.rename)
	}
	root, err := r.Mount(ctx, spec, template)
	if err != nil {
		return "", err
	}
	shown := nested.Shown(m.top, root)
	needsCreate := func(d nested.Dir) bool {
		if m.isWanted(d) {
			return true
		}
		return d.Exists(m.top) && !slices.Contains(shown, d)
	}
	m.each(ctx, needsCreate, m.create)
	return root, r.mountNested(spec)
}

// mountForEngines mounts the layer of a container with nesting like a volume, with a device number that a restore can
// choose again. The databases in the volumes of nested containers rely on that number. It may leave the layer unmounted
// if no process relies on it yet.
func (r *Roots) mountForEngines(spec runtime.Spec, image string) error {
	var wanted uint32
	if spec.Identity != nil {
		wanted = spec.Identity.Volumes[runtime.EngineData]
	}
	isRequired := wanted != 0 && spec.Identity.Required
	isUseful := spec.Nesting && !spec.OnlyFiles
	if !isRequired && !isUseful {
		return nil
	}

	at := r.path(spec.ID, layerDir)
	var err error
	if mounted, _ := mountinfo.Mounted(at); !mounted {
		minor := volumeMinor(allocatedMinors + spec.DeviceIndex%randomMinors)
		err = r.mountNumbered(spec, runtime.EngineData, image, at, minor, spec.Limits.Disk)
	}
	if !isRequired {
		return nil // the plain mount reports any error but that of the number
	}
	if err != nil {
		return err
	}
	if minor, _ := minorOf(at); minor != wanted {
		return volumeDeviceTaken(runtime.EngineData, wanted)
	}
	return spec.Identity.CheckMajor(runtime.EngineData, majorOf(at))
}

// mountNested mounts the layer's data directories next to the root, if it has any (idempotent).
func (r *Roots) mountNested(spec runtime.Spec) error {
	from := r.path(spec.ID, layerDir, nested.Top)
	to := nested.MountPoint(r.path(spec.ID, "root"))
	if _, err := os.Lstat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := makeDirs(to, dir{"", 0o755}); err != nil {
		return err
	}
	if mounted, err := mountinfo.Mounted(to); err != nil || mounted {
		return err
	}
	ids, err := r.userNamespace(spec)
	if err != nil {
		return err
	}
	return bindMapped(from, to, ids, unix.MOUNT_ATTR_NODEV)
}

// mover moves the data directories of container engines out of a container's overlay; see package nested. A directory
// appears in top with one rename, and only when it is complete.
type mover struct {
	roots                *Roots
	spec                 runtime.Spec
	layer, top, template string
}

// isWanted reports whether a directory is still to be moved.
func (m mover) isWanted(d nested.Dir) bool {
	return m.spec.Nesting && !d.CoveredBy(m.spec.Mounts) && !d.Exists(m.top)
}

// each calls do for the selected directories. It only logs failures, because a container with a full disk must start.
func (m mover) each(ctx context.Context, selected func(nested.Dir) bool, do func(context.Context, nested.Dir) error) {
	for _, d := range nested.Dirs() {
		if !selected(d) {
			continue
		}
		err := m.roots.storage.WithHeadroom(m.layer, func() error {
			if err := makeDirs(m.top, dir{"", 0o755}); err != nil {
				return err
			}
			return do(ctx, d)
		})
		if err != nil {
			m.roots.log.Warn("failed to prepare a directory for the overlays of nested containers", "container",
				m.spec.ID, "dir", d.Path(), "error", err)
		}
	}
}

// rename moves a directory whose files are all in the upper directory, which takes no space. It leaves any other to
// create. The overlay must not be mounted.
func (m mover) rename(ctx context.Context, d nested.Dir) error {
	if inTemplate, err := d.Open(m.template); !errors.Is(err, fs.ErrNotExist) {
		inTemplate.Close() // it may be nil
		return nil
	}
	upper := filepath.Join(m.layer, upperDir)
	f, err := d.Open(upper)
	if err != nil {
		return nil
	}
	defer f.Close()
	for above := path.Dir(d.Path()); above != "/"; above = path.Dir(above) {
		if _, err := unix.Lgetxattr(upper+above, tarfile.RedirectXattr, nil); err == nil {
			return nil
		}
	}
	if hasRedirects(ctx, f) {
		return nil
	}
	return os.Rename(upper+d.Path(), d.In(m.top))
}

// hasRedirects reports whether a tree of the upper directory may have a renamed directory of the template.
func hasRedirects(ctx context.Context, tree *os.File) bool {
	top, err := fstree.OpenAt(tree, ".")
	if err != nil {
		return true
	}
	defer top.Close()
	return nil != (&fstree.Reader{Live: true}).Walk(ctx, top, func(e *fstree.Entry) error {
		if e.Type() != tar.TypeDir {
			return nil
		}
		found, err := e.Xattrs(func(name string) bool { return name == tarfile.RedirectXattr })
		if len(found) > 0 {
			return fs.ErrExist
		}
		return err
	})
}

// create gives a directory its mount point in the mounted root. If top lacks the directory, it moves the files of that
// mount point there.
func (m mover) create(ctx context.Context, d nested.Dir) error {
	at, err := m.openMountPoint(d)
	if errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) { // the container keeps the data elsewhere
		return nil
	} else if err != nil {
		return err
	}
	defer at.Close()
	if d.Exists(m.top) {
		return nil
	}
	temp := filepath.Join(m.layer, nestedCopy)
	if err := os.RemoveAll(temp); err != nil {
		return err
	}
	if err := os.Mkdir(temp, 0o700); err != nil {
		return err
	}
	if err := m.copy(ctx, at, temp); err != nil {
		return errors.Join(err, os.RemoveAll(temp))
	}
	// Setting a time copies the mount point to the upper directory, so that the layer has it without its template.
	if err := os.Chtimes(below(at, "."), time.Now(), time.Time{}); err != nil {
		return err
	}
	if err := os.Rename(temp, d.In(m.top)); err != nil {
		return err
	}
	return wipe(at) // the journal commits the rename first
}

// openMountPoint opens a directory's path in the mounted root, and creates it if it is missing.
func (m mover) openMountPoint(d nested.Dir) (*os.File, error) {
	mounted := m.roots.path(m.spec.ID, "root")
	if at, err := d.Open(mounted); !errors.Is(err, fs.ErrNotExist) {
		return at, err
	}
	root, err := os.OpenRoot(mounted)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	name := d.Path()[1:]
	p := personalizer{root, m.spec}
	if err := p.directory(name); err != nil {
		return nil, err
	}
	// containerd relies on this mode to hide its images from other users, but keeps that of an existing directory.
	if err := root.Chmod(name, 0o711); err != nil {
		return nil, err
	}
	return d.Open(mounted)
}

// copy durably copies a directory of the mounted root to an empty directory of the layer.
func (m mover) copy(ctx context.Context, from *os.File, to string) error {
	ids, err := m.roots.userNamespace(m.spec)
	if err != nil {
		return err
	}
	mapped, err := idmap.Clone(to, unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ids.Fd())})
	if err != nil {
		return err
	}
	defer mapped.Close()
	into, err := os.Open(below(mapped, "."))
	if err != nil {
		return err
	}
	defer into.Close()
	if err := fstree.Copy(ctx, from, into); err != nil || isEmpty(into) {
		return err
	}
	return os.NewSyscallError("syncfs", unix.Syncfs(int(into.Fd())))
}
