package pooltest

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// Fake is a pool whose disks are block devices that are always present, like thin logical volumes. It needs root, but
// no device mapper. Its clones are copies, so they have one instant only if nobody writes meanwhile.
type Fake struct {
	dir string

	mu      sync.Mutex
	devices map[string]*os.File // by ID; each keeps a loop device attached
	offline bool
}

// fakeSize is the size of a Fake, and of its largest disk, in bytes.
const fakeSize = 2 << 40

// NewFake returns an empty pool, which ends with the test.
func NewFake(t testing.TB) *Fake {
	f := &Fake{dir: t.TempDir(), devices: map[string]*os.File{}}
	t.Cleanup(func() {
		for _, dev := range f.devices {
			dev.Close()
		}
	})
	return f
}

// SetAvailable makes the pool available or not.
func (f *Fake) SetAvailable(available bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.offline = !available
}

// SetUp implements pool.Managed.
func (*Fake) SetUp(context.Context) error { return nil }

// TearDown implements pool.Managed.
func (*Fake) TearDown(context.Context) error { return nil }

// Path implements pool.Pool.
func (f *Fake) Path(id string) string { return filepath.Join(f.dir, id) }

func (f *Fake) file(id string) string { return f.Path(id) + ".bytes" }

// find returns the device of a disk. The caller must not close it.
func (f *Fake) find(id string) (*os.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.offline {
		return nil, pool.Unavailable("fake", "the test has switched it off")
	}
	if f.devices[id] == nil {
		return nil, &os.PathError{Op: "open", Path: f.Path(id), Err: fs.ErrNotExist}
	}
	return f.devices[id], nil
}

// Create implements pool.Pool.
func (f *Fake) Create(_ context.Context, id string, size int64, _ bool) error {
	if _, err := f.find(id); err == nil {
		return fs.ErrExist
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if size > fakeSize {
		return unix.ENOSPC
	}
	if err := errors.Join(os.WriteFile(f.file(id), nil, 0o600), os.Truncate(f.file(id), size)); err != nil {
		return err
	}
	dev, err := loop.Attach(f.file(id), loop.Options{})
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.devices[id] = dev
	return os.Symlink(dev.Name(), f.Path(id))
}

// Clone implements pool.Pool.
func (f *Fake) Clone(ctx context.Context, from, to string) error {
	original, err := f.Open(ctx, from, false)
	if err != nil {
		return err
	}
	defer original.Close()
	if err := f.Create(ctx, to, original.Size, false); err != nil {
		return err
	}
	clone, err := f.Open(ctx, to, true)
	if err != nil {
		return err
	}
	defer clone.Close()
	bytes, err := os.Open(f.file(from)) // the cache of a mounted device is not current
	if err != nil {
		return err
	}
	defer bytes.Close()
	data, err := original.Data()
	for _, e := range data {
		_, failed := io.Copy(io.NewOffsetWriter(clone, e.Start), io.NewSectionReader(bytes, e.Start, e.End-e.Start))
		err = errors.Join(err, failed)
	}
	return errors.Join(err, clone.Sync())
}

// Open implements pool.Pool. An exclusive open of the device keeps it from being mounted.
func (f *Fake) Open(_ context.Context, id string, write bool) (*pool.Disk, error) {
	dev, err := f.find(id)
	if err != nil {
		return nil, err
	}
	d := &pool.Disk{}
	flag := os.O_RDONLY
	if write {
		flag = os.O_RDWR | unix.O_EXCL
		d.Release = func() error { return reopenShared(d.File) }
	}
	for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(2 * time.Millisecond) {
		if d.File, err = os.OpenFile(f.Path(id), flag, 0); err == nil {
			break
		}
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return nil, err
		}
	}
	d.Data = func() (runtime.Extents, error) {
		if err := dev.Sync(); err != nil {
			return nil, err
		}
		bytes, err := os.Open(f.file(id))
		if err != nil {
			return nil, err
		}
		defer bytes.Close()
		return blockcopy.DataExtents(bytes)
	}
	d.Size, err = d.Seek(0, io.SeekEnd)
	return d, err
}

// reopenShared ends the exclusive use of a device, and keeps its descriptor.
func reopenShared(dev *os.File) error {
	shared, err := os.OpenFile(dev.Name(), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer shared.Close()
	return unix.Dup3(int(shared.Fd()), int(dev.Fd()), unix.O_CLOEXEC)
}

// Attach implements pool.Pool. It cannot choose a minor number.
func (f *Fake) Attach(_ context.Context, id string, minor uint32) (*os.File, error) {
	dev, err := f.find(id)
	if err != nil {
		return nil, err
	}
	if minor != 0 && minor != loop.Minor(dev) {
		return nil, runtime.ErrDeviceTaken
	}
	return os.Open(dev.Name())
}

// Device implements pool.Pool.
func (f *Fake) Device(id string) (*os.File, error) {
	dev, err := f.find(id)
	if err != nil {
		return nil, err
	}
	if unix.Access(filepath.Join("/sys/fs/ext4", filepath.Base(dev.Name())), unix.F_OK) != nil {
		return nil, nil
	}
	return os.Open(dev.Name())
}

// Resize implements pool.Pool.
func (f *Fake) Resize(_ context.Context, id string, size int64, _ bool) error {
	dev, err := f.find(id)
	if err != nil {
		return err
	}
	if size > fakeSize {
		return unix.ENOSPC
	}
	return errors.Join(unix.IoctlSetInt(int(dev.Fd()), unix.BLKFLSBUF, 0), os.Truncate(f.file(id), size),
		unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_SET_CAPACITY, 0))
}

// Remove implements pool.Pool.
func (f *Fake) Remove(_ context.Context, id string) error {
	dev, err := f.find(id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.devices, id)
	return errors.Join(dev.Close(), os.Remove(f.Path(id)), os.Remove(f.file(id)))
}

// List implements pool.Pool.
func (f *Fake) List(context.Context) (pool.Listing, error) {
	if _, err := f.find(""); errors.Is(err, pool.ErrUnavailable) {
		return pool.Listing{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	l := pool.Listing{Disks: map[string]int64{}, Size: fakeSize, Available: fakeSize, Clones: true}
	for id := range f.devices {
		l.Disks[id], _ = blockcopy.Occupied(f.file(id))
		l.Available -= l.Disks[id]
	}
	return l, nil
}
