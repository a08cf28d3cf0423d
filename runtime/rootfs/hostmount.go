package rootfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/rootfs/spare"
)

// hostMountsDir contains the mount points of MountOnHost: one for the root and one per snapshot.
const hostMountsDir = "shown"

const rootMountName = "root"

// MountOnHost implements runtime.Roots. Files have the ids that the container sees, so the host's root writes as the
// container's root.
func (r *Roots) MountOnHost(spec runtime.Spec, template, snapshot, image string) (string, error) {
	id := spec.ID
	name := hostMountName(snapshot)
	to := r.path(id, hostMountsDir, name)
	err := r.Create(id)
	if err == nil {
		err = makeDirs(r.path(id), dir{hostMountsDir, 0o700}, dir{filepath.Join(hostMountsDir, name), 0o755})
	}
	if err != nil {
		return "", fmt.Errorf("failed to mount the root of container %d: %w", id, err)
	}
	if mounted, err := mountinfo.Mounted(to); err != nil || mounted {
		return to, err
	}

	if snapshot == "" {
		err = r.mountLayerOnHost(spec, template, to)
	} else {
		err = r.mountSnapshotOnHost(id, template, image, to)
	}
	if err != nil {
		return "", errors.Join(fmt.Errorf("failed to mount the root of container %d with overlayfs: %w", id, err),
			r.UnmountOnHost(id, snapshot))
	}
	return to, nil
}

func hostMountName(snapshot string) string {
	if snapshot == "" {
		return rootMountName
	}
	return "snapshot-" + snapshot
}

func (r *Roots) mountLayerOnHost(spec runtime.Spec, template, to string) error {
	if err := r.openLayer(spec); err != nil {
		return err
	}
	layer := r.path(spec.ID, layerDir)
	err := r.mountIndexed(template, layer, layer, to, 0)
	if errors.Is(err, unix.ESTALE) { // as in overlay
		if err = dropIndex(layer); err == nil {
			err = r.mountIndexed(template, layer, layer, to, 0)
		}
	}
	if err != nil {
		return err
	}
	return nested.Attach(filepath.Join(layer, nested.Top), to, unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV)
}

// mountIndexed mounts the overlay of a template and a layer, which may be full. The overlay uses the path view, which
// is the layer or an idmapped mount of it.
func (r *Roots) mountIndexed(template, layer, view, to string, flags uintptr) error {
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,"+overlayOptions,
		escape(template), escape(filepath.Join(view, upperDir)), escape(filepath.Join(view, workDir)))
	return r.withHeadroom(layer, spare.ForMount, func() error {
		return unix.Mount("overlay", to, "overlay", unix.MS_NOSUID|unix.MS_NODEV|flags, options)
	})
}

// errNeedsIndex means that a layer shows the right files only as the upper layer of an overlay.
var errNeedsIndex = errors.New("the layer needs its index")

// mountSnapshotOnHost mounts a copy of the image if it needs its index, because an overlay writes to its upper layer.
func (r *Roots) mountSnapshotOnHost(id int, template, image, to string) error {
	err := r.mountImageOnHost(id, template, image, to, false)
	if !errors.Is(err, errNeedsIndex) {
		return err
	}
	copied := r.shownImage(id, filepath.Base(to))
	if err := NewLayers(r, nil).CopyImage(context.Background(), image, copied, runtime.LocalPool); err != nil {
		return err
	}
	return r.mountImageOnHost(id, template, copied, to, true)
}

// shownImage returns the path of the copy that a mount point may have. It is deleted with the mount point.
func (r *Roots) shownImage(id int, name string) string {
	return entry.Temporary(r.path(id), hostMountsDir+"-"+name)
}

func (r *Roots) mountImageOnHost(id int, template, image, to string, isCopy bool) error {
	name := "image-" + filepath.Base(to) // the overlay keeps the image mounted without this mount point
	at := r.path(id, hostMountsDir, name)
	if err := r.storage.Unmount(at); err != nil {
		return err
	}
	if err := makeDirs(r.path(id, hostMountsDir), dir{name, 0o700}); err != nil {
		return err
	}
	err := r.storage.Mount(image, at, 0, runtime.Space{})
	if err == nil && !isCopy {
		err = checkNeedsNoIndex(at)
	}
	if err == nil {
		err = r.mountReadOnly(template, at, at, to, isCopy)
	}
	if err == nil {
		err = nested.Attach(filepath.Join(at, nested.Top), to,
			unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_RDONLY)
	}
	return errors.Join(err, r.storage.Unmount(at), r.removeHostMountPoint(id, name))
}

// mountReadOnly is like mountIndexed. Only withIndex writes to the layer.
func (r *Roots) mountReadOnly(template, layer, view, to string, withIndex bool) error {
	const flags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_RDONLY
	upper := escape(filepath.Join(view, upperDir))
	if withIndex {
		// After ESTALE, the next boot drops the index too.
		if err := r.mountIndexed(template, layer, view, to, flags); !errors.Is(err, unix.ESTALE) {
			return err
		}
	}
	options := fmt.Sprintf("lowerdir=%s:%s,redirect_dir=follow,metacopy=off", upper, escape(template))
	return unix.Mount("overlay", to, "overlay", flags, options)
}

// checkNeedsNoIndex returns errNeedsIndex if the container has changed a file of the template that has further names.
// The upper directory lacks those names, and only the overlay's index connects them with the new contents.
func checkNeedsNoIndex(layer string) error {
	const index = workDir + "/index"
	root, err := os.OpenRoot(layer)
	if err != nil {
		return err
	}
	defer root.Close()
	for e, err := range rootdir.Entries(root, index) {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		if isWhiteout := e.Type()&fs.ModeCharDevice != 0; isWhiteout || e.IsDir() {
			continue
		}
		// "U-1" says that the container sees all links of the file, except the one in the index.
		var links [16]byte
		n, err := unix.Lgetxattr(filepath.Join(layer, index, e.Name()), "trusted.overlay.nlink", links[:])
		if err != nil || string(links[:n]) != "U-1" {
			return errNeedsIndex
		}
	}
	return nil
}

// UnmountOnHost implements runtime.Roots.
func (r *Roots) UnmountOnHost(id int, snapshot string) error {
	name := hostMountName(snapshot)
	at := r.path(id, hostMountsDir, name)
	err := nested.UnmountRoot(at)
	switch {
	case errors.Is(err, unix.EBUSY):
		return runtime.UnsupportedError(fmt.Sprintf(
			"%s is still in use on the container's host; `fuser -vm %s` lists the processes that use it", at, at,
		))
	case err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT):
		return &os.PathError{Op: "unmount", Path: at, Err: err}
	case err == nil && snapshot == "":
		err = r.storage.Unmount(r.path(id, layerDir))
	default:
		err = nil
	}
	return errors.Join(err, r.removeHostMountPoint(id, name))
}

// detachHostMounts unmounts what MountOnHost has mounted, even if it is in use.
func (r *Roots) detachHostMounts(id int, snapshots bool) error {
	entries, err := os.ReadDir(r.path(id, hostMountsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Name() == rootMountName || snapshots {
			err = errors.Join(err, r.storage.Unmount(r.path(id, hostMountsDir, e.Name())),
				r.removeHostMountPoint(id, e.Name()))
		}
	}
	return err
}

// removeHostMountPoint removes a mount point, its copy of an image, and its parent if that is empty.
func (r *Roots) removeHostMountPoint(id int, name string) error {
	if name != rootMountName {
		if err := r.storage.Remove(r.shownImage(id, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for _, d := range []string{r.path(id, hostMountsDir, name), r.path(id, hostMountsDir)} {
		err := unix.Rmdir(d)
		if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENOTEMPTY) {
			return &os.PathError{Op: "rmdir", Path: d, Err: err}
		}
	}
	return nil
}

// refuseHostMount returns an error if the root is mounted on the host. Two overlays on one layer would damage it.
func (r *Roots) refuseHostMount(id int) error {
	at := r.path(id, hostMountsDir, rootMountName)
	if mounted, err := mountinfo.Mounted(at); err != nil || !mounted {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return runtime.UnsupportedError(fmt.Sprintf(
		"its root is mounted at %s on its host; use it there, or unmount it first with `vzcluster umount %d`", at, id,
	))
}
