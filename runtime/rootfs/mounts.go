package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
)

// mountDirs mounts /dev, the volumes and the host directories next to the root (idempotent). They are idmapped, so that
// the container's root writes as root on the host's disk. A file system without idmapped mounts, such as NFS, is
// mounted unmapped.
func (r *Roots) mountDirs(spec runtime.Spec) error {
	if err := r.mountDev(spec.ID); err != nil {
		return fmt.Errorf("failed to mount /dev for container %d: %w", spec.ID, err)
	}
	if err := r.mountNested(spec); err != nil {
		return fmt.Errorf("failed to mount the data of nested containers for container %d: %w", spec.ID, err)
	}
	for _, f := range spec.Mounts {
		to := runtime.MountPoint(r.path(spec.ID, "root"), f)
		if err := r.mountDir(spec, f, to); err != nil {
			return fmt.Errorf("failed to mount %s for container %d: %w", f.Source, spec.ID, err)
		}
	}
	return nil
}

// mountDev binds the root's /dev without nodev, a flag that the container's user namespace could not clear.
func (r *Roots) mountDev(id int) error {
	to := r.path(id, runtime.DevDir)
	if mounted, err := mountinfo.Mounted(to); err != nil || mounted {
		return err
	}
	dev, err := os.OpenFile(r.path(id, "root", "dev"), unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil // the container cannot start, but its files stay accessible
	} else if err != nil {
		return err
	}
	defer dev.Close()
	return bind(below(dev, "."), to, unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_NODEV})
}

func (r *Roots) mountDir(spec runtime.Spec, f runtime.DirMount, to string) error {
	if f.IsLocalVolume() {
		return r.mountVolume(spec, f, to)
	}
	st, err := hostpath.FindDir(f.Source)
	if err != nil {
		return runtime.NotReadyError{Err: err}
	}
	if mounted, err := r.ensureMountPoint(spec.ID, to); err != nil || mounted {
		return errors.Join(err, checkSameDir(to, f, st))
	}
	record := hostpath.MountRecord{Dir: f.Source, Containers: r.dir}
	if err := record.Check(); err != nil {
		return runtime.NotReadyError{Err: err}
	}
	if err := record.Update(); err != nil { // a host with a full disk must still mount it
		r.log.Warn("failed to record the mount point of a host directory", "dir", f.Source, "error", err)
	}
	return r.bindDir(spec, f, to)
}

// ensureMountPoint creates a mount point and reports whether something is mounted on it.
func (r *Roots) ensureMountPoint(id int, at string) (bool, error) {
	if err := makeDirs(r.path(id), dir{"folders", 0o711},
		dir{filepath.Join("folders", filepath.Base(at)), 0o711}); err != nil {
		return false, err
	}
	return mountinfo.Mounted(at)
}

// bindDir mounts the host directory f.Source with the container's ids.
func (r *Roots) bindDir(spec runtime.Spec, f runtime.DirMount, to string) error {
	ids, err := r.userNamespace(spec)
	if err != nil {
		return err
	}
	attributes := uint64(unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV)
	if f.ReadOnly {
		attributes |= unix.MOUNT_ATTR_RDONLY
	}
	err = bindMapped(f.Source, to, ids, attributes)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		r.log.Info("the file system of a host directory does not support idmapped mounts; "+
			"its files keep the host's ids", "container", spec.ID, "dir", f.Source)
		err = bindPlain(f.Source, to, attributes)
	}
	return err
}

// checkSameDir refuses a directory that replaces another one at the container's next start. Until then its processes
// rely on the old one, and must not be restored with the new one on any host.
func checkSameDir(at string, f runtime.DirMount, wanted fs.FileInfo) error {
	is, err := os.Stat(at)
	if err == nil && !os.SameFile(is, wanted) {
		return mountsChanged(f)
	}
	return err
}

func mountsChanged(f runtime.DirMount) error {
	return runtime.UnsupportedError(
		fmt.Sprintf("its mounts were changed while it was running: %s replaces another directory at its next start; "+
			"restart it first", f.Source),
	)
}

// unmountDirs undoes mountDirs. It removes only empty mount points, so that mounted data is never deleted with the
// container.
func (r *Roots) unmountDirs(id int) error {
	if err := errors.Join(loop.Unmount(r.path(id, runtime.DevDir)),
		loop.Unmount(nested.MountPoint(r.path(id, "root")))); err != nil {
		return err
	}
	if err := r.KeepMounts(id, nil); err != nil {
		return err
	}
	if err := unix.Rmdir(r.path(id, "folders")); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// KeepMounts implements runtime.Roots.
func (r *Roots) KeepMounts(id int, keep []runtime.DirMount) error {
	root := r.path(id, "root")
	top := runtime.MountPoints(root)
	entries, err := os.ReadDir(top)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		at := filepath.Join(top, e.Name())
		if slices.ContainsFunc(keep, func(m runtime.DirMount) bool { return runtime.MountPoint(root, m) == at }) {
			continue
		}
		if err := errors.Join(r.storage.Unmount(at), unix.Rmdir(at)); err != nil {
			return fmt.Errorf("failed to unmount %s: %w", at, err)
		}
	}
	return nil
}

// mountVolume mounts a volume for a container (idempotent).
func (r *Roots) mountVolume(spec runtime.Spec, f runtime.DirMount, to string) error {
	if mounted, err := r.ensureMountPoint(spec.ID, to); err != nil || mounted {
		if minor, _ := minorOf(to); err == nil && minor != r.storage.Device(r.volumeImage(spec, f.Source)) {
			return mountsChanged(f)
		}
		return err
	}
	if err := r.volumes.create(spec, f.Source); err != nil {
		return err
	}
	// The whole image is mounted next to the other mount points for a moment, where unmountDirs finds it after a crash.
	whole := to + ".image"
	if err := r.storage.Unmount(whole); err != nil {
		return err
	}
	if err := os.MkdirAll(whole, 0o700); err != nil {
		return err
	}
	defer os.Remove(whole)
	if err := r.mountVolumeImage(spec, f, whole); err != nil {
		return err
	}
	err := spec.Identity.CheckMajor(f.Source, majorOf(whole))
	f.Source = filepath.Join(whole, volumeData)
	if err == nil {
		err = os.Chmod(whole, 0o700)
	}
	if err == nil {
		err = makeDirs(whole, dir{volumeData, 0o755})
	}
	if err == nil {
		err = r.bindDir(spec, f, to)
	}
	return errors.Join(err, loop.Unmount(whole))
}

// The loop devices of volumes have minor numbers from two ranges: one that the cluster allocates, and one from which
// a volume gets a random number if its own is in use.
const (
	allocatedMinors = 8192 // the cluster warns before it has more volumes; see VolumeDevices in package cluster
	randomMinors    = (1<<20-loop.FirstMinor)/loop.MinorStep - allocatedMinors
)

func volumeMinor(index int) uint32 { return uint32(loop.FirstMinor + loop.MinorStep*index) }

func (r *Roots) mountVolumeImage(spec runtime.Spec, f runtime.DirMount, at string) error {
	minor := volumeMinor(f.DeviceIndex % allocatedMinors)
	return r.mountNumbered(spec, f.Source, r.volumeImage(spec, f.Source), at, minor, runtime.Space{Bytes: f.Size})
}

// mountNumbered mounts an image with the minor number that the spec's identity has for source, or else with minor.
func (r *Roots) mountNumbered(spec runtime.Spec, source, image, at string, minor uint32, limit runtime.Space) error {
	random := func() uint32 { return volumeMinor(allocatedMinors + rand.IntN(randomMinors)) }
	required := false
	if r.devices.Shared() { // the other clusters of this kernel allocate the same numbers
		minor = random()
	}
	if spec.Identity != nil && spec.Identity.Volumes[source] != 0 {
		minor = spec.Identity.Volumes[source]
		required = spec.Identity.Required
	}
	for deadline := time.Now().Add(busyWait); ; {
		err := r.storage.Mount(image, at, minor, limit)
		switch {
		case !errors.Is(err, runtime.ErrDeviceTaken):
			return err
		case time.Now().After(deadline):
			return volumeDeviceTaken(source, minor)
		case spec.OnlyFiles && r.storage.Device(image) != 0: // a sync keeps the image on the device that it attached
			minor = 0
		case required:
		case r.storage.Device(image) >= loop.FirstMinor: // another container uses the volume
			minor = r.storage.Device(image)
		default:
			minor = random()
		}
		time.Sleep(5 * time.Millisecond) // a previous mount of the image may be about to end
	}
}
