package writemap

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

const (
	region = runtime.RegionSize
	size   = 2 * growth
)

// recorded is a sparse loop device with a bitmap.
type recorded struct {
	*Bitmap
	t    *testing.T
	pins string
	dev  *os.File
}

func newRecorded(t *testing.T, bitmapSize int64) recorded {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	image := filepath.Join(dir, "image")
	must(t, errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, size)))
	dev, err := loop.Attach(image, loop.Options{})
	must(t, err)
	r := recorded{t: t, pins: filepath.Join(dir, "bpf"), dev: dev}
	t.Cleanup(func() { must(t, errors.Join(dev.Close(), loop.Unmount(r.pins))) })
	r.Bitmap, err = r.open().Start(unix.Mkdev(7, loop.Minor(dev)), bitmapSize)
	must(t, err)
	return r
}

func (r recorded) open() *Recorder {
	recorder, err := Open(r.pins)
	must(r.t, err)
	r.t.Cleanup(func() { recorder.Close() })
	return recorder
}

// zero writes zeros with as few requests as possible.
func (r recorded) zero(e runtime.Extent) {
	part := [2]int64{e.Start, e.End - e.Start}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, r.dev.Fd(), unix.BLKZEROOUT, uintptr(unsafe.Pointer(&part)))
	if errno != 0 {
		r.t.Fatal(errno)
	}
}

// settle takes the regions until the device is seen without pending writes, and returns the first result.
func (r recorded) settle() runtime.Extents {
	first, complete := r.Take()
	for last, start := first, time.Now(); complete && len(last) > 0; last, complete = r.Take() {
		if time.Since(start) > 10*time.Second {
			r.t.Fatalf("%v stays pending", last)
		}
	}
	if !complete {
		r.t.Fatal("the bitmap is incomplete")
	}
	return first.Merged()
}

func TestExactlyTheWrittenRegionsAreTaken(t *testing.T) {
	r := newRecorded(t, size)
	for _, e := range []runtime.Extent{
		{End: 4096},
		{Start: 64*region - 4096, End: 64 * region},
		{Start: 64*region - 4096, End: 64*region + 4096},
		{Start: 3 * region, End: 1500 * region},
		{Start: size - 4096, End: size},
	} {
		r.zero(e)
		want := runtime.Extents{{Start: e.Start / region * region, End: (e.End + region - 1) / region * region}}
		if got := r.settle(); !slices.Equal(got, want) {
			t.Errorf("a write of %+v marked %v", e, got)
		}
	}
	if _, err := r.dev.ReadAt(make([]byte, 4096), 7*region); err != nil || len(r.settle()) > 0 {
		t.Errorf("a read marked a region: %v", err)
	}
}

func TestBitmapOutlastsItsProcess(t *testing.T) {
	r := newRecorded(t, size)
	taken, later := runtime.Extent{End: region}, runtime.Extent{Start: 9 * region, End: 10 * region}
	r.zero(taken)
	r.settle()
	id := r.ID()
	r.Close()
	r.zero(later)

	if r.open().Resume(r.device, id+2) != nil {
		t.Error("the bitmap was resumed with another ID")
	}
	r.Bitmap = r.open().Resume(r.device, id)
	if unsaved := r.Unsaved(); !slices.Equal(unsaved, runtime.Extents{taken}) {
		t.Errorf("%v is unsaved", unsaved)
	}
	if got := r.settle(); !slices.Equal(got, runtime.Extents{later}) {
		t.Errorf("%v was written", got)
	}
	if r.Saved(); len(r.Unsaved()) > 0 {
		t.Error("regions stay unsaved")
	}
}

func TestMissedWritesAreNoticed(t *testing.T) {
	r := newRecorded(t, region)
	r.zero(runtime.Extent{Start: size - 4096, End: size})
	if _, complete := r.Take(); complete {
		t.Error("a write beyond the bitmap was not noticed")
	}

	r = newRecorded(t, size)
	must(t, r.recorder.set(r.device, nil))
	r.zero(runtime.Extent{End: 4096})
	if _, complete := r.Take(); complete {
		t.Error("a write without an event was not noticed")
	}
}

func TestWriteThatNeverArrivesStaysPendingForAWhile(t *testing.T) {
	r := newRecorded(t, size)
	r.words[wordQueued].Add(8)
	r.zero(runtime.Extent{End: 4096})
	r.Take()
	if again, complete := r.Take(); len(again) == 0 || !complete {
		t.Errorf("the second call returned %v, %v", again, complete)
	}
	r.settle()
}
