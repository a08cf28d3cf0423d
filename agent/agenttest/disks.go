package agenttest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// The images of the fake engine are plain files beside the directories that stand for layers and volumes. Only
// replication uses them.

// ImageSize is the size of each image, in bytes.
const ImageSize = 1 << 20

func (*Engine) WatchWrites(int, []string) func() time.Duration {
	return func() time.Duration { return 0 }
}

func (e *Engine) ImagePaths(id int, volumes []string) []string {
	images := []string{filepath.Join(e.Dir, fmt.Sprint(id), entry.Layer(""))}
	for _, name := range volumes {
		images = append(images, filepath.Join(e.Dir, runtime.Volumes, name, entry.Volume("")))
	}
	return images
}

func (e *Engine) Contents(image string) runtime.DiskContents {
	id, _ := strconv.Atoi(filepath.Base(filepath.Dir(image)))
	return runtime.DiskContents{Used: e.Occupancy(id, nil, "").Used}
}

func (e *Engine) StashPath(id int) string { return entry.CachedLayer(e.Dir, id) }

func (e *Engine) Stash(ctx context.Context, id int, _ []string) error {
	if err := os.Rename(e.ImagePaths(id, nil)[0], e.StashPath(id)); err != nil {
		return err
	}
	return e.Destroy(ctx, id)
}

func (e *Engine) Unstash(id int) error { return os.Rename(e.StashPath(id), e.ImagePaths(id, nil)[0]) }

func (e *Engine) StashedSpace(_ int, volumes []string) runtime.Occupancy {
	return runtime.Occupancy{Used: int64(1+len(volumes)) * ImageSize}
}

func (e *Engine) RenameImage(from, to string) error { return os.Rename(from, to) }

func (e *Engine) DropStashed(id int) error { return os.RemoveAll(e.StashPath(id)) }

// fakeHealth implements worker.DiskHealth.
type fakeHealth struct{ *Engine }

func (e fakeHealth) Check(images []string) map[string]runtime.DiskFault {
	e.mu.Lock()
	defer e.mu.Unlock()
	faults := map[string]runtime.DiskFault{}
	for _, image := range images {
		if e.DiskFault.Reason != "" {
			faults[image] = e.DiskFault
		}
	}
	return faults
}

// fakeStalls implements worker.DiskStalls.
type fakeStalls struct{ *Engine }

func (e fakeStalls) Check(images []string) map[string]time.Duration {
	stalled := map[string]time.Duration{}
	for _, image := range images {
		if e.Busy(image) {
			stalled[image] = time.Hour
		}
	}
	return stalled
}

func (e fakeStalls) Busy(image string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return image == e.ImagePaths(e.Stalled, nil)[0]
}

func (e *Engine) WriteImage(image, _ string, size int64, _ runtime.Space) (_ runtime.RawImage, err error) {
	if e.With(func(e *Engine) { err = e.ImageErr }); err != nil {
		return runtime.RawImage{}, err
	}
	return OpenImage(image, size)
}

func (e *Engine) StatImage(image string) (runtime.ImageInfo, error) { return Files{}.StatImage(image) }

func (e *Engine) MarkImage(image string) error {
	e.Integrity.Delete(image)
	return nil
}

// VerifyImage returns what a test has put into Integrity.
func (e *Engine) VerifyImage(image string) (runtime.Integrity, error) {
	if found, is := e.Integrity.Load(image); is {
		return found.(runtime.Integrity), nil
	}
	return runtime.Intact, nil
}

func (e *Engine) RemoveImages(path string) error { return os.RemoveAll(path) }

// Files implements standby.Disks for regular files.
type Files struct{}

func (Files) WriteImage(image, _ string, size int64, _ runtime.Space) (runtime.RawImage, error) {
	return OpenImage(image, size)
}

func (Files) MarkImage(string) error { return nil }

func (Files) VerifyImage(string) (runtime.Integrity, error) { return runtime.Intact, nil }

func (Files) RemoveImages(path string) error { return os.RemoveAll(path) }

func (Files) StatImage(image string) (runtime.ImageInfo, error) {
	info, err := os.Stat(image)
	if err != nil {
		return runtime.ImageInfo{}, err
	}
	stamp := fmt.Sprint(info.Sys().(*syscall.Stat_t).Ino, info.Size(), info.ModTime().UnixNano())
	return runtime.ImageInfo{Pool: runtime.LocalPool, Size: info.Size(), Stamp: stamp}, nil
}

// OpenImage opens an image, and creates it if it is absent.
func OpenImage(image string, size int64) (runtime.RawImage, error) {
	f, err := os.OpenFile(image, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return runtime.RawImage{}, err
	}
	if info, err := f.Stat(); err == nil && info.Size() == size {
		return runtime.RawImage{File: f, Size: size, Resize: f.Truncate}, nil
	}
	return runtime.RawImage{File: f, Size: size, Resize: f.Truncate}, f.Truncate(size)
}

func (e *Engine) ReadDisks(spec runtime.Spec, volumes []string, _ bool) (disks []runtime.DiskReader, err error) {
	for _, image := range e.ImagePaths(spec.ID, volumes) {
		var f runtime.RawImage
		if err = os.MkdirAll(filepath.Dir(image), 0o755); err == nil {
			f, err = OpenImage(image, ImageSize)
		}
		var disk runtime.DiskReader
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
func (e *Engine) WriteDisks(runtime.Spec, []string, []int64) ([]runtime.RawImage, error) {
	return nil, errors.ErrUnsupported
}
