package rootfs

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// excluded returns the directories of a layer's image that a copy leaves out.
func (l *Layers) excluded(withMemory bool) []string {
	if withMemory {
		return nil
	}
	return l.volatile
}

// createDespite creates a sparse image if a full data directory has refused the usual one, so that a container that has
// never run can leave its host too. It returns the refusal if that does not help.
func (l *Layers) createDespite(refusal error, pool, image string, limit runtime.Space) error {
	isLocal := pool == "" || pool == runtime.LocalPool
	if !isLocal || !runtime.IsDiskFull(refusal) {
		return refusal
	}
	if l.storage.CreateSparse(image, limit) != nil {
		return refusal
	}
	return nil
}

// ReadDisks implements runtime.Layers.
func (l *Layers) ReadDisks(spec runtime.Spec, volumes []string, withMemory bool) ([]runtime.DiskReader, error) {
	err := l.roots.createLayer(spec)
	if err := l.createDespite(err, spec.Storage, entry.Layer(l.roots.path(spec.ID)), spec.Limits.Disk); err != nil {
		return nil, err
	}
	layer, err := l.storage.Read(entry.Layer(l.roots.path(spec.ID)), l.excluded(withMemory)...)
	if err != nil {
		return nil, fmt.Errorf("failed to read the layer of container %d: %w", spec.ID, err)
	}
	disks := []runtime.DiskReader{layer}
	for _, name := range volumes {
		var volume runtime.DiskReader
		err = l.volumes.create(spec, name)
		err = l.createDespite(err, volumeOf(spec, name).Storage, l.volumes.image(name), volumeLimit(spec, name))
		if err == nil {
			volume, err = l.storage.Read(l.volumes.image(name))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("failed to read the volume %s: %w", name, err),
				blockcopy.NewSender(disks...).Close())
		}
		disks = append(disks, volume)
	}
	return disks, nil
}

// WriteDisks implements runtime.Layers.
func (l *Layers) WriteDisks(spec runtime.Spec, volumes []string, sizes []int64) ([]runtime.RawImage, error) {
	if len(sizes) != 1+len(volumes) {
		return nil, fmt.Errorf("container %d has %d disks, not %d", spec.ID, 1+len(volumes), len(sizes))
	}
	if err := l.roots.Create(spec.ID); err != nil {
		return nil, err
	}
	for _, image := range l.ImagePaths(spec.ID, volumes) {
		if err := l.storage.Unmark(image); err != nil {
			return nil, err
		}
	}
	image := entry.Layer(l.roots.path(spec.ID))
	layer, err := l.storage.In(spec.Storage).Write(image, sizes[0], spec.Limits.Disk)
	if err != nil {
		return nil, fmt.Errorf("failed to write the layer of container %d: %w", spec.ID, err)
	}
	images := []runtime.RawImage{layer}
	for i, name := range volumes {
		var volume runtime.RawImage
		if err = l.volumes.createDir(name); err == nil {
			storage := l.storage.In(volumeOf(spec, name).Storage)
			volume, err = storage.Write(l.volumes.image(name), sizes[1+i], volumeLimit(spec, name))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("failed to write the volume %s: %w", name, err),
				blockcopy.NewReceiver(sizes, images...).Close())
		}
		images = append(images, volume)
	}
	return images, nil
}

// CopyImage implements runtime.Layers.
func (l *Layers) CopyImage(ctx context.Context, from, to, pool string) error {
	if err := l.storage.Remove(to); err != nil {
		return err
	}
	return l.copyIdle(ctx, from, to, pool, runtime.Space{})
}

// copyIdle copies an image that is not being written, without mounting it.
func (l *Layers) copyIdle(ctx context.Context, from, to, pool string, limit runtime.Space) error {
	disk, err := l.storage.ReadIdle(from)
	if err != nil {
		return err
	}
	target := runtime.VolumeCopy{Image: to, Storage: cmp.Or(pool, runtime.LocalPool)}
	return l.copyOnce(ctx, disk, target, limit)
}

// CopyVolume implements runtime.Layers.
func (l *Layers) CopyVolume(ctx context.Context, spec runtime.Spec, to runtime.VolumeCopy) error {
	disks, err := l.ReadDisks(spec, []string{to.Source}, false)
	if err != nil {
		return err
	}
	layer := disks[0]
	defer layer.Close()
	return l.copyOnce(ctx, disks[1], to, runtime.Space{})
}

// copyOnce copies a disk in one pass, and closes it.
func (l *Layers) copyOnce(
	ctx context.Context, disk runtime.DiskReader, to runtime.VolumeCopy, limit runtime.Space,
) error {
	c, err := l.beginCopy([]runtime.DiskReader{disk}, []runtime.VolumeCopy{to}, runtime.CopyUse{Limit: limit})
	if err != nil {
		return err
	}
	if err = c.Pass(ctx, true); err == nil {
		err = c.To.Sync()
	}
	return errors.Join(err, c.Close())
}

// beginCopy opens one image for each disk. It takes ownership of the disks, even if it fails.
func (l *Layers) beginCopy(
	from []runtime.DiskReader, to []runtime.VolumeCopy, use runtime.CopyUse,
) (blockcopy.Local, error) {
	var sizes []int64
	var images []runtime.RawImage
	for i, disk := range from {
		storage := l.storage
		if to[i].Storage != "" {
			storage = storage.In(to[i].Storage)
		}
		disk, image, err := storage.Copy(disk, to[i].Image, use)
		if err != nil {
			return blockcopy.Local{}, errors.Join(err, blockcopy.NewReceiver(sizes, images...).Close(),
				blockcopy.NewSender(from...).Close())
		}
		from[i] = disk
		sizes = append(sizes, disk.Size())
		images = append(images, image)
	}
	return blockcopy.Local{From: blockcopy.NewSender(from...), To: blockcopy.NewReceiver(sizes, images...)}, nil
}

// layerCopy implements runtime.LayerCopy.
type layerCopy struct {
	blockcopy.Local
	storage runtime.Storage
	images  []string // of the layer, and then of the volumes
	exclude []string // of the layer
	early   bool     // each pass is written to disk, because a container may be down during Finish
}

// CopyLayer implements runtime.Layers.
func (l *Layers) CopyLayer(
	spec runtime.Spec, to runtime.VolumeCopy, withMemory bool, volumes ...runtime.VolumeCopy,
) (runtime.LayerCopy, error) {
	sources := []string{}
	images := []string{to.Image}
	for _, v := range volumes {
		sources = append(sources, v.Source)
		images = append(images, v.Image)
	}
	disks, err := l.ReadDisks(spec, sources, withMemory)
	if err != nil {
		return nil, err
	}
	c, err := l.beginCopy(disks, append([]runtime.VolumeCopy{to}, volumes...), runtime.CopyUse{})
	if err != nil {
		return nil, fmt.Errorf("failed to copy the disks of container %d: %w", spec.ID, err)
	}
	return layerCopy{c, l.storage, images, l.excluded(withMemory), to.Storage != ""}, nil
}

// Pass implements runtime.LayerCopy.
func (c layerCopy) Pass(ctx context.Context, last bool) error {
	if err := c.Local.Pass(ctx, last); err != nil || last || !c.early {
		return err
	}
	return c.To.Sync()
}

// Finish mounts each copy once. That replays its journal and proves that it can be mounted.
func (c layerCopy) Finish() error {
	if err := errors.Join(c.To.Sync(), c.Close()); err != nil {
		return err
	}
	for _, image := range c.images[1:] {
		root, err := c.storage.Open(image)
		if err != nil {
			return err
		}
		if err := errors.Join(root.Sync(), root.Close()); err != nil {
			return err
		}
	}
	root, err := c.storage.Open(c.images[0])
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
			return fmt.Errorf("failed to remove /%s from the copy: %w", name, err)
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
	top, err := fstree.OpenAt(d, ".")
	if err != nil {
		return err
	}
	defer top.Close()
	return new(fstree.Reader).Walk(context.Background(), top, func(e *fstree.Entry) error {
		if e.Type() != tar.TypeReg {
			return nil
		}
		return os.NewSyscallError("unlink", unix.Unlinkat(int(d.Fd()), e.Name, 0))
	})
}

// ImagePaths returns where the images of a container's layer and of the named volumes are, if they exist.
func (l *Layers) ImagePaths(id int, volumes []string) []string {
	images := []string{entry.Layer(l.roots.path(id))}
	for _, name := range volumes {
		images = append(images, l.volumes.image(name))
	}
	return images
}

// WatchWrites is runtime.Storage.WatchWrites for the layer and the named volumes.
func (l *Layers) WatchWrites(id int, volumes []string) (stop func() time.Duration) {
	return l.storage.WatchWrites(l.ImagePaths(id, volumes)...)
}

// WriteImage is runtime.Storage.Write, after In unless the pool is "".
func (l *Layers) WriteImage(image, pool string, size int64, limit runtime.Space) (runtime.RawImage, error) {
	if pool != "" {
		return l.storage.In(pool).Write(image, size, limit)
	}
	return l.storage.Write(image, size, limit)
}

// StatImage is runtime.Storage.Stat.
func (l *Layers) StatImage(image string) (runtime.ImageInfo, error) { return l.storage.Stat(image) }

// MarkImage is runtime.Storage.Mark.
func (l *Layers) MarkImage(image string) error { return l.storage.Mark(image) }

// VerifyImage is runtime.Storage.Verify.
func (l *Layers) VerifyImage(image string) (runtime.Integrity, error) { return l.storage.Verify(image) }

// RemoveImages is runtime.Storage.RemoveAll.
func (l *Layers) RemoveImages(path string) error { return l.storage.RemoveAll(path) }

// StashPath returns where the stashed image of a container is, if it exists.
func (l *Layers) StashPath(id int) string {
	return entry.CachedLayer(l.roots.dir, id)
}

func (l *Layers) stashedSaved(id int) string {
	return entry.CachedSaved(l.roots.dir, id)
}

// RenameImage is runtime.Storage.Rename.
func (l *Layers) RenameImage(from, to string) error { return l.storage.Rename(from, to) }

// Stash is like Roots.Remove but keeps the layer's image and the snapshots for a later Unstash. The layer and the named
// volumes lose their reservations.
func (l *Layers) Stash(id int, volumes []string) error {
	if err := errors.Join(l.roots.Unmount(id), l.DropStashed(id)); err != nil {
		return err
	}
	if err := l.storage.Rename(entry.Layer(l.roots.path(id)), l.StashPath(id)); err != nil {
		return fmt.Errorf("failed to stash the layer of container %d: %w", id, err)
	}
	_ = os.Rename(l.roots.path(id, runtime.SavedDir), l.stashedSaved(id)) // missing snapshots are sent again
	_ = os.Remove(l.stashedSaved(id))                                     // only if it is empty
	for _, image := range l.stashedImages(id, volumes) {
		if err := l.storage.Unreserve(image); err != nil {
			l.log.Warn("failed to release the reserved space of a stashed image", "image", image, "error", err)
		}
	}
	return l.roots.Remove(id)
}

func (l *Layers) stashedImages(id int, volumes []string) []string {
	images := l.ImagePaths(id, volumes)
	images[0] = l.StashPath(id)
	return images
}

// StashedSpace measures what Stash has kept.
func (l *Layers) StashedSpace(id int, volumes []string) runtime.Occupancy {
	return l.storage.Occupancy(l.stashedImages(id, volumes), l.stashedSaved(id))
}

// Unstash gives the stashed layer and snapshots to a container that has none.
func (l *Layers) Unstash(id int) error {
	if err := l.roots.Create(id); err != nil {
		return err
	}
	_ = os.Rename(l.stashedSaved(id), l.roots.path(id, runtime.SavedDir)) // missing snapshots are sent again
	err := l.storage.Rename(l.StashPath(id), entry.Layer(l.roots.path(id)))
	if err != nil && !errors.Is(err, os.ErrNotExist) { // a standby may have taken it
		return fmt.Errorf("failed to restore the stashed layer of container %d: %w", id, err)
	}
	return nil
}

// DropStashed deletes the stashed layer and snapshots (idempotent).
func (l *Layers) DropStashed(id int) error {
	if err := errors.Join(l.storage.RemoveAll(l.stashedSaved(id)), l.storage.Remove(l.StashPath(id))); err != nil {
		return fmt.Errorf("failed to delete the stashed layer of container %d: %w", id, err)
	}
	return nil
}
