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
)

// The private layer is the image runtime.LayerImage, mounted on layerDir. The next layer is built beside it.
const (
	layerDir  = "layer"
	nextImage = "next.img"
	nextDir   = "next"
	upperDir  = "upper" // in an image: the container's files
	workDir   = "work"  // in an image: overlayfs's own files
)

// createLayer creates an empty private layer if the container has none.
func (r *Roots) createLayer(spec runtime.Spec) error {
	if err := r.Create(spec.ID); err != nil {
		return err
	}
	if err := r.storage.Create(r.path(spec.ID, runtime.LayerImage), spec.Limits.Disk); err != nil {
		return fmt.Errorf("create the private layer of container %d: %w", spec.ID, err)
	}
	return nil
}

// openLayer creates the private layer if needed and mounts it.
func (r *Roots) openLayer(spec runtime.Spec) error {
	if err := r.createLayer(spec); err != nil {
		return err
	}
	return r.mountImage(r.path(spec.ID, runtime.LayerImage), r.path(spec.ID, layerDir), spec.Limits.Disk)
}

// mountImage mounts the image of a layer (idempotent) and gives a new one its directories.
func (r *Roots) mountImage(image, at string, limit runtime.Space) error {
	mounted, err := mountinfo.Mounted(at)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Mkdir(at, 0o700)
	}
	if err == nil && !mounted {
		err = r.storage.Mount(image, at, 0, limit)
	}
	if _, missing := os.Lstat(filepath.Join(at, workDir)); err == nil && missing != nil {
		err = errors.Join(os.Chmod(at, 0o700), makeDirs(at, dir{upperDir, 0o755}, dir{workDir, 0o755}))
	}
	return err
}

// Layer implements runtime.Layers.
func (r *Roots) Layer(id int) (string, error) {
	if err := r.mountImage(r.path(id, runtime.LayerImage), r.path(id, layerDir), runtime.Space{}); err != nil {
		return "", fmt.Errorf("mount the layer of container %d: %w", id, err)
	}
	return r.path(id, layerDir, upperDir), nil
}

// DiskMounts returns the mount points of a container's layer and volumes, as far as they are mounted.
func (r *Roots) DiskMounts(id int) []string {
	folders, _ := filepath.Glob(r.path(id, "folders", "*")) // the pattern is valid
	var mounts []string
	for _, at := range append([]string{r.path(id, layerDir)}, folders...) {
		var st unix.Stat_t
		if mounted, _ := mountinfo.Mounted(at); mounted && unix.Stat(at, &st) == nil && unix.Major(st.Dev) == 7 {
			mounts = append(mounts, at)
		}
	}
	return mounts
}

// Look implements runtime.Layers.
func (r *Roots) Look(id int) (*os.File, error) {
	root, err := r.storage.Open(r.path(id, runtime.LayerImage))
	if err != nil {
		return nil, fmt.Errorf("open the layer of container %d: %w", id, err)
	}
	defer root.Close()
	upper, err := openDir(root, upperDir)
	if err != nil {
		return nil, fmt.Errorf("open the layer of container %d: %w", id, err)
	}
	return upper, nil
}

// openDir opens a directory below another one without following a link.
func openDir(parent *os.File, name string) (*os.File, error) {
	fd, err := unix.Openat2(int(parent.Fd()), name, &unix.OpenHow{
		Flags: unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// Usage implements runtime.Layers.
func (r *Roots) Usage(id int) (runtime.DiskUsage, error) {
	u, err := r.storage.Usage(r.path(id, runtime.LayerImage))
	if err != nil {
		return u, fmt.Errorf("measure the disk of container %d: %w", id, err)
	}
	return u, nil
}

// nearlyFull is the free space, in bytes, below which most writes that fail do so because of the limit.
const nearlyFull = 2 << 20

// Full implements runtime.Layers.
func (r *Roots) Full(id int) error {
	for _, at := range []string{r.path(id, layerDir), r.path(id, nextDir)} {
		var st unix.Statfs_t
		switch mounted, _ := mountinfo.Mounted(at); {
		case !mounted || unix.Statfs(at, &st) != nil:
		case int64(st.Bavail)*st.Bsize < nearlyFull:
			return runtime.ErrOwnDisk
		case st.Ffree == 0:
			return runtime.ErrOwnFiles
		}
	}
	return nil
}

// Limit implements runtime.Layers.
func (r *Roots) Limit(id int, limit runtime.Space) error {
	if err := r.storage.Resize(r.path(id, runtime.LayerImage), limit, true); err != nil {
		return fmt.Errorf("limit the disk of container %d: %w", id, err)
	}
	return nil
}

// Resize implements runtime.Layers. It leaves out images that do not exist yet.
func (r *Roots) Resize(spec runtime.Spec) error {
	if err := r.refuseShown(spec.ID); err != nil {
		return err
	}
	err := r.storage.Resize(r.path(spec.ID, runtime.LayerImage), spec.Limits.Disk, false)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("resize the disk of container %d: %w", spec.ID, err)
	}
	r.volumes.Lock()
	defer r.volumes.Unlock()
	for _, f := range spec.Folders {
		if !f.Moves() {
			continue
		}
		image := r.volumeImage(f.Source)
		err := r.storage.Resize(image, runtime.Space{Bytes: f.Size}, r.storage.Device(image) != 0) // another container may use it
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("resize the volume %s: %w", f.Source, err)
		}
	}
	return nil
}

// NextImage implements runtime.Layers.
func (r *Roots) NextImage(id int) (string, error) {
	return r.path(id, nextImage), errors.Join(r.Create(id), r.DropNext(id))
}

// Next implements runtime.Layers.
func (r *Roots) Next(ctx context.Context, spec runtime.Spec, from string) (upper string, err error) {
	id := spec.ID
	image, err := r.NextImage(id)
	if err == nil && from == "" {
		err = r.storage.Create(image, spec.Limits.Disk)
	} else if err == nil {
		err = r.copyIdle(ctx, from, image)
	}
	if err == nil {
		err = r.mountImage(image, r.path(id, nextDir), runtime.Space{})
	}
	if err != nil {
		return "", fmt.Errorf("create the next layer of container %d: %w", id, errors.Join(err, r.DropNext(id)))
	}
	return r.path(id, nextDir, upperDir), nil
}

// DropNext implements runtime.Layers.
func (r *Roots) DropNext(id int) error {
	return errors.Join(r.storage.Unmount(r.path(id, nextDir)), r.storage.Remove(r.path(id, nextImage)))
}

// Exchange implements runtime.Layers.
func (r *Roots) Exchange(spec runtime.Spec) error {
	if r.Mounted(spec.ID) {
		return fmt.Errorf("the root of container %d is mounted: unmount it before its layer is exchanged", spec.ID)
	}
	if err := r.exchange(spec); err != nil {
		return fmt.Errorf("exchange the layer of container %d: %w", spec.ID, err)
	}
	return nil
}

func (r *Roots) exchange(spec runtime.Spec) error {
	layer, next := r.path(spec.ID, runtime.LayerImage), r.path(spec.ID, nextImage)
	if err := r.Unmount(spec.ID); err != nil {
		return err
	}
	// The space of a layer that exists becomes free only with the rename, so the new one reserves its own afterwards.
	_, missing := os.Lstat(layer)
	first := runtime.Space{}
	if missing != nil {
		first = spec.Limits.Disk
	}
	if err := r.reserve(next, first); err != nil {
		return err
	}
	if err := errors.Join(os.Rename(next, layer), syncDir(r.path(spec.ID))); err != nil {
		return err
	}
	if err := r.reserve(layer, spec.Limits.Disk); err != nil {
		r.log.Warn("failed to reserve the space of a new layer", "container", spec.ID, "error", err)
	}
	return nil
}

// reserve waits until an image is unmounted, reserves its space if it has a limit, and writes it to disk.
func (r *Roots) reserve(image string, limit runtime.Space) error {
	info, err := os.Stat(image)
	if err != nil {
		return err
	}
	raw, err := r.storage.Write(image, info.Size(), limit)
	if err != nil {
		return err
	}
	return errors.Join(raw.Sync(), raw.Close())
}

func syncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// dropIndex removes what a mounted layer records about the inodes of its template: the overlay's index and each
// file's origin. The origin of the top directory goes last, so that a crash makes the next mount start over.
func dropIndex(layer string) error {
	work := filepath.Join(layer, workDir)
	if err := errors.Join(os.RemoveAll(work), makeDirs(layer, dir{workDir, 0o755})); err != nil {
		return err
	}
	return runtime.DropOverlayOrigins(filepath.Join(layer, upperDir))
}
