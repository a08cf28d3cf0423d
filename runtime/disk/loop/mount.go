package loop

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// OpenRoot mounts the ext4 file system on a device without a mount point and opens its root directory. The mount
// ends when the last file in it is closed. Options is a comma-separated list; a file system that is mounted already
// keeps the options that it has.
func OpenRoot(dev *os.File, options string) (*os.File, error) {
	context, err := unix.Fsopen("ext4", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("failed to mount %s: %w", dev.Name(), err)
	}
	defer unix.Close(context)
	err = unix.FsconfigSetString(context, "source", dev.Name())
	for option := range strings.SplitSeq(options, ",") {
		if key, value, ok := strings.Cut(option, "="); ok {
			err = errors.Join(err, unix.FsconfigSetString(context, key, value))
		} else if key != "" {
			err = errors.Join(err, unix.FsconfigSetFlag(context, key))
		}
	}
	if err := errors.Join(err, unix.FsconfigCreate(context)); err != nil {
		return nil, fmt.Errorf("failed to mount %s: %w", dev.Name(), err)
	}
	mount, err := unix.Fsmount(context, unix.FSMOUNT_CLOEXEC,
		unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NOATIME)
	if err != nil {
		return nil, fmt.Errorf("failed to mount %s: %w", dev.Name(), err)
	}
	defer unix.Close(mount)
	root, err := unix.Openat(mount, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open the root directory of %s: %w", dev.Name(), err)
	}
	return os.NewFile(uintptr(root), dev.Name()), nil
}

// Unmount removes every mount on a path. It succeeds if nothing is mounted or the path does not exist. A busy mount
// is detached, and ends with its last user.
func Unmount(path string) error {
	for {
		err := unix.Unmount(path, unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EBUSY) {
			err = unix.Unmount(path, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
		}
		switch {
		case err == nil:
		case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOENT):
			return nil
		default:
			return &os.PathError{Op: "unmount", Path: path, Err: err}
		}
	}
}
