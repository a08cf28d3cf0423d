package directory

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// keepWriting writes each number of a sequence to all files in turn, at an offset, until the end of the test.
func keepWriting(t *testing.T, offset int64, files ...*os.File) {
	var writer sync.WaitGroup
	t.Cleanup(writer.Wait)
	writer.Go(func() {
		for n := uint64(1); t.Context().Err() == nil; n++ {
			for _, f := range files {
				if _, err := f.WriteAt(binary.LittleEndian.AppendUint64(nil, n), offset); err != nil {
					t.Error(err)
					return
				}
			}
			time.Sleep(100 * time.Microsecond) // far less than a clock tick
		}
	})
}

func numberIn(t *testing.T, name string, offset int64) int64 {
	f, err := os.Open(name)
	must(t, err)
	defer f.Close()
	var b [8]byte
	_, err = f.ReadAt(b[:], offset)
	must(t, err)
	return int64(binary.LittleEndian.Uint64(b[:]))
}

// newImage creates a file of 16 MiB with about a number of extents.
func newImage(t *testing.T, name string, extents int64) *os.File {
	f, err := os.Create(name)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	for n := range extents {
		_, err := f.WriteAt([]byte{1}, n*8192)
		must(t, err)
	}
	must(t, f.Truncate(16*mib), f.Sync())
	return f
}

// Each image has a writer of its own, and one more writer counts on all of them in turn.
func TestClonesOfBusyImagesAreOfOneInstant(t *testing.T) {
	const counter = 14 * mib
	for _, extents := range [][]int64{{1, 1}, {1, 1500, 1}} {
		t.Run(fmt.Sprint(extents), func(t *testing.T) {
			dir := mountNew(t, "xfs")
			originals := map[string]string{}
			var images []*os.File
			for i, n := range extents {
				f := newImage(t, filepath.Join(dir, fmt.Sprint(i)), n)
				images = append(images, f)
				originals[f.Name()+".clone"] = f.Name()
				must(t, os.WriteFile(f.Name()+".clone", nil, 0o600))
				keepWriting(t, 0, f)
			}
			keepWriting(t, counter, images...)
			// On one emulated CPU, the writers leave so little time that an attempt takes many seconds.
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			for range 3 {
				confirmed := numberIn(t, images[len(images)-1].Name(), counter)
				must(t, CloneAtOneInstant(ctx, originals))
				first := numberIn(t, images[0].Name()+".clone", counter)
				previous := first
				for _, f := range images {
					n := numberIn(t, f.Name()+".clone", counter)
					if n < confirmed || n > previous || n < first-1 {
						t.Fatalf("the clone of %s has %d, the first one %d; %d was confirmed",
							f.Name(), n, first, confirmed)
					}
					previous = n
					if left := numberIn(t, f.Name()+".clone", 4096); left != 0 {
						t.Fatalf("the clone of %s has %d in a hole", f.Name(), left)
					}
				}
			}
		})
	}
}

func TestWriteAfterAFinishedCloneSpoilsTheAttempt(t *testing.T) {
	dir := mountNew(t, "xfs")
	p := &clonePair{from: newImage(t, filepath.Join(dir, "image"), 1), to: newImage(t, filepath.Join(dir, "clone"), 0)}
	must(t, p.prepare(true))
	time.Sleep(clockTick)
	if p.hasBegun() {
		t.Error("the clone has begun before its call")
	}
	must(t, p.clone())
	if p.mayDiffer() {
		t.Error("an unchanged image differs from its clone")
	}
	_, err := p.from.WriteAt([]byte{2}, 0)
	must(t, err)
	p.returned.Store(false) // the thread of the clone may not have run yet
	if !p.mayDiffer() {
		t.Error("the write was missed")
	}
}
