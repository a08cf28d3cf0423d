package rootfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/spare"
)

// The private layer is the image entry.Layer, mounted on layerDir. The next layer is built next to it.
const (
	layerDir = "layer"
	nextDir  = "next"
	upperDir = "upper"           // in an image: the container's files
	workDir  = runtime.LayerWork // in an image: overlayfs's own files
)

// Layers measures, resizes, copies and replaces private layers. It implements runtime.Layers.
type Layers struct {
	roots    *Roots
	volumes  *Volumes
	storage  runtime.Storage
	volatile []string // directories of a layer's image that a boot empties
	log      *slog.Logger
}

var _ runtime.Layers = (*Layers)(nil)

// NewLayers returns the layers of the given roots. Volatile lists the directories that a boot empties.
func NewLayers(r *Roots, volatile []runtime.Dir) *Layers {
	l := &Layers{roots: r, volumes: r.volumes, storage: r.storage, log: r.log}
	for _, d := range volatile {
		l.volatile = append(l.volatile, filepath.Join(upperDir, d.Path))
	}
	return l
}

// Layer implements runtime.Layers.
func (l *Layers) Layer(id int) (string, error) {
	if err := l.roots.mountImage(entry.Layer(l.roots.path(id)), l.roots.path(id, layerDir),
		runtime.Space{}); err != nil {
		return "", fmt.Errorf("failed to mount the layer of container %d: %w", id, err)
	}
	return l.roots.path(id, layerDir, upperDir), nil
}

// OpenLayer opens the upper directory for reading. It leaves nothing mounted.
func (l *Layers) OpenLayer(id int) (*os.File, error) {
	root, err := l.storage.Open(entry.Layer(l.roots.path(id)))
	if err != nil {
		return nil, fmt.Errorf("failed to open the layer of container %d: %w", id, err)
	}
	defer root.Close()
	upper, err := openDir(root, upperDir)
	if err != nil {
		return nil, fmt.Errorf("failed to open the layer of container %d: %w", id, err)
	}
	return upper, nil
}

// openDir opens a directory below another one without following a link.
func openDir(parent *os.File, name string) (*os.File, error) {
	return fstree.Confined{Dir: parent, Resolve: fstree.NoLinks}.OpenFile(name, unix.O_DIRECTORY, 0)
}

// DiskUsage measures the layer. It returns fs.ErrNotExist for a container without one.
func (l *Layers) DiskUsage(id int) (runtime.DiskUsage, error) {
	u, err := l.storage.Usage(entry.Layer(l.roots.path(id)))
	if err != nil {
		return u, fmt.Errorf("failed to measure the disk of container %d: %w", id, err)
	}
	return u, nil
}

// LayerSpace measures the layer of a running container. Unlike DiskUsage, it opens no device.
func (l *Layers) LayerSpace(id int) (runtime.LayerSpace, error) {
	at := l.roots.path(id, layerDir)
	if mounted, _ := mountinfo.Mounted(at); !mounted {
		return runtime.LayerSpace{}, fmt.Errorf("mounted layer of container %d: %w", id, runtime.ErrNotFound)
	}
	var st unix.Statfs_t
	if err := unix.Statfs(at, &st); err != nil {
		return runtime.LayerSpace{}, fmt.Errorf("failed to measure the disk of container %d: %w", id, err)
	}
	return runtime.LayerSpace{Used: int64(st.Blocks-st.Bfree) * st.Bsize, Available: int64(st.Bavail) * st.Bsize}, nil
}

// Occupancy measures the layer, the named volumes and the directory of the snapshots. What is missing or lies in
// another storage pool counts as 0.
func (l *Layers) Occupancy(id int, volumes []string, savedDir string) runtime.Occupancy {
	return l.storage.In(runtime.LocalPool).Occupancy(l.ImagePaths(id, volumes), savedDir)
}

// Contents describes an image, which may be in use. One that cannot be measured counts as empty.
func (l *Layers) Contents(image string) runtime.DiskContents {
	u, _ := l.storage.Usage(image)
	return runtime.DiskContents{Used: u.Bytes, Changes: l.storage.ChangeMap(image)}
}

// FreeSpace returns the bytes that images can still take on this host.
func (l *Layers) FreeSpace() (int64, error) { return l.storage.Available(l.roots.dir) }

// nearlyFull is the free space, in bytes, below which most writes that fail do so because of the limit.
const nearlyFull = 2 << 20

// DiskFull returns runtime.ErrContainerDiskFull or ErrContainerInodes if the mounted layer, or the next one, has hit
// its limit.
func (l *Layers) DiskFull(id int) error {
	for _, at := range []string{l.roots.path(id, layerDir), l.roots.path(id, nextDir)} {
		var st unix.Statfs_t
		switch mounted, _ := mountinfo.Mounted(at); {
		case !mounted || unix.Statfs(at, &st) != nil:
		case int64(st.Bavail)*st.Bsize < nearlyFull:
			return runtime.ErrContainerDiskFull
		case st.Ffree == 0:
			return runtime.ErrContainerInodes
		}
	}
	return nil
}

// ClassifyDiskFull wraps a disk-full error in the result of DiskFull if the container has hit its own limit. Call it
// before deleting what was written.
func (l *Layers) ClassifyDiskFull(id int, err error) error {
	if !runtime.IsDiskFull(err) {
		return err
	}
	if own := l.DiskFull(id); own != nil {
		return fmt.Errorf("%w: %w", own, err)
	}
	return err
}

// WithHeadroom calls do while the mounted layer may exceed its limit a little. The container must not run.
func (l *Layers) WithHeadroom(id int, do func() error) error {
	return l.roots.withHeadroom(l.roots.path(id, layerDir), spare.ForBoot, do)
}

// CheckRemount returns runtime.ErrContainerInodes if the root of a running container could not be mounted again.
func (l *Layers) CheckRemount(id int) error {
	if spare.IsExhausted(l.roots.path(id, layerDir)) {
		return runtime.ErrContainerInodes
	}
	return nil
}

// CheckSpace is runtime.Storage.CheckSpace for the layer and the volumes of a container.
func (l *Layers) CheckSpace(spec runtime.Spec) error {
	err := l.storage.CheckSpace(entry.Layer(l.roots.path(spec.ID)))
	for _, f := range spec.Mounts {
		if err == nil && f.IsLocalVolume() {
			err = l.storage.CheckSpace(l.volumes.image(f.Source))
		}
	}
	return err
}

// SetLimit changes the limit of a running container's layer.
func (l *Layers) SetLimit(id int, limit runtime.Space) error {
	if err := l.storage.Resize(entry.Layer(l.roots.path(id)), limit, true); err != nil {
		return fmt.Errorf("failed to limit the disk of container %d: %w", id, err)
	}
	return nil
}

// CheckResize returns why the layer or a volume could not get a new size. It skips images that do not exist yet.
func (l *Layers) CheckResize(id int, c runtime.Change) error {
	check := func(image string, limit runtime.Space) error {
		if err := l.storage.CheckResize(image, limit, false); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	var err error
	if c.LiveDisk != nil {
		err = l.storage.CheckResize(entry.Layer(l.roots.path(id)), *c.LiveDisk, true)
	} else if c.Limits != nil && !c.Limits.KeepDisk {
		err = check(entry.Layer(l.roots.path(id)), c.Limits.Disk)
	}
	for _, f := range c.Mounts {
		if err == nil && f.IsLocalVolume() {
			err = check(l.volumes.image(f.Source), runtime.Space{Bytes: f.Size})
		}
	}
	return err
}

// Resize applies the limits of the layer and the volumes before a boot. It skips images that do not exist yet, and may
// change inode numbers. A disk that cannot be resized stays usable, so that is only reported to spec.NotResized.
func (l *Layers) Resize(spec runtime.Spec) error {
	if err := l.roots.refuseHostMount(spec.ID); err != nil {
		return err
	}
	report := func(volume string, err error) {
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return
		}
		l.log.Warn("failed to resize or reserve a disk", "container", spec.ID, "volume", volume, "error", err)
		if spec.NotResized != nil {
			spec.NotResized(runtime.DiskError{Volume: volume, Err: err})
		}
	}
	report("", l.storage.Resize(entry.Layer(l.roots.path(spec.ID)), spec.Limits.Disk, false))
	for _, f := range spec.Mounts {
		report(f.Source, l.volumes.Resize(f, false))
	}
	return nil
}

// NextImage implements runtime.Layers.
func (l *Layers) NextImage(id int) (string, error) {
	if err := l.roots.Create(id); err != nil {
		return "", err
	}
	return entry.NextLayer(l.roots.path(id)), l.DropNextLayer(id)
}

// NextLayer implements runtime.Layers.
func (l *Layers) NextLayer(
	ctx context.Context, spec runtime.Spec, from string, volumes ...runtime.VolumeCopy,
) (upper string, err error) {
	id := spec.ID
	image, err := l.NextImage(id)
	if err == nil && from == "" {
		err = l.storage.In(spec.Storage).Create(image, spec.Limits.Disk)
	} else if err == nil {
		err = l.copyIdle(ctx, from, image, spec.Storage, spec.Limits.Disk)
	}
	for _, v := range volumes {
		if err == nil {
			next := l.NextVolumeImage(id, v.Source)
			err = l.copyIdle(ctx, v.Image, next, volumeOf(spec, v.Source).Storage, volumeLimit(spec, v.Source))
		}
	}
	if err == nil {
		err = l.roots.mountImage(image, l.roots.path(id, nextDir), runtime.Space{})
	}
	if err != nil {
		return "", fmt.Errorf("failed to create the next layer of container %d: %w", id,
			errors.Join(err, l.DropNextLayer(id)))
	}
	return l.roots.path(id, nextDir, upperDir), nil
}

// DropNextLayer implements runtime.Layers.
func (l *Layers) DropNextLayer(id int) error {
	if err := l.dropNextVolumes(id); err != nil {
		return err
	}
	next := entry.NextLayer(l.roots.path(id))
	return errors.Join(l.storage.Unmount(l.roots.path(id, nextDir)), l.storage.Remove(next))
}

// HasNextLayer implements runtime.Layers.
func (l *Layers) HasNextLayer(id int) (bool, error) {
	absent, err := missingEntry(entry.NextLayer(l.roots.path(id)))
	return absent == "", err
}

// ReserveLayer implements runtime.Layers.
func (l *Layers) ReserveLayer(spec runtime.Spec, volumes ...string) error {
	reserve := func(image, next string, limit runtime.Space) error {
		if !spec.OnNextLayer {
			return l.reserve(image, limit)
		}
		if err := l.storage.Unreserve(image); err != nil && !errors.Is(err, unix.EROFS) {
			return err
		}
		return l.reserve(next, limit)
	}
	err := reserve(entry.Layer(l.roots.path(spec.ID)), entry.NextLayer(l.roots.path(spec.ID)), spec.Limits.Disk)
	for _, source := range volumes {
		if err == nil {
			err = reserve(l.volumes.image(source), l.NextVolumeImage(spec.ID, source), volumeLimit(spec, source))
		}
	}
	if err != nil {
		return fmt.Errorf("failed to reserve the disk of container %d: %w", spec.ID, err)
	}
	return nil
}

// ExchangeLayer implements runtime.Layers.
func (l *Layers) ExchangeLayer(spec runtime.Spec) error {
	if err := l.exchange(spec); err != nil {
		return fmt.Errorf("failed to exchange the layer of container %d: %w", spec.ID, err)
	}
	return nil
}

func (l *Layers) exchange(spec runtime.Spec) error {
	layer := entry.Layer(l.roots.path(spec.ID))
	next := entry.NextLayer(l.roots.path(spec.ID))
	if spec.OnNextLayer { // its loop device keeps the image open under any name
		return l.storage.Rename(next, layer)
	}
	if err := l.roots.Unmount(spec.ID); err != nil {
		return err
	}
	if err := l.prepareNext(layer, next, spec.Limits.Disk); err != nil {
		return err
	}
	if err := l.prepareNextVolumes(spec); err != nil {
		return err
	}
	if err := l.storage.Rename(next, layer); err != nil {
		return err
	}
	if err := l.reserve(layer, spec.Limits.Disk); err != nil {
		l.log.Warn("failed to reserve the space of a new layer", "container", spec.ID, "error", err)
	}
	return nil
}

// prepareNext writes the image that is to replace another one to disk. The space of an image that exists becomes free
// only with the rename, so the next one must then reserve its own afterwards.
func (l *Layers) prepareNext(image, next string, limit runtime.Space) error {
	if _, missing := os.Lstat(image); missing == nil {
		limit = runtime.Space{}
	}
	return l.reserve(next, limit)
}

// reserve waits until an image is unmounted, reserves its space if it has a limit, and writes it to disk.
func (l *Layers) reserve(image string, limit runtime.Space) error {
	info, err := l.storage.Stat(image)
	if err != nil {
		return err
	}
	raw, err := l.storage.Write(image, info.Size, limit)
	if err != nil {
		return err
	}
	return errors.Join(raw.Sync(), raw.Close())
}

// MissingLayer returns the path that the private layer lacks, or "" if the layer exists.
func (l *Layers) MissingLayer(id int) (string, error) {
	return missing(l.storage, entry.Layer(l.roots.path(id)))
}

// missing returns the path of an image that does not exist. A storage pool that is not available is an error.
func missing(storage runtime.Storage, image string) (string, error) {
	_, err := storage.Stat(image)
	if errors.Is(err, fs.ErrNotExist) {
		return image, nil
	}
	return "", err
}

// missingEntry is like missing, but does not ask the storage pool.
func missingEntry(image string) (string, error) {
	_, err := os.Lstat(image)
	if errors.Is(err, fs.ErrNotExist) {
		return image, nil
	}
	return "", err
}
