package lvm

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const (
	tracedSize = 64 * mib
	block      = 4096
)

func aligned(t *testing.T, size int) []byte {
	b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	must(t, err)
	t.Cleanup(func() { must(t, unix.Munmap(b)) })
	return b
}

// scribble writes up to a MiB at a time to random places. No two writes have the same contents.
func scribble(dev *os.File, buffer []byte, random *rand.Rand) error {
	for range 40 {
		data := buffer[:block<<random.IntN(9)]
		for at := 0; at < len(data); at += block {
			binary.NativeEndian.PutUint64(data[at:], random.Uint64())
		}
		if _, err := dev.WriteAt(data, random.Int64N((tracedSize-mib)/block)*block); err != nil {
			return err
		}
	}
	return dev.Sync()
}

// A copy follows a thin volume while it is written. The volume itself splits writes at its chunks.
func TestNoWriteIsMissed(t *testing.T) {
	p := newPool(t, true)
	for _, c := range []struct {
		id           string
		front, exact bool
		track        func(uint64) (*blocktrace.Tracker, error)
	}{
		{"front", true, true, blocktrace.New},
		{"split", false, false, blocktrace.New},
		{"untraced", true, false, blocktrace.NewCounting},
	} {
		t.Run(c.id, func(t *testing.T) {
			must(t, p.Create(t.Context(), c.id, tracedSize, false))
			defer func() { must(t, p.Remove(t.Context(), c.id)) }()
			path := p.Path(c.id)
			if c.front {
				front, err := p.Attach(t.Context(), c.id, 0)
				must(t, err)
				defer front.Close()
				path = front.Name()
			}
			dev, err := os.OpenFile(path, os.O_RDWR|unix.O_DIRECT, 0)
			must(t, err)
			defer dev.Close()
			var st unix.Stat_t
			must(t, unix.Stat(path, &st))
			tracker, err := c.track(st.Rdev)
			must(t, err)
			defer tracker.Close()
			if rereads := follow(t, dev, tracker); c.exact && rereads > 0 {
				t.Errorf("the whole disk was read %d times (%v)", rereads, tracker.Untraced())
			}
		})
	}
}

// follow compares a device with a copy that it updates during concurrent writes. It counts the reads of everything.
func follow(t *testing.T, dev *os.File, tracker *blocktrace.Tracker) (rereads int) {
	var writers errgroup.Group
	seed := testenv.Seed(t)
	for i := range uint64(4) {
		buffer := aligned(t, mib)
		random := rand.New(rand.NewPCG(seed, i))
		writers.Go(func() error { return scribble(dev, buffer, random) })
	}
	done := make(chan error, 1)
	go func() { done <- writers.Wait() }()
	copied := aligned(t, tracedSize)
	for finished, idle := false, false; !idle; {
		select {
		case err := <-done:
			must(t, err)
			finished = true
		case <-time.After(time.Millisecond):
		}
		changes, err := tracker.Changes()
		must(t, err)
		idle = finished && changes.None()
		if changes.All {
			rereads++
			changes.Extents = runtime.Extents{{End: tracedSize}}
		}
		for _, e := range changes.Extents {
			_, err := dev.ReadAt(copied[e.Start:e.End], e.Start)
			must(t, err)
		}
	}
	actual := aligned(t, tracedSize)
	if _, err := dev.ReadAt(actual, 0); err != nil || !bytes.Equal(actual, copied) {
		t.Errorf("the copy differs from the disk (%v)", err)
	}
	return rereads
}
