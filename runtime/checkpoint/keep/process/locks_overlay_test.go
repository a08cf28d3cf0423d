package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// mappingHoldsFlock locks and maps a new file in dir, closes it, and reports whether the lock remains.
func mappingHoldsFlock(dir string) (bool, error) {
	path := filepath.Join(dir, "file")
	if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
		return false, err
	}
	holder, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return false, err
	}
	mapping, err := unix.Mmap(int(holder.Fd()), 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err := errors.Join(err, unix.Flock(int(holder.Fd()), unix.LOCK_EX), holder.Close()); err != nil {
		return false, err
	}
	rival, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer rival.Close()
	err = unix.Flock(int(rival.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return true, unix.Munmap(mapping)
	}
	return false, errors.Join(err, unix.Munmap(mapping))
}

// checkMappedLocks leaves out the overlay of a container's root. That is only right on a kernel that passes this test.
func TestMappingHoldsNoFlockOfAnOverlay(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	var onTmpfs, onOverlay bool
	err := osthread.Run(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			return err
		}
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			return err
		}
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
			return err
		}
		for _, name := range []string{"lower", "upper", "work", "root"} {
			if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
				return err
			}
		}
		options := fmt.Sprintf("lowerdir=%[1]s/lower,upperdir=%[1]s/upper,workdir=%[1]s/work", dir)
		if err := unix.Mount("overlay", dir+"/root", "overlay", 0, options); err != nil {
			return err
		}
		if onTmpfs, err = mappingHoldsFlock(dir); err != nil {
			return err
		}
		onOverlay, err = mappingHoldsFlock(dir + "/root")
		return err
	})
	if err != nil || !onTmpfs || onOverlay {
		t.Errorf("a mapping holds a flock on a tmpfs: %t, and on an overlay: %t; error: %v", onTmpfs, onOverlay, err)
	}
}
