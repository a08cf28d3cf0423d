// Package mapper gives a block device a second device number and an exact size, through a linear device of the device
// mapper. Such a front device passes each request on unchanged, in the caller's context. The kernel removes it when it
// is no longer open or mounted, also after the process that created it has died.
//
// A logical volume cannot change its own number while it is open, as it is on the target of a migration.
//
// The one rule for callers: calls of Attach, Resize and Detach with the same name must not overlap.
package mapper

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// noUdevRules keeps udev from reading a device. It holds libdevmapper's flags that disable the rules for subsystems,
// for disks and for all others, and the flag that makes udev obey them.
const noUdevRules = (0x02 | 0x04 | 0x08 | 0x40) << 16

// Attach returns the open front device with a name. If there is none, it creates one for the first size bytes of the
// block device at path. If a minor number other than 0 cannot be had, the error is runtime.ErrDeviceTaken.
func Attach(name, path string, size int64, minor uint32) (*os.File, error) {
	dev, number, err := find(name)
	if err != nil {
		return nil, err
	}
	if dev == nil {
		if dev, number, err = create(name, path, size, minor); err != nil {
			return nil, errors.Join(fmt.Errorf("failed to attach %s: %w", path, err), Detach(name))
		}
	}
	err = Detach(name) // takes effect with the last close
	if err == nil && minor != 0 && minor != unix.Minor(number) {
		err = runtime.ErrDeviceTaken
	}
	if err != nil {
		return nil, errors.Join(err, dev.Close())
	}
	return dev, nil
}

func create(name, path string, size int64, minor uint32) (*os.File, uint64, error) {
	if err := Detach(name); err != nil { // a crash may have left a device without a table
		return nil, 0, err
	}
	if err := allocate(name, minor); err != nil {
		return nil, 0, err
	}
	if err := Resize(name, path, size); err != nil {
		return nil, 0, err
	}
	dev, number, err := find(name)
	if dev == nil && err == nil {
		err = errors.New("its device is missing in /dev")
	}
	return dev, number, err
}

// allocate creates a device without a table.
func allocate(name string, minor uint32) error {
	for range 100 {
		r := newRequest(name, unix.DM_PERSISTENT_DEV_FLAG)
		r.Dev = unix.Mkdev(0, minor)
		if minor == 0 {
			r.Dev = unix.Mkdev(0, runtime.FirstFrontMinor+rand.Uint32N(runtime.FirstFrontMinor))
		}
		if err := r.send(unix.DM_DEV_CREATE); !errors.Is(err, unix.ENXIO) { // that means a number in use
			return err
		}
		if minor != 0 {
			break
		}
	}
	return runtime.ErrDeviceTaken
}

// Resize makes an existing front device pass on the first size bytes of the block device at path.
func Resize(name, path string, size int64) error {
	var below unix.Stat_t
	if err := unix.Stat(path, &below); err != nil {
		return &os.PathError{Op: "stat", Path: path, Err: err}
	}
	table := newRequest(name, 0)
	table.Target_count = 1
	table.target.Length = uint64(size / 512)
	copy(table.target.Target_type[:], "linear")
	copy(table.parameters[:], fmt.Sprintf("%d:%d 0", unix.Major(below.Rdev), unix.Minor(below.Rdev)))
	if err := table.send(unix.DM_TABLE_LOAD); err != nil {
		return err
	}
	// Without the flag for a suspend, this request switches to the new table.
	return newRequest(name, unix.DM_SKIP_LOCKFS_FLAG).send(unix.DM_DEV_SUSPEND)
}

// Detach removes a front device, at once or with its last close (idempotent).
func Detach(name string) error {
	if err := newRequest(name, unix.DM_DEFERRED_REMOVE).send(unix.DM_DEV_REMOVE); !isAbsent(err) {
		return err
	}
	return nil
}

// Find returns the open front device with a name, or nil if there is none.
func Find(name string) (*os.File, error) {
	dev, _, err := find(name)
	return dev, err
}

func find(name string) (*os.File, uint64, error) {
	number, err := numberOf(name)
	if number == 0 {
		return nil, 0, err
	}
	dev, err := os.Open(fmt.Sprintf("/dev/dm-%d", unix.Minor(number)))
	if isAbsent(err) {
		return nil, 0, nil
	} else if err != nil {
		return nil, 0, err
	}
	// An open device is not removed, so this answer stays true.
	if again, err := numberOf(name); again != number {
		return nil, 0, errors.Join(err, dev.Close())
	}
	return dev, number, nil
}

// numberOf returns 0 unless the device exists and has a table.
func numberOf(name string) (uint64, error) {
	r := newRequest(name, 0)
	if err := r.send(unix.DM_DEV_STATUS); err != nil && !isAbsent(err) {
		return 0, err
	}
	if r.Flags&unix.DM_ACTIVE_PRESENT_FLAG == 0 {
		return 0, nil
	}
	return r.Dev, nil
}

// isAbsent reports whether an error means that a device, or the device mapper itself, does not exist.
func isAbsent(err error) bool {
	return errors.Is(err, unix.ENXIO) || errors.Is(err, unix.ENODEV) || errors.Is(err, fs.ErrNotExist)
}

// request is the argument of an ioctl, followed by one target (the kernel's include/uapi/linux/dm-ioctl.h).
type request struct {
	unix.DmIoctl
	target     unix.DmTargetSpec
	parameters [32]byte
}

func newRequest(name string, flags uint32) *request {
	r := &request{}
	r.Version[0] = unix.DM_VERSION_MAJOR
	r.Data_size = uint32(unsafe.Sizeof(*r))
	r.Data_start = unix.SizeofDmIoctl
	r.Flags = flags
	r.Event_nr = noUdevRules
	copy(r.Name[:], name) // the kernel cuts off the last byte
	return r
}

func (r *request) send(command uintptr) error {
	control, err := os.OpenFile("/dev/mapper/control", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer control.Close()
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, control.Fd(), command, uintptr(unsafe.Pointer(r))); errno != 0 {
		return fmt.Errorf("the device mapper failed on %s: %w", bytes.TrimRight(r.Name[:], "\x00"), errno)
	}
	return nil
}
