package changes

import (
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/writemap"
)

// saveInterval is the least time between two saves of a mounted image's map. After a crash of the agent, the regions
// that were written since the last save count as written again.
const saveInterval = 10 * time.Second

// newTag returns a tag that no region has had. It is random, so hosts need not agree on it.
func newTag() runtime.Tag { return runtime.Tag(rand.Uint64N(math.MaxUint64) + 1) }

// disk is the state of one image. Its methods need the lock.
type disk struct {
	sync.Mutex
	store *Store
	path  string // of the record's file

	record
	loaded    bool
	bitmap    *writemap.Bitmap // not nil while the image is tracked
	ended     chan struct{}    // is closed when the bitmap is given up
	savedSeal bool             // the file has a seal
	savedAt   time.Time
	unsaved   bool // the file lacks a part of the record
	mounting  int  // calls of Store.Mount in progress
}

// load reads the record once, and resumes the tracking that an earlier agent has begun.
func (d *disk) load() {
	if d.loaded {
		return
	}
	d.loaded = true
	d.record = readRecord(d.path)
	d.savedSeal = !d.Seal.IsZero()
	if d.store.SealsOnly {
		d.Map = runtime.ChangeMap{}
	}
	if d.Bitmap == 0 {
		return
	}
	if recorder := d.store.recorder(); recorder != nil {
		d.bitmap = recorder.Resume(d.Device, d.Bitmap)
	}
	if d.bitmap == nil {
		d.record = record{}
		return
	}
	d.ended = make(chan struct{})
	d.Map = d.Map.With(d.bitmap.Unsaved(), newTag())
	d.unsaved = true
}

// tracked reports whether the kernel records the writes to the image. It forgets a map whose device was detached
// before the image was sealed, because anything may have written to the image since.
func (d *disk) tracked() bool {
	if d.bitmap != nil && attachment(d.Device) != d.Attachment {
		d.untrack(d.bitmap.Close) // the device may have the bitmap of another image
		d.record = record{}
	}
	return d.bitmap != nil
}

// untrack gives up the bitmap, with one of its methods.
func (d *disk) untrack(end func()) {
	end()
	d.bitmap = nil
	close(d.ended)
}

// current returns the map of the image, which has an identity now.
func (d *disk) current(now identity) runtime.ChangeMap {
	switch {
	case d.tracked():
		d.collect(now.size)
		return d.Map
	case d.Seal == now.seal:
		return d.Map
	}
	return runtime.ChangeMap{}
}

// wasChanged reports whether the seal of the image, which has an identity now, proves a write since.
func (d *disk) wasChanged(now identity) bool {
	if d.Seal.IsZero() || d.Seal.Stamp == now.seal.Stamp {
		return false
	}
	isDevice := strings.HasPrefix(now.key, devicePrefix) || strings.HasPrefix(now.key, mappingPrefix)
	// The counters of a block device begin again when it is activated, so its stamp also changes without a write.
	hasSameCounters := now.attachment != "" && d.Attachment == now.attachment
	return !isDevice || hasSameCounters
}

// collect gives the written regions of a tracked image a new tag.
func (d *disk) collect(size int64) {
	written, complete := d.bitmap.Take()
	if !complete {
		d.store.Log.Info("missed writes to a disk; its copies will be compared completely", "image", imageOf(d.Device))
		d.untrack(d.bitmap.Close)
		d.track(d.Device, size, runtime.ChangeMap{})
		return
	}
	d.Size = size
	d.Map = d.Map.With(written, newTag())
	d.unsaved = d.unsaved || len(written) > 0
}

// track begins to record the writes to the device of an image that has a map, or the zero map.
func (d *disk) track(device uint64, size int64, has runtime.ChangeMap) {
	d.record = record{}
	recorder := d.store.recorder()
	if recorder == nil {
		return
	}
	bitmap, err := recorder.Start(device, size)
	if err != nil {
		d.store.Log.Warn("failed to track the writes to a disk; its copies will be compared completely",
			"image", imageOf(device), "error", err)
		return
	}
	d.bitmap = bitmap
	d.ended = make(chan struct{})
	d.record = record{Size: size, Device: device, Attachment: attachment(device), Bitmap: bitmap.ID()}
	d.Map = has.Completed(size, newTag())
	d.unsaved = true
	d.savedAt = time.Time{}
}

// seal makes a map that of an image which nothing writes to, and ends its tracking. The seal is only in memory.
func (d *disk) seal(now identity, m runtime.ChangeMap) {
	if d.tracked() {
		d.untrack(d.bitmap.Stop)
	}
	if d.store.SealsOnly {
		m = runtime.ChangeMap{}
	}
	d.record = record{Map: m, Size: now.size, Seal: now.seal, Attachment: now.attachment}
	d.unsaved = true
}

// unseal durably removes the stored seal. After a power failure, an image can have new data and its old times.
func (d *disk) unseal() error {
	d.Seal = runtime.Seal{}
	if !d.savedSeal {
		return nil
	}
	err := removeRecord(d.path)
	d.savedSeal = err != nil
	return err
}

// saveSeal stores a seal that still holds, after the data and the times of the image are on disk.
func (d *disk) saveSeal(image *os.File) {
	if d.Seal.IsZero() || !d.unsaved {
		return
	}
	if image.Sync() != nil {
		d.record = record{}
		return
	}
	d.savedSeal = true
	d.save()
}

// saveTracked stores the map of a tracked image, unless it was stored a short time ago.
func (d *disk) saveTracked() {
	due := d.unsaved && time.Since(d.savedAt) >= saveInterval
	if due && d.bitmap != nil && d.save() {
		d.bitmap.Saved()
	}
}

func (d *disk) save() (saved bool) {
	d.savedAt = time.Now()
	if err := d.write(d.path); err != nil {
		d.store.Log.Warn("failed to store which blocks of a disk have changed", "error", err)
		return false
	}
	d.unsaved = false
	return true
}

// forget drops all that is known about the image.
func (d *disk) forget() error {
	if d.tracked() {
		d.untrack(d.bitmap.Stop)
	}
	d.record = record{}
	d.savedSeal = false
	return removeRecord(d.path)
}
