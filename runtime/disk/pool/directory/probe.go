package directory

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Probe writes one block to the disk of the pool. The error matches ENOSPC if the pool is full.
func (p Pool) Probe() error {
	return p.whileAvailable(func() error {
		err := writeBlock(p.dir)
		if errors.Is(err, unix.EDQUOT) {
			return unix.ENOSPC
		}
		return err
	})
}

func writeBlock(dir string) error {
	f, err := scratchFile(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Write(make([]byte, 4096)); err != nil {
		return err
	}
	return f.Sync()
}

// CheckWritable returns an error if the kernel refuses changes in a directory. It causes no write. Neither statfs nor
// access shows an ext4 that has become read-only after an error, so it removes an attribute that does not exist.
func CheckWritable(dir string) error {
	switch err := unix.Removexattr(dir, "user.vzcluster.absent"); err {
	case unix.EROFS, unix.EIO, unix.EPERM: // EPERM: it is immutable
		return &os.PathError{Op: "change", Path: dir, Err: err}
	}
	return nil
}
