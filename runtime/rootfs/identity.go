package rootfs

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/anondev"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// Identity implements runtime.Identities.
func (r *Roots) Identity(spec runtime.Spec, template string) (id runtime.Identity, err error) {
	root := r.path(spec.ID, "root")
	if !r.Mounted(spec.ID) {
		return id, fmt.Errorf("container %d: %w", spec.ID, runtime.ErrNotRunning)
	}
	id = runtime.Identity{Kernel: kernel.BootID(), Required: !r.devices.Shared(), Volumes: map[string]uint32{}}
	if id.Template, err = numbering(template); err != nil {
		return id, err
	}
	id.Majors = map[string]uint32{}
	for _, f := range spec.Mounts {
		if minor := r.storage.Device(r.volumeImage(spec, f.Source)); f.IsLocalVolume() && minor != 0 {
			id.Volumes[f.Source] = minor
			id.Majors[f.Source] = majorOf(runtime.MountPoint(root, f))
		}
	}
	if minor, _ := minorOf(r.path(spec.ID, layerDir)); minor >= runtime.FirstChosenMinor {
		id.Volumes[runtime.EngineData] = minor
		id.Majors[runtime.EngineData] = majorOf(r.path(spec.ID, layerDir))
	}
	id.Root, err = minorOf(root)
	return id, err
}

// verifyIdentity checks that a root which is mounted already has the identity that the specification requires.
func (r *Roots) verifyIdentity(spec runtime.Spec, template string) error {
	want := spec.Identity
	if want == nil || !want.Required {
		return nil
	}
	have, err := r.Identity(spec, template)
	if err != nil {
		return err
	}
	if have.Root != want.Root {
		return rootDeviceTaken(want.Root)
	}
	if minor := want.Volumes[runtime.EngineData]; minor != 0 && minor != have.Volumes[runtime.EngineData] {
		return volumeDeviceTaken(runtime.EngineData, minor)
	}
	for name, minor := range have.Volumes {
		if wanted, ok := want.Volumes[name]; ok && wanted != minor {
			return volumeDeviceTaken(name, wanted)
		}
		if err := want.CheckMajor(name, have.Majors[name]); err != nil {
			return err
		}
	}
	return checkTemplate(*want, template)
}

// CheckIdentity implements runtime.Identities.
func (r *Roots) CheckIdentity(id int, want runtime.Identity, template string) error {
	if free, err := r.devices.Free(want.Root); err != nil {
		return err
	} else if !free {
		return rootDeviceTaken(want.Root)
	}
	for _, name := range slices.Sorted(maps.Keys(want.Volumes)) {
		image := entry.Layer(r.path(id))
		if name != runtime.EngineData {
			image = r.volumes.image(name)
		}
		if minor := want.Volumes[name]; !r.storage.DeviceFree(minor) && r.storage.Device(image) != minor {
			return volumeDeviceTaken(name, minor)
		}
	}
	for _, minor := range want.Tmpfs {
		if !r.devices.CanClaim(id, minor) {
			return runtime.UnsupportedError(fmt.Sprintf(
				"its processes rely on the device number 0:%d of a tmpfs, which is in use on this host", minor,
			))
		}
	}
	if template == "" {
		return nil
	}
	return checkTemplate(want, template)
}

// ReserveIdentity implements runtime.Identities. The numbers of volumes need no reservation: the kernel never chooses
// them.
func (r *Roots) ReserveIdentity(id int, identity runtime.Identity, tmpfs ...uint32) {
	r.devices.Reserve(id, identity.Root)
	r.devices.Wish(id, tmpfs)
}

// TmpfsDevices implements runtime.Identities.
func (r *Roots) TmpfsDevices(spec runtime.Spec) runtime.TmpfsDevices {
	return tmpfsDevices{r.devices, spec.ID, spec.DeviceIndex}
}

type tmpfsDevices struct {
	pool      *anondev.Pool
	id, index int
}

func (d tmpfsDevices) Lend() func() { return d.pool.Lend(d.id, d.index) }

func (d tmpfsDevices) Pin(tmpfs *os.File) { d.pool.Pin(d.id, tmpfs) }

func (d tmpfsDevices) Claim(minor uint32, create func() error) (bool, error) {
	return d.pool.Claim(d.id, minor, create)
}

func checkTemplate(want runtime.Identity, template string) error {
	have, err := numbering(template)
	if err == nil && have != want.Template {
		return runtime.UnsupportedError(
			"its processes rely on the inode numbers of its template, which differ on this host",
		)
	}
	return err
}

// numbering identifies the inode numbers of a template. The UUID of a template's image is a hash of them, and ext4
// derives the file system id from the UUID.
func numbering(template string) (string, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(template, &st); err != nil {
		return "", &os.PathError{Op: "statfs", Path: template, Err: err}
	}
	return fmt.Sprintf("%08x%08x", uint32(st.Fsid.Val[0]), uint32(st.Fsid.Val[1])), nil
}

// majorOf returns 0 unless a path lies on a block device.
func majorOf(path string) uint32 {
	var st unix.Stat_t
	_ = unix.Stat(path, &st)
	return unix.Major(st.Dev)
}

func minorOf(path string) (uint32, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return 0, &os.PathError{Op: "stat", Path: path, Err: err}
	}
	return unix.Minor(st.Dev), nil
}

// deviceTakenError is a runtime.UnsupportedError that also matches runtime.ErrDeviceTaken.
type deviceTakenError struct{ runtime.UnsupportedError }

func (e deviceTakenError) Unwrap() []error {
	return []error{e.UnsupportedError, runtime.ErrDeviceTaken}
}

func rootDeviceTaken(minor uint32) error {
	text := fmt.Sprintf("its processes rely on the device number 0:%d of its root, which is in use on this host", minor)
	return deviceTakenError{runtime.UnsupportedError(text)}
}

func volumeDeviceTaken(source string, minor uint32) error {
	name, _, _ := strings.Cut(source, ".")
	return runtime.UnsupportedError(fmt.Sprintf(
		"its processes rely on the minor device number %d of volume %s, which is in use on this host", minor, name,
	))
}
