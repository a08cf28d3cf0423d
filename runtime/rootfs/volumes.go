package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// A volume is the disk image volumes/NAME/volume.img. Its files are in a directory of that image, so that the container
// does not see lost+found. The image is mounted only through the containers that use it.
const (
	volumeData = runtime.VolumeData
)

// Volumes manages the disk images of a host's volumes.
type Volumes struct {
	dir     string
	storage runtime.Storage
	bootID  string     // of the kernel
	mu      sync.Mutex // several containers may create or resize a volume at once
	seeding sync.Mutex // held by a seed that locks several volumes
}

func (v *Volumes) image(name string) string {
	return entry.Volume(filepath.Join(v.dir, runtime.Volumes, filepath.Base(name)))
}

// createDir creates the directory of a volume. Only root may enter it, because the files may have any owner and mode.
func (v *Volumes) createDir(name string) error {
	if filepath.Base(name) != name || !filepath.IsLocal(name) {
		return fmt.Errorf("%q is not the name of a volume", name)
	}
	return makeDirs(v.dir, dir{runtime.Volumes, 0o700}, dir{filepath.Join(runtime.Volumes, name), 0o700})
}

// create creates an empty volume if it does not exist.
func (v *Volumes) create(spec runtime.Spec, name string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	err := v.createDir(name)
	if err == nil {
		err = v.storage.In(volumeOf(spec, name).Storage).Create(v.image(name), volumeLimit(spec, name))
	}
	if err != nil {
		return fmt.Errorf("failed to create the volume %s: %w", name, err)
	}
	return nil
}

// volumeOf returns the mount of a volume, or the zero value.
func volumeOf(spec runtime.Spec, name string) runtime.DirMount {
	if i := slices.IndexFunc(spec.Mounts, func(f runtime.DirMount) bool { return f.Source == name }); i >= 0 {
		return spec.Mounts[i]
	}
	return runtime.DirMount{}
}

func volumeLimit(spec runtime.Spec, name string) runtime.Space {
	return runtime.Space{Bytes: volumeOf(spec, name).Size}
}

// Volumes returns the names of the volumes.
func (v *Volumes) Volumes() (names []string, err error) {
	entries, err := os.ReadDir(filepath.Join(v.dir, runtime.Volumes))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("failed to list the volumes of this host: %w", err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, nil
}

// DropVolume removes a volume at once. The returned function deletes its data, which may take long. New finishes that
// after a crash.
func (v *Volumes) DropVolume(name string) (purge func() error, err error) {
	gone := filepath.Join(v.dir, fmt.Sprintf("%s%s-%d", removedPrefix, name, time.Now().UnixNano()))
	if err := os.Rename(filepath.Join(v.dir, runtime.Volumes, name), gone); err != nil {
		return nil, fmt.Errorf("failed to delete the volume %s: %w", name, err)
	}
	return func() error { return v.storage.RemoveAll(gone) }, nil
}

// MissingVolume returns the path that a volume lacks, or "" if its data exists.
func (v *Volumes) MissingVolume(name string) (string, error) {
	return missing(v.storage, v.image(name))
}

// MoveVolumeOut renames the directory of a volume.
func (v *Volumes) MoveVolumeOut(name, to string) error {
	unreserveIdle(v.storage, v.image(name))
	if err := os.Rename(filepath.Join(v.dir, runtime.Volumes, name), to); err != nil {
		return fmt.Errorf("failed to move the directory of volume %s: %w", name, err)
	}
	return nil
}

// Resize applies the limit of a volume. With onlyInUse, it skips one that is not in use.
func (v *Volumes) Resize(f runtime.DirMount, onlyInUse bool) error {
	if !f.IsLocalVolume() {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	image := v.image(f.Source)
	inUse := v.storage.Device(image) != 0 // also by another container
	if onlyInUse && !inUse {
		return nil
	}
	return v.storage.Resize(image, runtime.Space{Bytes: f.Size}, inUse)
}

// VolumeSize returns the bytes that the files of a volume take, or 0 if this host does not have the volume.
func (v *Volumes) VolumeSize(name string) (int64, error) {
	u, err := v.storage.Usage(v.image(name))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("failed to measure the volume %s: %w", name, err)
	}
	return u.Bytes, nil
}
