package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// copiesDir has the mount points of MountCopies. Its subdirectory copiedImages has those of the whole images.
const copiesDir, copiedImages = "copies", "images"

// copyMounter mounts the copies of one container's disks.
type copyMounter struct {
	roots *Roots
	dir   string
	ids   *os.File
}

func (m copyMounter) root() string { return filepath.Join(m.dir, "root") }

// MountCopies implements runtime.Roots.
func (r *Roots) MountCopies(spec runtime.Spec, template string, copies runtime.DiskCopies) (string, error) {
	ids, err := r.userNamespace(spec)
	if err != nil {
		return "", err
	}
	m := copyMounter{r, r.path(spec.ID, copiesDir), ids}
	if err := m.mountLayer(template, copies.Layer); err != nil {
		return "", fmt.Errorf("failed to mount the copy of the layer: %w", err)
	}
	for _, v := range copies.Volumes {
		if err := m.mountVolume(spec.Mounts, v); err != nil {
			return "", fmt.Errorf("failed to mount the copy of volume %s: %w", v.Source, err)
		}
	}
	return m.root(), nil
}

func (m copyMounter) mountImage(image, name string) (string, error) {
	at := filepath.Join(m.dir, copiedImages, name)
	if err := os.MkdirAll(at, 0o700); err != nil {
		return "", err
	}
	return at, m.roots.storage.Mount(image, at, 0, runtime.Space{})
}

func (m copyMounter) bind(from, to string, attributes uint64) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	return bindMapped(from, to, m.ids, attributes)
}

func (m copyMounter) mountLayer(template, image string) error {
	whole, err := m.mountImage(image, layerDir)
	if err != nil {
		return err
	}
	lower := filepath.Join(m.dir, "lower")
	if err := m.bind(template, lower, unix.MOUNT_ATTR_RDONLY); err != nil {
		return err
	}
	layer := filepath.Join(m.dir, "up")
	if err := m.bind(whole, layer, 0); err != nil {
		return err
	}
	if err := os.Mkdir(m.root(), 0o700); err != nil {
		return err
	}
	needsIndex := checkNeedsNoIndex(whole) != nil
	if err := m.roots.mountReadOnly(lower, whole, layer, m.root(), needsIndex); err != nil {
		return err
	}
	engines := filepath.Join(whole, nested.Top)
	if _, err := os.Lstat(engines); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return m.bind(engines, nested.MountPoint(m.root()), unix.MOUNT_ATTR_RDONLY)
}

func (m copyMounter) mountVolume(mounts []runtime.DirMount, v runtime.VolumeCopy) error {
	whole, err := m.mountImage(v.Image, "volume-"+v.Source)
	if err != nil {
		return err
	}
	for _, mount := range mounts {
		if mount.Source != v.Source {
			continue
		}
		err := m.bind(filepath.Join(whole, volumeData), runtime.MountPoint(m.root(), mount), unix.MOUNT_ATTR_RDONLY)
		if err != nil {
			return err
		}
	}
	return nil
}

// UnmountCopies implements runtime.Roots.
func (r *Roots) UnmountCopies(id int) error {
	m := copyMounter{dir: r.path(id, copiesDir)}
	if _, err := os.Lstat(m.dir); err != nil {
		return nil //nolint:nilerr // nothing is mounted below a directory that cannot be reached
	}
	volumes := runtime.MountPoints(m.root())
	images := filepath.Join(m.dir, copiedImages)
	// The images come last, so that their file systems end with that call.
	err := errors.Join(
		removeMountPoints(volumes, loop.Unmount, ""),
		removeMountPoints(m.dir, loop.Unmount, copiedImages),
		removeMountPoints(images, r.storage.Unmount, ""),
	)
	if err == nil {
		err = os.RemoveAll(m.dir)
	}
	if err != nil {
		return fmt.Errorf("failed to unmount the copies of the disks of container %d: %w", id, err)
	}
	return nil
}

// removeMountPoints unmounts and removes the entries of a directory, except one. It removes only empty ones, so that
// mounted data is never deleted.
func removeMountPoints(dir string, unmount func(string) error, except string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Name() == except {
			continue
		}
		at := filepath.Join(dir, e.Name())
		if err := errors.Join(unmount(at), unix.Rmdir(at)); err != nil {
			return fmt.Errorf("failed to unmount %s: %w", at, err)
		}
	}
	return err
}
