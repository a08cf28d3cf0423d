package reserve

import (
	"os"

	"golang.org/x/sys/unix"
)

// allocate gives an empty file its blocks without writing them. The error may match errors.ErrUnsupported.
func allocate(f *os.File, size int64) error { return unix.Fallocate(int(f.Fd()), 0, 0, size) }
