// Package trial prepares the files of a trial restore, which proves that a checkpoint can be restored while its
// processes still exist. The restore gets overlays of the container's disks and of the checkpoint, whose changes stay
// in a tmpfs. Its processes never run, so they need the names, sizes and modes of their files, but no contents.
//
// The one rule for callers: a View is exact only while the container is frozen, or with copies of all its disks.
package trial

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// scratchOptions bound what a trial can write. Stubs take no space, but each takes 1 KiB of kernel memory.
const scratchOptions = "size=1g,nr_inodes=128k,mode=0700"

// overlayOptions let a file get a new name or owner without a copy of its data. The other features are off, because
// the kernel would log a line about them at each mount.
const overlayOptions = "metacopy=on,redirect_dir=on,index=off,nfs_export=off,xino=off"

// View is the directory of one trial. It has the layout of a container's directory.
type View struct{ Dir string }

// Source names the mounted files of a container, and its checkpoint.
type Source struct {
	Root   string // the mount point of its root
	Mounts []runtime.DirMount
	Images string
	UID    uint32 // of its root user, on the host
	// Copies is the result of runtime.Roots.MountCopies for a container that runs again, or "" for a frozen one.
	Copies string
}

// filesOf returns where the files of a mount of the container are. It reports whether they may have changed since the
// dump, as those of a host directory may. Name is the path of the mount from the container's directory.
func (s Source) filesOf(m *mountinfo.Info, name string) (dir string, changed bool) {
	if s.Copies == "" {
		return m.Mountpoint, false
	}
	copied := filepath.Join(filepath.Dir(s.Copies), name)
	if _, err := os.Lstat(copied); err != nil {
		return m.Mountpoint, true
	}
	return copied, false
}

// Root returns the mount point of the root.
func (v View) Root() string { return filepath.Join(v.Dir, "root") }

// Images returns the directory of the checkpoint.
func (v View) Images() string { return filepath.Join(v.Dir, "images") }

// Terminals returns a directory for the trial's own /dev/pts.
func (v View) Terminals() string { return filepath.Join(v.Dir, "pts") }

// Mount creates the view. Call Unmount afterwards, also after an error.
func (v View) Mount(from Source) error {
	if err := v.mountScratch(from.UID); err != nil {
		return fmt.Errorf("failed to mount a tmpfs on %s: %w", v.Dir, err)
	}
	files, err := readOpenFiles(from.Images)
	if err != nil {
		return err
	}

	root, err := filepath.EvalSymlinks(from.Root) // as in the table of mounts
	if err != nil {
		return err
	}
	stores := map[string]string{root: v.Root(), nested.MountPoint(root): nested.MountPoint(v.Root())}
	for _, m := range from.Mounts {
		stores[runtime.MountPoint(root, m)] = runtime.MountPoint(v.Root(), m)
	}
	mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		return stores[m.Mountpoint] == "", false
	})
	if err != nil {
		return fmt.Errorf("failed to list the mounts of the container: %w", err)
	}
	for i, m := range mounts {
		lower, changed := from.filesOf(m, strings.TrimPrefix(m.Mountpoint, filepath.Dir(root)))
		o := v.newOverlay(strconv.Itoa(i), lower, stores[m.Mountpoint])
		if changed {
			o.stub = func(lower, upper string, open []openFile) error {
				return stubChanged(lower, upper, open, from.UID)
			}
		}
		if err := o.mountStore(m, files.in(m), from.UID); err != nil {
			return fmt.Errorf("failed to mount an overlay of %s: %w", m.Mountpoint, err)
		}
	}
	if err := v.mountDev(); err != nil {
		return fmt.Errorf("failed to mount /dev: %w", err)
	}
	if err := v.newOverlay("images", from.Images, v.Images()).mountOver(nil); err != nil {
		return fmt.Errorf("failed to mount an overlay of %s: %w", from.Images, err)
	}
	return nil
}

// mountScratch admits only the root users of the host and of the container, because the view has setuid files.
func (v View) mountScratch(uid uint32) error {
	if err := makeDir(filepath.Dir(v.Dir)); err != nil {
		return err
	}
	if err := makeDir(v.Dir); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", v.Dir, "tmpfs", unix.MS_NODEV, scratchOptions); err != nil {
		return err
	}
	if err := unix.Mount("", v.Dir, "", unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	if err := os.Chown(v.Dir, int(uid), int(uid)); err != nil {
		return err
	}
	return makeDir(runtime.MountPoints(v.Root()))
}

// mountDev binds the root's /dev without nodev, as for a container.
func (v View) mountDev() error {
	at := runtime.DevMountPoint(v.Root())
	if err := makeDir(at); err != nil {
		return err
	}
	const flags = unix.OPEN_TREE_CLONE | unix.OPEN_TREE_CLOEXEC | unix.AT_SYMLINK_NOFOLLOW
	dev, err := unix.OpenTree(unix.AT_FDCWD, filepath.Join(v.Root(), "dev"), flags)
	if err != nil {
		return err
	}
	defer unix.Close(dev)
	allowDevices := unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_NODEV}
	if err := unix.MountSetattr(dev, "", unix.AT_EMPTY_PATH, &allowDevices); err != nil {
		return err
	}
	return unix.MoveMount(dev, "", unix.AT_FDCWD, at, unix.MOVE_MOUNT_F_EMPTY_PATH)
}

// Unmount removes the view with everything that the trial has written (idempotent).
func (v View) Unmount() error {
	err := unix.Unmount(v.Dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err == nil || errors.Is(err, unix.EINVAL) {
		err = os.Remove(v.Dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to unmount %s: %w", v.Dir, err)
	}
	return nil
}

// makeDir creates a directory that the container's root user can pass, whatever the umask (idempotent).
func makeDir(path string) error {
	if err := os.MkdirAll(path, 0o711); err != nil {
		return err
	}
	return os.Chmod(path, 0o711)
}

// overlay shows the directory lower at the path at, and keeps all changes in upper.
type overlay struct {
	lower, upper, work, at string
	stub                   func(lower, upper string, open []openFile) error
}

func (v View) newOverlay(name, lower, at string) overlay {
	return overlay{lower, filepath.Join(v.Dir, "upper-"+name), filepath.Join(v.Dir, "work-"+name), at, stubWritten}
}

// mountStore mounts the overlay of a root, a volume or a host directory, with the flags of its mount m.
func (o overlay) mountStore(m *mountinfo.Info, files []openFile, uid uint32) error {
	err := o.mountOver(files)
	// Overlayfs refuses file systems that ignore case, and root may not read those of some file servers.
	unusable := errors.Is(err, unix.EINVAL) || errors.Is(err, fs.ErrPermission)
	if unusable {
		err = o.mountStubsOnly(files, uid)
	}
	if err != nil {
		return err
	}
	return unix.MountSetattr(unix.AT_FDCWD, o.at, 0, attributesOf(m))
}

// attributesOf returns the flags of a mount. A trial needs the same, because a user namespace cannot change most.
func attributesOf(m *mountinfo.Info) *unix.MountAttr {
	flags := map[string]uint64{
		"ro": unix.MOUNT_ATTR_RDONLY, "nosuid": unix.MOUNT_ATTR_NOSUID, "nodev": unix.MOUNT_ATTR_NODEV,
		"noexec": unix.MOUNT_ATTR_NOEXEC, "nosymfollow": unix.MOUNT_ATTR_NOSYMFOLLOW,
		"noatime": unix.MOUNT_ATTR_NOATIME, "nodiratime": unix.MOUNT_ATTR_NODIRATIME,
	}
	attr := &unix.MountAttr{Attr_clr: unix.MOUNT_ATTR__ATIME}
	options := strings.Split(m.Options, ",")
	for _, option := range options {
		attr.Attr_set |= flags[option]
	}
	if !slices.Contains(options, "noatime") && !slices.Contains(options, "relatime") {
		attr.Attr_set |= unix.MOUNT_ATTR_STRICTATIME
	}
	// Under systemd, a container's volume is a slave of the host's mount. CRIU restores that only from a shared one.
	if strings.Contains(m.Optional, "shared:") {
		attr.Propagation = unix.MS_SHARED
	}
	return attr
}

// mountOver mounts the overlay. Files that the restore would copy to upper get stubs first.
func (o overlay) mountOver(files []openFile) error {
	if err := errors.Join(makeDir(o.upper), makeDir(o.work), makeDir(o.at)); err != nil {
		return err
	}
	if err := o.stub(o.lower, o.upper, files); err != nil {
		return err
	}
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,"+overlayOptions,
		escape(o.lower), escape(o.upper), escape(o.work))
	return unix.Mount("overlay", o.at, "overlay", 0, options)
}

// mountStubsOnly mounts a directory that has nothing but stubs of the open files.
func (o overlay) mountStubsOnly(files []openFile, uid uint32) error {
	stubs := o.upper + "-alone"
	if err := makeDir(stubs); err != nil {
		return err
	}
	if err := stubAll(stubs, files, uid); err != nil {
		return err
	}
	return unix.Mount(stubs, o.at, "", unix.MS_BIND, "")
}

// escape quotes a path for the options of an overlay.
var escape = strings.NewReplacer(`\`, `\\`, `:`, `\:`, `,`, `\,`).Replace
