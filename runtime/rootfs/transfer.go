package rootfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/blockcopy"
)

// inImage converts directories of a container's root to directories of its layer's image.
func inImage(dirs []string) (out []string) {
	for _, d := range dirs {
		out = append(out, filepath.Join(upperDir, d))
	}
	return out
}

// ReadDisks implements runtime.Transfers.
func (r *Roots) ReadDisks(spec runtime.Spec, volumes, exclude []string) ([]runtime.Disk, error) {
	if err := r.createLayer(spec); err != nil {
		return nil, err
	}
	layer, err := r.storage.Read(r.path(spec.ID, runtime.LayerImage), inImage(exclude)...)
	if err != nil {
		return nil, fmt.Errorf("read the layer of container %d: %w", spec.ID, err)
	}
	disks := []runtime.Disk{layer}
	for _, name := range volumes {
		var volume runtime.Disk
		if err = r.createVolume(name, volumeLimit(spec, name)); err == nil {
			volume, err = r.storage.Read(r.volumeImage(name))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("read the volume %s: %w", name, err), blockcopy.NewSender(disks...).Close())
		}
		disks = append(disks, volume)
	}
	return disks, nil
}

// WriteDisks implements runtime.Transfers.
func (r *Roots) WriteDisks(spec runtime.Spec, volumes []string, sizes []int64) ([]runtime.RawImage, error) {
	if len(sizes) != 1+len(volumes) {
		return nil, fmt.Errorf("container %d has %d disks, not %d", spec.ID, 1+len(volumes), len(sizes))
	}
	if err := r.Create(spec.ID); err != nil {
		return nil, err
	}
	layer, err := r.storage.Write(r.path(spec.ID, runtime.LayerImage), sizes[0], spec.Limits.Disk)
	if err != nil {
		return nil, fmt.Errorf("write the layer of container %d: %w", spec.ID, err)
	}
	images := []runtime.RawImage{layer}
	for i, name := range volumes {
		var volume runtime.RawImage
		if err = r.volumeDir(name); err == nil {
			volume, err = r.storage.Write(r.volumeImage(name), sizes[1+i], volumeLimit(spec, name))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("write the volume %s: %w", name, err), blockcopy.NewReceiver(sizes, images...).Close())
		}
		images = append(images, volume)
	}
	return images, nil
}

// WriteNext implements runtime.Transfers.
func (r *Roots) WriteNext(ctx context.Context, id int, size int64) (runtime.RawImage, error) {
	next, err := r.NextImage(id)
	if _, missing := os.Lstat(r.path(id, runtime.LayerImage)); err == nil && missing == nil {
		err = r.copyIdle(ctx, r.path(id, runtime.LayerImage), next)
	}
	if err != nil {
		return runtime.RawImage{}, fmt.Errorf("create the next layer of container %d: %w", id, err)
	}
	return r.storage.Write(next, size, runtime.Space{})
}

// copyIdle copies an image that nobody writes to, without mounting it.
func (r *Roots) copyIdle(ctx context.Context, from, to string) error {
	disk, err := blockcopy.OpenFile(from)
	if err != nil {
		return err
	}
	c, err := r.beginCopy(disk, to)
	if err != nil {
		return err
	}
	if err = c.Pass(ctx, true); err == nil {
		err = c.To.Sync()
	}
	return errors.Join(err, c.Close())
}

// beginCopy takes over the disk, also when it fails.
func (r *Roots) beginCopy(from runtime.Disk, to string) (blockcopy.Local, error) {
	image, err := r.storage.Write(to, from.Size(), runtime.Space{})
	if err != nil {
		return blockcopy.Local{}, errors.Join(err, from.Close())
	}
	return blockcopy.Local{From: blockcopy.NewSender(from), To: blockcopy.NewReceiver([]int64{from.Size()}, image)}, nil
}

// layerCopy implements runtime.LayerCopy.
type layerCopy struct {
	blockcopy.Local
	storage runtime.Storage
	image   string
	exclude []string
}

// CopyLayer implements runtime.Layers.
func (r *Roots) CopyLayer(spec runtime.Spec, to string, exclude []string) (runtime.LayerCopy, error) {
	disks, err := r.ReadDisks(spec, nil, exclude)
	if err != nil {
		return nil, err
	}
	c, err := r.beginCopy(disks[0], to)
	if err != nil {
		return nil, fmt.Errorf("copy the layer of container %d: %w", spec.ID, err)
	}
	return layerCopy{c, r.storage, to, inImage(exclude)}, nil
}

// Finish mounts the copy once. That replays its journal and proves that it can be mounted.
func (c layerCopy) Finish() error {
	if err := errors.Join(c.To.Sync(), c.Close()); err != nil {
		return err
	}
	root, err := c.storage.Open(c.image)
	if err != nil {
		return err
	}
	defer root.Close()
	top := fmt.Sprintf("/proc/self/fd/%d", root.Fd())
	if err := makeDirs(top, dir{upperDir, 0o755}); err != nil { // the container may never have been started
		return err
	}
	for _, name := range c.exclude {
		if err := removeFiles(root, name); err != nil {
			return fmt.Errorf("remove /%s from the copy: %w", name, err)
		}
	}
	return root.Sync()
}

// removeFiles removes the regular files below a directory, whose contents were not copied.
func removeFiles(parent *os.File, name string) error {
	d, err := openDir(parent, name)
	if err != nil { // it is missing or not a directory, so nothing in it was left out
		return nil
	}
	defer d.Close()
	return filepath.WalkDir(fmt.Sprintf("/proc/self/fd/%d/.", d.Fd()), func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		return os.Remove(path)
	})
}

func (r *Roots) parked(id int) string { return filepath.Join(r.dir, parked+strconv.Itoa(id)+".img") }

// Park implements runtime.Transfers.
func (r *Roots) Park(id int, volumes []string) (bytes int64, err error) {
	if err := errors.Join(r.Unmount(id), r.DropParked(id)); err != nil {
		return 0, err
	}
	if err := os.Rename(r.path(id, runtime.LayerImage), r.parked(id)); err != nil {
		return 0, fmt.Errorf("keep the layer of container %d: %w", id, err)
	}
	images := []string{r.parked(id)}
	for _, name := range volumes {
		images = append(images, r.volumeImage(name))
	}
	for _, image := range images {
		if err := r.storage.Unreserve(image); err != nil {
			r.log.Warn("failed to release the reserved space of a kept image", "image", image, "error", err)
		}
		u, _ := r.storage.Usage(image) // Own is right even if the image was received only in part
		bytes += u.Own
	}
	return bytes, r.Remove(id)
}

// Unpark implements runtime.Transfers.
func (r *Roots) Unpark(id int) error {
	if err := r.Create(id); err != nil {
		return err
	}
	if err := os.Rename(r.parked(id), r.path(id, runtime.LayerImage)); err != nil {
		return fmt.Errorf("take back the kept layer of container %d: %w", id, err)
	}
	return nil
}

// DropParked implements runtime.Transfers.
func (r *Roots) DropParked(id int) error {
	if err := r.storage.Remove(r.parked(id)); err != nil {
		return fmt.Errorf("delete the kept layer of container %d: %w", id, err)
	}
	return nil
}
