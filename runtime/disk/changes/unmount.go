package changes

import (
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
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
	ended  <-chan struct{} // is closed when the tracking ends that trySeal has found; nil before that
}

// trySeal seals the image if nothing has it mounted. It reports whether the image is still tracked on the device.
func (u *unmounting) trySeal() (tracked bool) {
	u.store.with(u.image, func(d *disk, _ identity) {
		mountedAgain := u.ended != nil && u.ended != d.ended
		if !d.tracked() || d.Device != u.number || mountedAgain {
			return
		}
		if d.mounting > 0 || isMounted(u.number) {
			u.ended = d.ended
			tracked = true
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
	return tracked
}

// await repeats trySeal for a while, and then closes the files. It gives up the device as soon as another caller has
// sealed the image: that caller may wait for the device while it has the lock that trySeal needs.
func (u *unmounting) await() {
	ended := u.ended
	polled := make(chan struct{})
	go func() {
		defer close(polled)
		u.poll(ended)
	}()
	select {
	case <-ended:
		u.device.Close()
		<-polled
	case <-polled:
	}
	u.close()
}

// poll must be cheap: after each temporary mount of a running container's disk, it runs until unmountWait has passed.
func (u *unmounting) poll(ended <-chan struct{}) {
	whileMounted := filepath.Join("/sys/fs/ext4", filepath.Base(nodeOf(u.number)), "errors_count")
	for start := time.Now(); time.Since(start) < unmountWait && !u.store.closed.Load(); {
		stillMounted := unix.Access(whileMounted, unix.F_OK) == nil
		if !stillMounted && !u.trySeal() {
			return
		}
		pause := time.Millisecond + time.Since(start)/4
		if pause > maxPoll {
			pause = wait.Aligned(maxPoll) // all disks share one wake-up
		}
		select {
		case <-ended:
			return
		case <-time.After(pause):
		}
	}
}

func (u *unmounting) close() {
	u.device.Close()
	u.image.Close()
}
