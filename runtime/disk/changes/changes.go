// Package changes keeps the runtime.ChangeMap of each disk image of a host, so that a copy needs to read only the
// regions that differ. An image is in one of three states:
//
//   - Tracked: it is mounted, and package writemap records its writes, also while no agent runs.
//   - Sealed: nothing writes to it. Its map holds for as long as the image matches its runtime.Seal.
//   - Unknown: anything else. Its copies are compared by checksums.
//
// Every failure leads to the last state, so nothing in this package can make an operation fail that does not write.
//
// The one rule for callers: a write that does not go through Store.Mount or a Copy is safe, but loses the map.
package changes

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/disk/writemap"
)

// Store holds the maps of one host. It is safe for concurrent use. A nil Store knows no map.
type Store struct {
	Dir  string // has one file for each image
	Pins string // the directory of the host's BPF file system
	Log  *slog.Logger
	// SealsOnly makes it keep no maps, so that every copy is compared by checksums.
	SealsOnly bool

	opened     sync.Once
	writes     *writemap.Recorder // nil if the kernel has none
	disks      sync.Map           // key -> *disk
	background sync.WaitGroup
	closed     atomic.Bool
}

func (s *Store) recorder() *writemap.Recorder {
	s.opened.Do(func() {
		if s.SealsOnly {
			return
		}
		var err error
		if s.writes, err = writemap.Open(s.Pins); err != nil {
			s.Log.Warn("failed to track the writes to disks; every copy will read them completely", "error", err)
		}
	})
	return s.writes
}

// Prepare attaches the kernel's program in advance, so that the first mount need not wait for that.
func (s *Store) Prepare() { s.recorder() }

// Close ends the work that other calls have left to the background. The kernel goes on tracking the mounted images.
func (s *Store) Close() {
	s.closed.Store(true)
	s.background.Wait()
}

// lock returns the locked state of an image and its identity. It returns nil if the image can have no map.
func (s *Store) lock(image *os.File) (*disk, identity) {
	if s == nil || image == nil {
		return nil, identity{}
	}
	id, err := identify(image)
	if err != nil {
		return nil, id
	}
	entry, _ := s.disks.LoadOrStore(id.key, &disk{store: s, path: filepath.Join(s.Dir, id.key)})
	d := entry.(*disk)
	d.Lock()
	d.load()
	if id.uncounted && d.Seal.Boot == id.seal.Boot {
		_ = d.forget() // a file that stays is out of date at the next write
	}
	if id, err = identify(image); err != nil { // again, because the lock may have been awaited
		d.Unlock()
		return nil, id
	}
	if d.Seal.Matches(id.seal) { // it may be from an earlier boot
		d.Seal = id.seal
	}
	return d, id
}

// with calls do with the result of lock, unless that is nil.
func (s *Store) with(image *os.File, do func(d *disk, now identity)) {
	if d, now := s.lock(image); d != nil {
		defer d.Unlock()
		do(d, now)
	}
}

// withPath is with for an image that is not open.
func (s *Store) withPath(path string, do func(d *disk, now identity)) {
	image, _ := os.Open(path) // a missing image has no map
	defer image.Close()
	s.with(image, do)
}

// Map returns the map of an image, or the zero map. For a mounted image, the map describes the data only if no write
// is pending, and until the next one. Any other map of such an image only tells which regions may differ from a copy.
func (s *Store) Map(image *os.File) (m runtime.ChangeMap) {
	s.with(image, func(d *disk, now identity) {
		m = d.current(now)
		d.saveTracked()
	})
	return m
}

// Reset discards the map of an image that was found to be wrong. A mounted image gets a new one.
func (s *Store) Reset(image *os.File) {
	s.with(image, func(d *disk, now identity) {
		tracked := d.tracked()
		device := d.Device
		if err := d.forget(); err != nil {
			s.Log.Warn("failed to delete the change map of a disk", "image", image.Name(), "error", err)
		}
		if tracked {
			d.track(device, now.size, runtime.ChangeMap{})
		}
	})
}

// Integrity compares an image with its seal. A tracked image has none, and is intact. So is every one for a nil Store.
func (s *Store) Integrity(image *os.File) (found runtime.Integrity, tracked bool) {
	s.with(image, func(d *disk, now identity) {
		tracked = d.tracked()
		switch {
		case tracked, d.Seal == now.seal:
			found = runtime.Intact
		case d.wasChanged(now):
			found = runtime.Changed
		default:
			found = runtime.Unproven
		}
	})
	return found, tracked
}

// Mount calls attach to get the device of an image, and then mount, and tracks the image from between the two on.
// Attach must not change the data.
func (s *Store) Mount(path string, attach func() (*os.File, error), mount func(device *os.File) error) error {
	var before identity // attach may replace a block device, and with it the seal
	s.withPath(path, func(d *disk, now identity) {
		before = now
		d.mounting++
	})
	if before.key != "" {
		defer s.finishMount(before.key)
	}
	device, err := attach()
	if err != nil {
		return err
	}
	defer device.Close()

	s.withPath(path, func(d *disk, now identity) {
		if d.tracked() {
			return
		}
		var has runtime.ChangeMap
		replaced := strings.HasPrefix(before.key, devicePrefix) && d.Seal == before.seal
		if d.Seal == now.seal || replaced {
			has = d.Map
		}
		if err := d.unseal(); err != nil {
			s.Log.Warn("failed to remove the seal of a disk", "image", path, "error", err)
		}
		d.track(numberOf(device), now.size, has)
		s.background.Go(func() { // the target of a migration mounts during the downtime
			d.Lock()
			defer d.Unlock()
			d.saveTracked()
		})
	})
	return mount(device)
}

func (s *Store) finishMount(key string) {
	if entry, found := s.disks.Load(key); found {
		d := entry.(*disk)
		d.Lock()
		defer d.Unlock()
		d.mounting--
	}
}

// Unmount calls unmount, which ends a mount of a device. If that was the last one, or the last one ends within a few
// seconds, the image is sealed.
func (s *Store) Unmount(device uint64, unmount func() error) error {
	if s == nil || unix.Major(device) == 0 {
		return unmount()
	}
	u := &unmounting{store: s, number: device}
	u.device, _ = os.Open(nodeOf(device))
	u.image, _ = os.Open(imageOf(device)) // without it, there is nothing to seal
	err := unmount()
	if u.trySeal() {
		s.background.Go(u.await)
	} else {
		u.close()
	}
	return err
}

// AwaitUnmount seals the image of a device if its last mount ends within a few seconds.
func (s *Store) AwaitUnmount(device uint64) {
	_ = s.Unmount(device, func() error { return nil })
}

// AwaitSeal waits up to a second until an image that has just been unmounted is no longer tracked.
func (s *Store) AwaitSeal(path string) {
	var ended <-chan struct{}
	s.withPath(path, func(d *disk, _ identity) {
		if d.tracked() {
			ended = d.ended
		}
	})
	if ended == nil {
		return
	}
	select {
	case <-ended:
	case <-time.After(time.Second):
	}
}

// Keep calls change, which may rename an image or change its reservation or its size, but no data. A sealed image stays
// sealed. Change must not wait for the image to be unmounted.
func (s *Store) Keep(path string, change func() error) error {
	image, _ := os.Open(path) // a missing image has no map
	defer image.Close()
	d, before := s.lock(image)
	if d == nil {
		return change()
	}
	if d.Seal != before.seal {
		// A device may get an old seal again when it becomes read-only. A seal that shows a write stays as evidence.
		if !d.Seal.IsZero() && !d.wasChanged(before) {
			_ = d.forget()
		}
		d.Unlock()
		return change()
	}
	defer d.Unlock()
	err := change()
	now, unknown := identify(image)
	if unknown == nil && now.seal != before.seal {
		resized := runtime.Extent{Start: min(before.size, now.size), End: max(before.size, now.size)}
		d.seal(now, d.Map.With(runtime.Extents{resized}, 0))
		if d.savedSeal || !d.Map.IsZero() {
			d.saveSeal(image)
		}
	}
	return err
}

// Forget drops the map of an image that is about to be deleted.
func (s *Store) Forget(path string) {
	s.withPath(path, func(d *disk, now identity) {
		_ = d.forget() // Sweep deletes the file
		s.disks.Delete(now.key)
	})
}

// ForgetBelow is Forget for the images in a directory tree in which nothing is mounted.
func (s *Store) ForgetBelow(dir string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if entry.Is(path) {
			s.Forget(path)
		}
		return nil
	})
}

// sweepTimeout is how long Sweep waits for the images. A file server that is down blocks the calls.
const sweepTimeout = 5 * time.Second

// imageKeys returns the keys of the images below a directory.
func imageKeys(dir string) map[string]bool {
	used := map[string]bool{}
	for _, path := range entry.All(dir) {
		image, _ := os.Open(path) // identify fails then
		id, _ := identify(image)
		used[id.key] = true
		image.Close()
	}
	return used
}

// Sweep deletes the maps of all files but the images below a directory. Call it before any image is used or renamed.
// It deletes nothing and fails if a storage pool does not answer within seconds.
func (s *Store) Sweep(dir string) (err error) {
	var used map[string]bool
	found := make(chan map[string]bool, 1)
	go func() { found <- imageKeys(dir) }()
	select {
	case used = <-found:
	case <-time.After(sweepTimeout):
		return errors.New("the storage of a disk does not answer")
	}
	entries, _ := os.ReadDir(s.Dir) // it is created with the first map
	for _, e := range entries {
		mayBeInactive := strings.HasPrefix(e.Name(), devicePrefix)
		if !used[e.Name()] && !mayBeInactive {
			err = errors.Join(err, os.Remove(filepath.Join(s.Dir, e.Name())))
		}
	}
	return err
}
