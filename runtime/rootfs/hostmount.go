package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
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
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,"+overlayOptions,
		escape(template), escape(filepath.Join(layer, upperDir)), escape(filepath.Join(layer, workDir)))
	err := unix.Mount("overlay", to, "overlay", unix.MS_NOSUID|unix.MS_NODEV, options)
	if errors.Is(err, unix.ESTALE) { // as in overlay
		if err = dropIndex(layer); err == nil {
			err = unix.Mount("overlay", to, "overlay", unix.MS_NOSUID|unix.MS_NODEV, options)
		}
	}
	if err != nil {
		return err
	}
	return nested.Attach(filepath.Join(layer, nested.Top), to, unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV)
}

func (r *Roots) mountSnapshotOnHost(id int, template, image, to string) error {
	name := "image-" + filepath.Base(to) // the overlay keeps the image mounted without this mount point
	at := r.path(id, hostMountsDir, name)
	if err := r.storage.Unmount(at); err != nil {
		return err
	}
	if err := makeDirs(r.path(id, hostMountsDir), dir{name, 0o700}); err != nil {
		return err
	}
	err := r.storage.Mount(image, at, 0, runtime.Space{})
	if err == nil {
		options := fmt.Sprintf("lowerdir=%s:%s,redirect_dir=follow,metacopy=off",
			escape(filepath.Join(at, upperDir)), escape(template))
		err = unix.Mount("overlay", to, "overlay", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_RDONLY, options)
	}
	if err == nil {
		err = nested.Attach(filepath.Join(at, nested.Top), to,
			unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_RDONLY)
	}
	return errors.Join(err, r.storage.Unmount(at), r.removeHostMountPoint(id, name))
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

// removeHostMountPoint removes a mount point, and its parent if that is empty.
func (r *Roots) removeHostMountPoint(id int, name string) error {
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
