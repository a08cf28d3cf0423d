package directory

import (
	"bytes"
	"errors"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

// Abilities says what a file system can do for images.
type Abilities struct {
	Reserves bool // fallocate takes blocks, and an image can be marked as reserved
	Clones   bool // files can share their blocks
	Holes    bool // the blocks of deleted data can be returned
	DirectIO bool // the data of an image is not cached a second time
}

// Try finds out what the file system of a directory can do. It writes two small files, which it deletes.
func Try(dir string) (Abilities, error) {
	f, err := scratchFile(dir)
	if err != nil {
		return Abilities{}, err
	}
	defer f.Close()
	other, err := scratchFile(dir)
	if err != nil {
		return Abilities{}, err
	}
	defer other.Close()
	const size = 128 << 10 // a record of ZFS
	if _, err := f.Write(bytes.Repeat([]byte{1}, size)); err != nil {
		return Abilities{}, err
	}
	can := Abilities{Reserves: canReserve(dir), Clones: clone(f, other) == nil, DirectIO: loop.AllowsDirectIO(f)}
	can.Holes = Fallocate(f, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, size) == nil
	return can, nil
}

// tried holds the Abilities of each place, so that a listing does not wake an idle disk with writes.
var tried sync.Map

// Known is Try, once for a directory and its file system. A failure shows no abilities.
func Known(dir string) Abilities {
	var st unix.Statfs_t
	_ = unix.Statfs(dir, &st) // Try fails too
	place := [...]any{dir, st.Type, st.Fsid}
	if can, ok := tried.Load(place); ok {
		return can.(Abilities)
	}
	can, err := Try(dir)
	if err == nil {
		tried.Store(place, can)
	}
	return can
}

// canReserve reports false only if a trial proves it. On a full disk it reports true, and the reservation then fails.
func canReserve(dir string) bool {
	f, err := scratchFile(dir)
	if err != nil {
		return true
	}
	defer f.Close()
	err = Fallocate(f, unix.FALLOC_FL_KEEP_SIZE, 0, mib)
	if err == nil {
		err = unix.Fsetxattr(int(f.Fd()), reservedMark, []byte{'y'}, 0)
	}
	if err != nil {
		return !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, unix.EPERM)
	}
	var st unix.Stat_t
	return unix.Fstat(int(f.Fd()), &st) != nil || st.Blocks*512 >= mib // on ZFS, fallocate only checks the free space
}

// scratchFile creates a file without a name.
func scratchFile(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if !errors.Is(err, errors.ErrUnsupported) {
		return f, err
	}
	if f, err = os.CreateTemp(dir, ".trial"); err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
