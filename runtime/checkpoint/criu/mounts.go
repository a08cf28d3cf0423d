package criu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// cleanUpOnError removes the mounts of a failed CRIU. Call it after CRIU has exited.
func cleanUpOnError(err error, images string) error {
	if err == nil {
		return nil
	}
	return errors.Join(err, clearMounts(images))
}

// clearMounts unmounts what a killed CRIU left in its working directory. That includes cgroup hierarchies, so deleting
// the directory first would delete cgroups.
func clearMounts(images string) error {
	all, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		return !strings.HasPrefix(m.Mountpoint, images+"/"), false
	})
	if err != nil {
		return fmt.Errorf("failed to list the mounts that criu left: %w", err)
	}
	for _, m := range slices.Backward(all) { // the last mount is on top
		err := unix.Unmount(m.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) { // unmounted with its parent
			return fmt.Errorf("failed to unmount %s, which criu left: %w", m.Mountpoint, err)
		}
	}
	return nil
}

// unbind undoes bindRoot and bindCgroups, also after a crash. It never removes recursively, because the files below
// these mounts belong to a container or to the host.
func unbind(images string) {
	for _, at := range []string{rootOf(images), cgroupsOf(images)} {
		for unix.Unmount(at, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) == nil {
		}
		_ = os.Remove(at)
	}
	hold := filepath.Join(yardOf(images), freezerName, freezerGroup)
	for _, name := range []string{filepath.Join(hold, freezerFile), hold, filepath.Dir(hold), yardOf(images)} {
		_ = os.Remove(name)
	}
}
