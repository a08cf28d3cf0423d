package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// The images of the fake engine are plain files beside the directories that stand for layers and volumes. Only
// replication uses them.

const fakeImageSize = 1 << 20

func (e *fakeEngine) ImagePaths(id int, volumes []string) []string {
	images := []string{filepath.Join(e.dir, fmt.Sprint(id), runtime.LayerImage)}
	for _, name := range volumes {
		images = append(images, filepath.Join(e.dir, runtime.Volumes, name, runtime.VolumeImage))
	}
	return images
}

func (e *fakeEngine) StashPath(id int) string { return filepath.Join(e.dir, runtime.StashedImage(id)) }

func (e *fakeEngine) DropStashed(id int) error { return os.RemoveAll(e.StashPath(id)) }

// fakeHealth implements worker.DiskHealth.
type fakeHealth struct{ *fakeEngine }

func (e fakeHealth) Check(images []string) map[string]runtime.DiskFault {
	e.mu.Lock()
	defer e.mu.Unlock()
	faults := map[string]runtime.DiskFault{}
	for _, image := range images {
		if e.diskFault.Reason != "" {
			faults[image] = e.diskFault
		}
	}
	return faults
}

func (e *fakeEngine) WriteImage(image string, size int64, _ runtime.Space) (_ runtime.RawImage, err error) {
	if e.set(func(e *fakeEngine) { err = e.imageErr }); err != nil {
		return runtime.RawImage{}, err
	}
	return openImage(image, size)
}

func openImage(image string, size int64) (runtime.RawImage, error) {
	f, err := os.OpenFile(image, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return runtime.RawImage{}, err
	}
	if info, err := f.Stat(); err == nil && info.Size() == size {
		return runtime.RawImage{File: f}, nil
	}
	return runtime.RawImage{File: f}, f.Truncate(size)
}

func (e *fakeEngine) ReadDisks(spec runtime.Spec, volumes []string, _ bool) (disks []runtime.Disk, err error) {
	for _, image := range e.ImagePaths(spec.ID, volumes) {
		var f runtime.RawImage
		if err = os.MkdirAll(filepath.Dir(image), 0o755); err == nil {
			f, err = openImage(image, fakeImageSize)
		}
		var disk runtime.Disk
		if err = errors.Join(err, f.Close()); err == nil {
			disk, err = blockcopy.OpenFile(image)
		}
		if err != nil {
			return nil, errors.Join(err, blockcopy.NewSender(disks...).Close())
		}
		disks = append(disks, disk)
	}
	return disks, nil
}

// WriteDisks fails, because the fake migrator copies the images itself.
func (e *fakeEngine) WriteDisks(runtime.Spec, []string, []int64) ([]runtime.RawImage, error) {
	return nil, errors.ErrUnsupported
}
