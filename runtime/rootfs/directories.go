package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// MissingLayer implements runtime.Directories.
func (r *Roots) MissingLayer(id int) (string, error) {
	return missing(r.path(id, runtime.LayerImage))
}

// MissingVolume implements runtime.Directories.
func (r *Roots) MissingVolume(name string) (string, error) {
	return missing(r.volumeImage(name))
}

// missing returns the path if it does not exist.
func missing(path string) (string, error) {
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return path, nil
	}
	return "", err
}

// MoveOut implements runtime.Directories.
func (r *Roots) MoveOut(id int, to string) error {
	if err := errors.Join(r.Unmount(id), r.hideAll(id, true)); err != nil {
		return err
	}
	r.forgetMap(id)
	r.devices.Forget(id)
	if err := os.Rename(r.path(id), to); err != nil {
		return fmt.Errorf("move the directory of container %d: %w", id, err)
	}
	return nil
}

// MoveVolumeOut implements runtime.Directories.
func (r *Roots) MoveVolumeOut(name, to string) error {
	if err := os.Rename(filepath.Join(r.dir, runtime.Volumes, name), to); err != nil {
		return fmt.Errorf("move the directory of volume %s: %w", name, err)
	}
	return nil
}
