package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/loop"
)

// A volume is the disk image volumes/NAME/volume.img. Its files are in a directory of that image, so that the container
// does not see lost+found. The image is mounted only through the containers that use it.
const (
	volumeFile = "volume.img"
	volumeData = "data"
)

func (r *Roots) volumeImage(name string) string {
	return filepath.Join(r.dir, runtime.Volumes, filepath.Base(name), volumeFile)
}

// volumeDir creates the directory of a volume. Only root may enter it, because the files may have any owner and mode.
func (r *Roots) volumeDir(name string) error {
	if filepath.Base(name) != name || !filepath.IsLocal(name) {
		return fmt.Errorf("%q is not the name of a volume", name)
	}
	return makeDirs(r.dir, dir{runtime.Volumes, 0o700}, dir{filepath.Join(runtime.Volumes, name), 0o700})
}

// createVolume creates an empty volume if it does not exist.
func (r *Roots) createVolume(name string, limit runtime.Space) error {
	r.volumes.Lock()
	defer r.volumes.Unlock()
	err := r.volumeDir(name)
	if err == nil {
		err = r.storage.Create(r.volumeImage(name), limit)
	}
	if err != nil {
		return fmt.Errorf("create the volume %s: %w", name, err)
	}
	return nil
}

func volumeLimit(spec runtime.Spec, name string) runtime.Space {
	if i := slices.IndexFunc(spec.Folders, func(f runtime.Folder) bool { return f.Source == name }); i >= 0 {
		return runtime.Space{Bytes: spec.Folders[i].Size}
	}
	return runtime.Space{}
}

// mountVolume mounts a volume for a container (idempotent).
func (r *Roots) mountVolume(spec runtime.Spec, f runtime.Folder, to string) error {
	if mounted, err := r.folderMounted(spec.ID, to); err != nil || mounted {
		if minor, _ := minorOf(to); err == nil && minor != r.storage.Device(r.volumeImage(f.Source)) {
			return mountsChanged(f)
		}
		return err
	}
	if err := r.createVolume(f.Source, volumeLimit(spec, f.Source)); err != nil {
		return err
	}
	// The whole image is mounted among the folders for a moment, where unmountFolders finds it after a crash.
	whole := to + ".image"
	if err := errors.Join(r.storage.Unmount(whole), os.MkdirAll(whole, 0o700)); err != nil {
		return err
	}
	defer os.Remove(whole)
	if err := r.mountVolumeImage(spec, f, whole); err != nil {
		return err
	}
	f.Source = filepath.Join(whole, volumeData)
	err := errors.Join(os.Chmod(whole, 0o700), makeDirs(whole, dir{volumeData, 0o755}))
	if err == nil {
		err = r.bindFolder(spec, f, to)
	}
	return errors.Join(err, loop.Unmount(whole))
}

// The loop devices of volumes have minor numbers from two ranges: one that the cluster allocates, and one from which
// a volume gets a random number if its own is in use.
const (
	allocatedMinors = 8192
	randomMinors    = (1<<20-loop.FirstMinor)/loop.MinorStep - allocatedMinors
)

func volumeMinor(index int) uint32 { return uint32(loop.FirstMinor + loop.MinorStep*index) }

func (r *Roots) mountVolumeImage(spec runtime.Spec, f runtime.Folder, at string) error {
	image, limit := r.volumeImage(f.Source), runtime.Space{Bytes: f.Size}
	random := func() uint32 { return volumeMinor(allocatedMinors + rand.IntN(randomMinors)) }
	minor, required := volumeMinor(f.DeviceIndex%allocatedMinors), false
	if r.devices.Shared() { // the other clusters of this kernel allocate the same numbers
		minor = random()
	}
	if spec.Identity != nil && spec.Identity.Volumes[f.Source] != 0 {
		minor, required = spec.Identity.Volumes[f.Source], spec.Identity.Required
	}
	for deadline := time.Now().Add(busyWait); ; {
		err := r.storage.Mount(image, at, minor, limit)
		switch {
		case !errors.Is(err, runtime.ErrDeviceTaken):
			return err
		case time.Now().After(deadline):
			return volumeDeviceTaken(f.Source, minor)
		case required:
		case r.storage.Device(image) >= loop.FirstMinor: // another container uses the volume
			minor = r.storage.Device(image)
		default:
			minor = random()
		}
		time.Sleep(5 * time.Millisecond) // a previous mount of the image may be about to end
	}
}

// VolumeUsage implements runtime.Roots.
func (r *Roots) VolumeUsage(name string) (runtime.DiskUsage, error) {
	return r.storage.Usage(r.volumeImage(name))
}

// Volumes lists them.
func (r *Roots) Volumes() (names []string, err error) {
	entries, err := os.ReadDir(filepath.Join(r.dir, runtime.Volumes))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the volumes of this host: %w", err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, nil
}

// DropVolume takes a volume away, at once; rest deletes its files, which may take long. New does what a crash has left of that.
func (r *Roots) DropVolume(name string) (rest func() error, err error) {
	gone := filepath.Join(r.dir, fmt.Sprintf("%s%s-%d", removed, name, time.Now().UnixNano()))
	if err := os.Rename(filepath.Join(r.dir, runtime.Volumes, name), gone); err != nil {
		return nil, fmt.Errorf("delete the volume %s: %w", name, err)
	}
	return func() error { return os.RemoveAll(gone) }, nil
}
