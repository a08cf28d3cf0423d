package standby

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var thin = storage.Images{Thin: true}

// mount creates an image if needed, and mounts it until unmount is called or the test ends.
func mount(t *testing.T, image string) (dir string, unmount func()) {
	t.Helper()
	testenv.NeedRoot(t)
	dir = t.TempDir()
	must(t, thin.Create(image, runtime.Space{Bytes: 64 * mib}))
	must(t, thin.Mount(image, dir, 0, runtime.Space{}))
	unmount = func() { must(t, thin.Unmount(dir)) }
	t.Cleanup(unmount)
	return dir, unmount
}

// follow syncs once.
func follow(t *testing.T, f *blockcopy.Follower, w *Writer) blockcopy.Pass {
	t.Helper()
	var stream bytes.Buffer
	pass, err := f.Follow(t.Context(), &stream, time.Second)
	must(t, errors.Join(err, w.Receive(t.Context(), &stream), w.Commit(pass.Flushed, ""), w.Apply()))
	return pass
}

// inspect checks a clone of each image of a copy as a takeover would find it, and calls read with their mount points.
func inspect(t *testing.T, c Copy, read func(dirs []string)) {
	t.Helper()
	var dirs []string
	for _, volume := range volumes {
		clone := filepath.Join(t.TempDir(), "clone")
		must(t, exec.Command("cp", "--sparse=always", c.Image(volume), clone).Run())
		dir, unmount := mount(t, clone) // replays the file system's journal
		defer func() {
			unmount()
			if out, err := exec.Command("e2fsck", "-fn", clone).CombinedOutput(); err != nil {
				t.Errorf("e2fsck: %v\n%s", err, out)
			}
		}()
		dirs = append(dirs, dir)
	}
	read(dirs)
}

func readNumber(name string) int64 {
	b, _ := os.ReadFile(name)
	n, _ := strconv.ParseInt(string(b), 10, 64)
	return n
}

// One writer numbers its writes and alternates between the disks. Another one creates and deletes files without fsync.
func TestSyncsUnderLoadShowOneInstant(t *testing.T) {
	var dirs []string
	var disks []runtime.DiskReader
	for range volumes {
		image := filepath.Join(t.TempDir(), "image")
		dir, _ := mount(t, image)
		d, err := thin.Read(image)
		must(t, err)
		dirs, disks = append(dirs, dir), append(disks, d)
	}
	c := newCopy(t, t.TempDir())
	from, w, err := connect(t, c, noSeed, disks...)
	must(t, err)

	var freezer sync.RWMutex
	var writers sync.WaitGroup
	var confirmed atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	defer writers.Wait()
	defer stop()
	repeat := func(write func(n int64) error) {
		writers.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				freezer.RLock()
				err := write(n)
				if freezer.RUnlock(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	repeat(func(n int64) error {
		f, err := os.OpenFile(filepath.Join(dirs[n%2], "number"), os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o600)
		if err == nil {
			_, err = fmt.Fprintf(f, "%012d", n)
			confirmed.Store(n)
		}
		return errors.Join(err, f.Close())
	})
	noise := make([]byte, 100<<10)
	repeat(func(n int64) error {
		time.Sleep(time.Millisecond)
		rand.Read(noise)
		name := filepath.Join(dirs[n%2], strconv.FormatInt(n%50, 10))
		return errors.Join(os.RemoveAll(name), os.WriteFile(name, noise[:n*997%int64(len(noise))], 0o600))
	})
	f := &blockcopy.Follower{
		Sender: from,
		Pause: func(ctx context.Context, wait func(context.Context)) (time.Duration, error) {
			start := time.Now()
			freezer.Lock()
			defer freezer.Unlock()
			wait(ctx)
			return time.Since(start), nil
		},
	}

	for i := range 8 {
		before, cached := confirmed.Load(), strconv.Itoa(i+1)
		must(t, os.WriteFile(filepath.Join(dirs[1], "cached"), []byte(cached), 0o600))
		pass := follow(t, f, w)
		inspect(t, c, func(dirs []string) {
			even, odd := readNumber(filepath.Join(dirs[0], "number")), readNumber(filepath.Join(dirs[1], "number"))
			if max(even, odd) < before || max(even, odd)-min(even, odd) > 1 {
				t.Errorf("the copy has the writes %d and %d, and write %d preceded the sync", even, odd, before)
			}
			if got := readNumber(filepath.Join(dirs[1], "cached")); got != int64(i+1) {
				t.Errorf("a file that was written without fsync contains %d, want %s", got, cached)
			}
		})
		t.Logf("%+v", pass)
	}

	stop()
	writers.Wait()
	follow(t, f, w)
	if pass := follow(t, f, w); pass.Pauses > 0 || pass.Bytes > 64<<10 {
		t.Errorf("a sync of idle disks was %+v", pass)
	}
}

func TestFullDiskLeavesTheLastSync(t *testing.T) {
	host, _ := mount(t, filepath.Join(t.TempDir(), "host"))
	c, old := newCopy(t, host), randomVersion(40)
	mustSend(t, c, old)
	next := version{make([]byte, 40*mib)} // the journal or the image would fit, but not both
	rand.Read(next[0])
	if _, committed, err := send(t, c, next, noSeed); committed || !runtime.IsDiskFull(err) {
		t.Fatalf("committed: %t, error: %v", committed, err)
	}
	if !release(t, c).equal(old) {
		t.Error("the copy has changed")
	}
}

func TestUnmountedDiskIsStillFollowed(t *testing.T) {
	image := filepath.Join(t.TempDir(), "image")
	_, unmount := mount(t, image)
	d, err := thin.Read(image)
	must(t, err)
	defer d.Close()
	if idle, err := d.(runtime.Unmounter).Unmount(); idle || err != nil {
		t.Fatalf("a disk that is in use was unmounted: %v", err)
	}
	unmount()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		if idle, err := d.(runtime.Unmounter).Unmount(); idle {
			break
		} else if err != nil || time.Now().After(deadline) {
			t.Fatalf("an unused disk stays mounted: %v", err)
		}
	}
	_, err = d.Changes()
	must(t, err)
	mount(t, image)
	if c, err := d.Changes(); err != nil || c.None() {
		t.Errorf("a later mount was not reported: %v", err)
	}
}
