package changes

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Copy implements runtime.CopyRecord for an image that is open for writing blocks.
type Copy struct {
	Store *Store
	Image *os.File
}

// Map implements runtime.CopyRecord.
func (c Copy) Map() runtime.ChangeMap { return c.Store.Map(c.Image) }

// Unseal implements runtime.CopyRecord.
func (c Copy) Unseal() (had runtime.ChangeMap, err error) {
	c.Store.with(c.Image, func(d *disk, now identity) {
		had = d.current(now)
		d.seal(now, had) // a block device may still be tracked
		err = d.unseal()
	})
	if err != nil {
		return had, fmt.Errorf("failed to remove the seal of %s: %w", c.Image.Name(), err)
	}
	return had, nil
}

// Seal implements runtime.CopyRecord.
func (c Copy) Seal(m runtime.ChangeMap) {
	if c.Store != nil && c.writeDeviceCache() != nil {
		m = runtime.ChangeMap{}
	}
	c.Store.with(c.Image, func(d *disk, now identity) { d.seal(now, m) })
}

// writeDeviceCache empties the page cache of a block device, which counts a write only then. It uses a descriptor of
// its own, because each descriptor reports a failed write only once.
func (c Copy) writeDeviceCache() error {
	if info, err := c.Image.Stat(); err != nil || info.Mode()&os.ModeDevice == 0 {
		return err
	}
	device, err := os.Open(c.Image.Name())
	if err != nil {
		return err
	}
	defer device.Close()
	return unix.SyncFileRange(int(device.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
}

// Save implements runtime.CopyRecord.
func (c Copy) Save() {
	c.Store.with(c.Image, func(d *disk, _ identity) { d.saveSeal(c.Image) })
}

// Forget implements runtime.CopyRecord.
func (c Copy) Forget() {
	c.Store.with(c.Image, func(d *disk, _ identity) {
		_ = d.forget() // a stored seal is older than the write that has failed
	})
}
