// Package loop attaches image files to loop devices and mounts them. It guarantees that an image has at most one
// device: two devices would be two file systems on the same blocks.
//
// The guarantee is a record lock on the open file that the device holds. The kernel releases the lock together with
// the device, also after the process that attached it has died. The length of the locked range names the device.
//
// The one rule for callers: a program that writes an image directly must hold Lock.
package loop

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Callers may choose the minor numbers FirstMinor + n*MinorStep. The kernel can be configured to leave up to 63 minor
// numbers after each device to its partitions.
const (
	FirstMinor = 1 << 16
	MinorStep  = 64
)

// wait bounds how long a call waits for an image or a device. The mounts of a container go away shortly after its
// last process.
const (
	wait = 5 * time.Second
	poll = 2 * time.Millisecond
)

// ErrInUse reports that an image is mounted or is being written.
var ErrInUse = errors.New("the image is in use")

// Options says how to attach an image.
type Options struct {
	Minor    uint32 // of the device; 0: any
	ReadOnly bool
}

// Attach returns the open device of an image and attaches one if the image has none. The kernel detaches the device
// when it is no longer open or mounted. If Options.Minor cannot be had, the error is runtime.ErrDeviceTaken.
func Attach(image string, o Options) (*os.File, error) {
	for deadline := time.Now().Add(wait); ; time.Sleep(poll) {
		dev, err := tryAttach(image, o)
		if err == nil {
			return dev, nil
		}
		// Another process may take the same free device, or remove it.
		race := errors.Is(err, ErrInUse) || errors.Is(err, unix.EBUSY) || errors.Is(err, unix.ENXIO)
		if !race || time.Now().After(deadline) {
			return nil, fmt.Errorf("failed to attach %s to a loop device: %w", image, err)
		}
	}
}

func tryAttach(image string, o Options) (*os.File, error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if dev, err := deviceOf(f); dev != nil || err != nil {
		if dev != nil && o.Minor != 0 && Minor(dev) != o.Minor {
			return nil, errors.Join(runtime.ErrDeviceTaken, dev.Close())
		}
		return dev, err
	}
	index, err := allocate(o.Minor)
	if err != nil {
		return nil, err
	}
	dev, err := os.OpenFile(deviceName(index), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is missing: %w", deviceName(index), unix.ENXIO)
	} else if err != nil {
		return nil, err
	}
	config := unix.LoopConfig{Fd: uint32(f.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	// Direct I/O keeps the data out of the page cache of the image, where it would be a second copy.
	if AllowsDirectIO(f) {
		config.Info.Flags |= unix.LO_FLAGS_DIRECT_IO
	}
	if o.ReadOnly {
		config.Info.Flags |= unix.LO_FLAGS_READ_ONLY
	}
	copy(config.Info.File_name[:len(config.Info.File_name)-1], image)
	if err = lock(f, unix.F_WRLCK, int64(index)+1); err == nil {
		err = unix.IoctlLoopConfigure(int(dev.Fd()), &config)
	}
	if o.Minor != 0 && errors.Is(err, unix.EBUSY) {
		err = runtime.ErrDeviceTaken
	}
	if err != nil {
		dev.Close()
		return nil, err
	}
	return dev, nil
}

// AllowsDirectIO reports whether a loop device may ask for direct I/O on an image, which must not be empty.
//
// The kernel takes the alignment from the block device below the image. Without one, it assumes that 512 bytes will do.
// ZFS accepts O_DIRECT and then refuses such requests, so only a trial tells.
func AllowsDirectIO(image *os.File) bool {
	const sector = 512
	direct, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", image.Fd()), os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return false
	}
	defer direct.Close()
	var st unix.Stat_t
	if unix.Fstat(int(direct.Fd()), &st) != nil {
		return false
	}
	if unix.Major(st.Dev) != 0 || st.Mode&unix.S_IFMT == unix.S_IFBLK {
		return true
	}
	page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return false
	}
	defer unix.Munmap(page)
	_, err = direct.ReadAt(page[:sector], sector)
	return !errors.Is(err, unix.EINVAL)
}

// Find returns the open device of an image, or nil if the image has none.
func Find(image string) (*os.File, error) {
	f, err := os.Open(image)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	dev, err := deviceOf(f)
	if errors.Is(err, ErrInUse) {
		return nil, nil
	}
	return dev, err
}

// deviceOf returns nil for an image without a lock, and ErrInUse if the holder of the lock is not a device.
func deviceOf(image *os.File) (*os.File, error) {
	holder := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(image.Fd(), unix.F_OFD_GETLK, &holder); err != nil || holder.Type == unix.F_UNLCK {
		return nil, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(image.Fd()), &st); err != nil {
		return nil, err
	}
	dev, err := os.Open(deviceName(int(holder.Len) - 1))
	if err != nil {
		return nil, ErrInUse
	}
	// An open device stays attached, so this answer stays true.
	if info, err := unix.IoctlLoopGetStatus64(int(dev.Fd())); err != nil || info.Device != st.Dev ||
		info.Inode != st.Ino {
		dev.Close()
		return nil, ErrInUse
	}
	return dev, nil
}

// Lock keeps an image, which must be open for writing, from being attached until Unlock is called or the file is
// closed. It waits a few seconds for an image that is in use, and then returns ErrInUse.
func Lock(image *os.File) error {
	for deadline := time.Now().Add(wait); ; time.Sleep(poll) {
		err := lock(image, unix.F_WRLCK, 0)
		if err == nil {
			return nil
		}
		if !errors.Is(err, ErrInUse) || time.Now().After(deadline) {
			return fmt.Errorf("failed to lock %s: %w", image.Name(), err)
		}
	}
}

// Unlock ends a Lock.
func Unlock(image *os.File) error { return lock(image, unix.F_UNLCK, 0) }

func lock(f *os.File, kind int16, length int64) error {
	err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Len: length})
	if errors.Is(err, unix.EAGAIN) {
		return ErrInUse
	}
	return err
}

// allocate returns the index of the device with a minor number, or of any unused device. It creates the device.
func allocate(minor uint32) (int, error) {
	if minor == 0 {
		index, err := control(unix.LOOP_CTL_GET_FREE, 0)
		if err == nil && index*minorsPerDevice() >= FirstMinor { // it belongs to a volume
			return control(unix.LOOP_CTL_ADD, -1)
		}
		return index, err
	}
	if int(minor)%minorsPerDevice() != 0 {
		return 0, runtime.ErrDeviceTaken
	}
	index := int(minor) / minorsPerDevice()
	if _, err := control(unix.LOOP_CTL_ADD, index); err != nil && !errors.Is(err, unix.EEXIST) {
		return 0, err
	}
	return index, nil
}

// Free reports whether no image is attached to the device with a minor number.
func Free(minor uint32) bool {
	_, err := os.Stat(fmt.Sprintf("/sys/dev/block/7:%d/loop", minor))
	return errors.Is(err, fs.ErrNotExist)
}

// Prune removes the unused devices with chosen minor numbers, so that other programs do not get them as free devices.
func Prune() {
	devices, _ := filepath.Glob("/sys/dev/block/7:?????*") // the pattern is valid
	for _, d := range devices {
		if minor, _ := strconv.Atoi(strings.TrimPrefix(filepath.Base(d), "7:")); minor >= FirstMinor &&
			Free(uint32(minor)) {
			_, _ = control(unix.LOOP_CTL_REMOVE, minor/minorsPerDevice()) // fails if the device is open
		}
	}
}

func control(request uintptr, index int) (int, error) {
	f, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return 0, fmt.Errorf("this kernel has no loop devices (%v); run 'modprobe loop'", err)
	}
	defer f.Close()
	n, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(index))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

func minorsPerDevice() int {
	b, _ := os.ReadFile("/sys/module/loop/parameters/max_part") // missing: no partitions
	partitions, _ := strconv.Atoi(strings.TrimSpace(string(b)))
	return partitions + 1
}

func deviceName(index int) string { return "/dev/loop" + strconv.Itoa(index) }

// Minor returns the minor number of an open device.
func Minor(dev *os.File) uint32 {
	var st unix.Stat_t
	_ = unix.Fstat(int(dev.Fd()), &st) // cannot fail on an open device
	return unix.Minor(st.Rdev)
}
