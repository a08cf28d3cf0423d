package storage

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// tablePages is the number of pages in a table. The image below gets an extent for each, and so has several pieces.
const tablePages = 1500

// table is a mounted disk with a file that a writer keeps changing. Write n stores n in the page pageOf(n).
type table struct {
	*host
	image     string
	paused    sync.Mutex
	confirmed atomic.Int64
}

func pageOf(n int64) int64 { return n * 611 % tablePages * 2 * blockSize }

func newTable(t *testing.T, kind, poolName string) *table {
	d := &table{host: newHost(t)}
	d.dir = hostDisk(t, kind, 400)
	d.Thin = true
	d.Changes = newDiskHost(t).Changes
	shared := pool.Definition{Name: "shared", ID: "3", Kind: pool.KindDir, Source: d.dir, Shared: true, Host: "host1"}
	must(t, d.set.SetUp(t.Context(), shared), d.set.Configure([]pool.Definition{shared}))
	d.dir = filepath.Join(d.dir, "containers")
	d.restart()
	d.image = d.path("101/layer.img")
	f, err := os.Create(filepath.Join(mounted(t, d.in(poolName), d.image, limit(64)), "table"))
	must(t, err)
	must(t, unix.Fallocate(int(f.Fd()), 0, 0, 2*tablePages*blockSize))
	write := func(n int64) error {
		_, err := f.WriteAt(binary.LittleEndian.AppendUint64(nil, uint64(n)), pageOf(n))
		return err
	}
	for n := range int64(tablePages) {
		must(t, write(n))
	}
	must(t, f.Sync())
	d.confirmed.Store(tablePages - 1)

	var writer sync.WaitGroup
	t.Cleanup(writer.Wait)
	writer.Go(func() {
		defer f.Close()
		for n := int64(tablePages); t.Context().Err() == nil && !t.Failed(); n++ {
			d.paused.Lock()
			err := write(n)
			d.paused.Unlock()
			if err == nil {
				err = unix.Fdatasync(int(f.Fd()))
			}
			if err != nil {
				t.Error(err)
			}
			d.confirmed.Store(n)
		}
	})
	return d
}

// pause is a blockcopy.PauseFunc.
func (d *table) pause(ctx context.Context, wait func(context.Context)) (time.Duration, error) {
	d.paused.Lock()
	defer d.paused.Unlock()
	wait(ctx)
	return 0, nil
}

// verify checks that a copy has all writes up to one, and none after it. That one must not precede confirmed.
func (d *table) verify(image string, confirmed int64) {
	root, err := d.Open(image)
	must(d.t, err)
	defer root.Close()
	data, err := os.ReadFile(fmt.Sprintf("/proc/self/fd/%d/table", root.Fd()))
	must(d.t, err)
	stored := func(n int64) int64 { return int64(binary.LittleEndian.Uint64(data[pageOf(n):])) }
	last := confirmed
	for n := range int64(tablePages) {
		last = max(last, stored(n))
	}
	for n := last; n > last-tablePages; n-- {
		if stored(n) != n {
			d.t.Fatalf("the copy should have all writes up to %d, but it has %d in place of %d", last, stored(n), n)
		}
	}
}

func TestCopyOfAFragmentedDiskIsOfOneInstant(t *testing.T) {
	for _, c := range [][2]string{{"xfs", "shared"}, {"xfs", runtime.LocalPool}, {"btrfs", runtime.LocalPool}} {
		t.Run(c[0]+" "+c[1], func(t *testing.T) {
			d := newTable(t, c[0], c[1])
			from, err := d.Read(d.image)
			must(t, err)
			from, to, err := d.Copy(from, d.path("102/layer.img"), runtime.CopyUse{})
			must(t, err)
			copied := blockcopy.Local{From: blockcopy.NewSender(from), To: blockcopy.NewReceiver([]int64{to.Size}, to)}
			defer copied.Close()
			confirmed := d.confirmed.Load()
			_, err = copied.Follow(t.Context(), d.pause, time.Second)
			must(t, err)
			must(t, copied.To.Sync(), copied.Close())
			d.verify(d.path("102/layer.img"), confirmed)
		})
	}
}

// Without a trace, every round takes the path of a lost event.
func TestCloneGetsTheWritesThatTheTraceHasLost(t *testing.T) {
	d := newTable(t, "xfs", "shared")
	d.Untraced = true
	from, err := d.Read(d.image)
	must(t, err)
	from, to, err := d.Copy(from, d.path("102/layer.img"), runtime.CopyUse{})
	must(t, err)
	copied := blockcopy.Local{From: blockcopy.NewSender(from), To: blockcopy.NewReceiver([]int64{to.Size}, to)}
	defer copied.Close()
	if from.(*clonedDisk).cloned.IsZero() {
		t.Error("the clone has no change map, so it compares all data")
	}
	cloned := d.confirmed.Load()
	eventually(t, "the disk is written", func() bool { return d.confirmed.Load() > cloned+10 })
	d.paused.Lock()
	defer d.paused.Unlock()
	confirmed := d.confirmed.Load()
	must(t, copied.Pass(t.Context(), true), copied.To.Sync(), copied.Close())
	d.verify(d.path("102/layer.img"), confirmed)
}

func TestSeizedDiskIsOfOneInstant(t *testing.T) {
	d := newTable(t, "xfs", "shared")
	shared := Shared{Images: d.Images}
	ref, err := shared.Ref(d.image)
	must(t, err)
	confirmed := d.confirmed.Load()
	must(t, shared.Seize(t.Context(), map[string]string{d.path("102/layer.img"): ref}))
	d.verify(d.path("102/layer.img"), confirmed)
}

func TestWatchSeesWritesWaitForAClone(t *testing.T) {
	d := newTable(t, "xfs", runtime.LocalPool)
	from, err := os.Open(d.image)
	must(t, err)
	defer from.Close()
	to, err := os.Create(d.path("clone"))
	must(t, err)
	defer to.Close()
	eventually(t, "the watch reports most of a clone", func() bool {
		waited := d.WatchWrites(d.image, d.path("missing"))
		began := time.Now()
		must(t, unix.IoctlFileClone(int(to.Fd()), int(from.Fd())))
		took := time.Since(began)
		return waited() > took/2
	})
}

func TestSeparationEndsAtTheStartOfTheFile(t *testing.T) {
	parts := runtime.Extents{{Start: blockSize, End: 2 * blockSize}, {Start: mib, End: 200*mib + blockSize}}
	steps := runtime.Extents(separationSteps(parts))
	if steps[0].Start < 128*mib || steps.Length() != parts.Length() || len(parts.Without(steps)) > 0 {
		t.Errorf("the steps are %v", steps)
	}
}
