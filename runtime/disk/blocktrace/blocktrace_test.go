package blocktrace

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// tracked returns a tracker of a new loop device, and a function that writes one block of 4,096 bytes to the device.
func tracked(t *testing.T) (*Tracker, func(block int64)) {
	testenv.NeedRoot(t)
	if err := Supported(); err != nil {
		t.Skip(err)
	}
	image := filepath.Join(t.TempDir(), "image")
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, 1<<20)); err != nil {
		t.Fatal(err)
	}
	dev, err := loop.Attach(image, loop.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Close() })
	tracker, err := New(unix.Mkdev(7, loop.Minor(dev)))
	if err != nil || tracker.Untraced() != nil {
		t.Fatal(err, tracker)
	}
	t.Cleanup(func() { tracker.Close() })
	return tracker, func(block int64) {
		if _, err := dev.WriteAt(make([]byte, 4096), block*4096); errors.Join(err, dev.Sync()) != nil {
			t.Fatal(err)
		}
	}
}

func TestWritesAreReportedOnce(t *testing.T) {
	tracker, write := tracked(t)
	write(9)
	write(3)
	write(4)
	if c, err := tracker.Changes(); err != nil || c.All ||
		!slices.Equal(c.Extents, runtime.Extents{{Start: 3 * 4096, End: 5 * 4096}, {Start: 9 * 4096, End: 10 * 4096}}) {
		t.Errorf("the changes are %+v: %v", c, err)
	}
	if c, err := tracker.Changes(); err != nil || c.All || len(c.Extents) > 0 {
		t.Errorf("the changes of an idle device are %+v: %v", c, err)
	}
}

func TestMissedWritesMakeEverythingChanged(t *testing.T) {
	tracker, write := tracked(t)
	for _, r := range tracker.trace.rings {
		if err := unix.IoctlSetInt(r.fd, unix.PERF_EVENT_IOC_DISABLE, 0); err != nil {
			t.Fatal(err)
		}
	}
	write(1)
	if c, err := tracker.Changes(); err != nil || !c.All {
		t.Errorf("the changes are %+v: %v", c, err)
	}
	if c, err := tracker.Changes(); err != nil || c.All {
		t.Errorf("the changes of an idle device are %+v: %v", c, err)
	}
}
