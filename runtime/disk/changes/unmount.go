package changes

import (
	"os"
	"time"
)

const (
	// unmountWait bounds the wait for the end of an unmount. The mounts of a container outlast its last process.
	unmountWait = 10 * time.Second
	maxPoll     = 50 * time.Millisecond
)

// unmounting is an image whose last mount may be about to end.
type unmounting struct {
	store  *Store
	number uint64
	device *os.File // keeps the image attached, and with that other writers out, until the seal
	image  *os.File
}

// trySeal seals the image if nothing has it mounted. If the image is still tracked on the device, it returns a channel
// that is closed when that ends, and otherwise nil.
func (u *unmounting) trySeal() (ended <-chan struct{}) {
	u.store.with(u.image, func(d *disk, _ identity) {
		if !d.tracked() || d.Device != u.number {
			return
		}
		if d.mounting > 0 || isMounted(u.number) {
			ended = d.ended
			return
		}
		now, err := identify(u.image) // after the last write
		if err != nil {
			return
		}
		d.seal(now, d.current(now))
		u.device.Close() // a writer that waits for the image need not wait for the sync too
		d.saveSeal(u.image)
	})
	return ended
}

// await repeats trySeal for a while, and then closes the files.
func (u *unmounting) await() {
	defer u.close()
	for start := time.Now(); time.Since(start) < unmountWait && !u.store.closed.Load(); {
		ended := u.trySeal()
		if ended == nil {
			return
		}
		select {
		case <-ended:
			return
		case <-time.After(min(time.Millisecond+time.Since(start)/10, maxPoll)):
		}
	}
}

func (u *unmounting) close() {
	u.device.Close()
	u.image.Close()
}
