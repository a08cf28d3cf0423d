// Package overlays keeps the overlay file systems that a container has mounted itself, as Docker does for each of its
// containers. It finds their layers, which CRIU's extension "nested" mounts again, and the files in them that a
// restore would change.
//
// The one rule for callers: the options of an overlay are input from the container, so use only the paths of a result.
package overlays

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Bounds of a container.
const (
	maxOverlays = 256
	maxOptions  = 4000 // bytes; mount(2) takes a page
)

// Overlay is an overlay whose layers all lie in one mount of the container's init.
type Overlay struct {
	Device uint64 `json:"device"` // as from proc.Mount.Device
	Store  int    `json:"store"`  // ID of the mount with the layers
	Upper  string `json:"upper"`  // absolute path of the upper layer in the container

	store proc.Mount // only from Find
}

var image = checkpoint.File[[]Overlay]{
	Name:     "vz-overlays.img",
	Limit:    maxOverlays * 2 * unix.PathMax,
	Encoding: checkpoint.StrictJSON[[]Overlay](),
}

// Find returns the container's own overlays among the mounts of its init. An error describes the first one that a
// restore could not mount again.
func Find(mounts []proc.Mount) (found []Overlay, _ error) {
	root := mountOf(mounts, "/")
	seen := map[uint64]bool{}
	ofHost := sync.OnceValue(hostDevices)
	for _, m := range mounts {
		isRoot := root.Info != nil && m.Device() == root.Device()
		if m.FSType != "overlay" || isRoot || seen[m.Device()] || ofHost()[m.Device()] {
			continue
		}
		seen[m.Device()] = true
		if len(found) == maxOverlays {
			return nil, fmt.Errorf("more than %d overlays are mounted", maxOverlays)
		}
		o, err := locate(mounts, m.Device())
		if err != nil {
			return nil, fmt.Errorf("the overlay on %s cannot be mounted again, because %w", m.Mountpoint, err)
		}
		found = append(found, o)
	}
	return found, nil
}

// hostDevices returns those of the host's mounts. A host directory may lie in an overlay too.
func hostDevices() map[uint64]bool {
	devices := map[uint64]bool{}
	mounts, _ := proc.Mounts(os.Getpid()) // without them, such a directory is refused
	for _, m := range mounts {
		devices[m.Device()] = true
	}
	return devices
}

// locate tries each whole mount of an overlay, because a relative upper layer is found from the first one.
func locate(mounts []proc.Mount, device uint64) (o Overlay, err error) {
	const maxTries = 4
	err = errors.New("only a part of it is mounted")
	tries := 0
	for _, m := range mounts {
		if m.Device() != device || m.Root != "/" || tries == maxTries {
			continue
		}
		tries++
		if o, err = locateFrom(mounts, m); err == nil {
			break
		}
	}
	return o, err
}

func locateFrom(mounts []proc.Mount, m proc.Mount) (Overlay, error) {
	layers, err := parseLayers(m.VFSOptions, m.Mountpoint)
	if err != nil {
		return Overlay{}, err
	}
	o := Overlay{Device: m.Device(), Upper: layers[0], store: mountOf(mounts, layers[0])}
	// The other file systems are filled only after the mounts, or have a server that may be frozen.
	if o.store.Info == nil || !slices.Contains([]string{"ext4", "xfs", "btrfs", "zfs"}, o.store.FSType) {
		return o, errors.New("its upper layer is not on a disk")
	}
	if proc.ServedAmong(mounts).Covers(o.store.Mountpoint) {
		return o, errors.New("its layers are mounted inside a FUSE file system")
	}
	o.Store = o.store.ID

	store, err := o.store.Open()
	if err != nil {
		return o, err
	}
	defer unix.Close(store)
	for _, layer := range layers {
		fd, err := o.openLayer(store, layer)
		if err != nil {
			return o, fmt.Errorf("its layer %s is not a directory in the mount %s", layer, o.store.Mountpoint)
		}
		unix.Close(fd)
	}
	return o, nil
}

// openLayer follows symbolic links only while they stay in the store.
func (o Overlay) openLayer(store int, layer string) (fd int, err error) {
	name, inStore := strings.CutPrefix(layer, o.store.Mountpoint+"/")
	if !inStore {
		return -1, unix.EXDEV
	}
	how := unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_MAGICLINKS,
	}
	const tries = 100 // any rename or mount on the host disturbs a lookup of ".."
	for range tries {
		if fd, err = unix.Openat2(store, name, &how); err != unix.EAGAIN {
			break
		}
	}
	return fd, err
}

// mountOf returns the mount that shows a path without symbolic links.
func mountOf(mounts []proc.Mount, name string) (found proc.Mount) {
	covered := map[int]bool{}
	var above []proc.Mount
	for _, m := range mounts {
		if strings.HasPrefix(name, strings.TrimSuffix(m.Mountpoint, "/")+"/") {
			above = append(above, m)
			covered[m.Parent] = true
		}
	}
	for _, m := range above {
		if !covered[m.ID] {
			found = m
		}
	}
	return found
}

// parseLayers returns the absolute paths of the upper layer, and then of the other directories of an overlay.
//
// The kernel does not record what a relative path was relative to. Container engines use the directory that has one
// subdirectory for each layer, and with a relative upper layer they mount the overlay beside that layer.
func parseLayers(options, mountPoint string) ([]string, error) {
	if len(options) > maxOptions {
		return nil, errors.New("it has too many layers")
	}
	if strings.Contains(options, `\`) {
		return nil, errors.New("the path of a layer has a space, a comma or a colon")
	}
	values := map[string]string{}
	for option := range strings.SplitSeq(options, ",") {
		key, value, _ := strings.Cut(option, "=")
		values[key] = value
	}
	upper := values["upperdir"]
	if upper == "" || values["lowerdir"] == "" {
		return nil, errors.New("it lacks the option upperdir or lowerdir")
	}

	base := path.Join(upper, "../..")
	if !path.IsAbs(upper) {
		base = path.Join(mountPoint, "../..")
		if path.Dir(path.Join(base, upper)) != path.Dir(mountPoint) {
			return nil, errors.New("the path of its upper layer is relative")
		}
	}
	layers := append([]string{upper, values["workdir"]}, strings.Split(values["lowerdir"], ":")...)
	for i, layer := range layers {
		if slices.Contains(strings.Split(layer, "/"), "..") {
			return nil, fmt.Errorf(`the path of its layer %s has ".."`, layer)
		}
		if !path.IsAbs(layer) {
			layer = path.Join(base, layer)
		}
		layers[i] = path.Clean(layer)
	}
	return layers, nil
}

// Save adds the result of Find to the checkpoint in the directory images.
func Save(all []Overlay, images string) error {
	if len(all) == 0 {
		return nil
	}
	return image.Write(images, all)
}

// Load reads the overlays of a checkpoint.
func Load(images string) ([]Overlay, error) { return image.Read(images) }

// External returns the external resource that describes the overlay to CRIU.
func (o Overlay) External() string {
	return fmt.Sprintf("overlay[%d]:%d:%s", o.Device, o.Store, o.Upper)
}
