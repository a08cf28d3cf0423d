package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// nextVolume returns the next image of a volume. It is created after the next layer and
// deleted before it. So if it exists without a next layer, the layer was exchanged, and the volume must follow.
func (r *Roots) nextVolume(id int, source string) string {
	return entry.NextVolume(r.path(id), source)
}

// nextVolumes returns the sources of the volumes for which a container has next images.
func (r *Roots) nextVolumes(id int) (sources []string, err error) {
	entries, err := os.ReadDir(r.path(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if source, ok := entry.SourceOfNext(e.Name()); ok {
			sources = append(sources, source)
		}
	}
	return sources, err
}

// volumeImage returns the image that a container mounts for a volume.
func (r *Roots) volumeImage(spec runtime.Spec, source string) string {
	if next := r.nextVolume(spec.ID, source); spec.OnNextLayer {
		if _, err := os.Lstat(next); !errors.Is(err, fs.ErrNotExist) {
			return next
		}
	}
	return r.volumes.image(source)
}

// exchangeVolumes moves the next images of volumes into place, unless the next layer still exists. It returns their
// sources.
func (r *Roots) exchangeVolumes(id int) ([]string, error) {
	if absent, err := missingEntry(entry.NextLayer(r.path(id))); absent == "" {
		return nil, err
	}
	sources, err := r.nextVolumes(id)
	for _, source := range sources {
		failed := r.storage.Rename(r.nextVolume(id, source), r.volumes.image(source))
		err = errors.Join(err, failed) // the other volumes do not depend on this one
	}
	if err != nil {
		return nil, fmt.Errorf("failed to exchange the volumes of container %d: %w", id, err)
	}
	return sources, nil
}

// NextVolumeImage implements runtime.Layers.
func (l *Layers) NextVolumeImage(id int, source string) string { return l.roots.nextVolume(id, source) }

// ExchangeVolumes implements runtime.Layers.
func (l *Layers) ExchangeVolumes(spec runtime.Spec) error {
	sources, err := l.roots.exchangeVolumes(spec.ID)
	for _, source := range sources {
		image := l.volumes.image(source)
		if l.storage.Device(image) != 0 { // restored processes use it, and ReserveLayer has reserved it
			continue
		}
		if err := l.reserve(image, volumeLimit(spec, source)); err != nil { // the next boot tries again
			l.log.Warn("failed to reserve the space of a volume", "container", spec.ID, "volume", source, "error", err)
		}
	}
	return err
}

// prepareNextVolumes does all that can fail before the exchange of the layer decides, so that only renames remain.
func (l *Layers) prepareNextVolumes(spec runtime.Spec) error {
	sources, err := l.roots.nextVolumes(spec.ID)
	for _, source := range sources {
		if err == nil {
			err = l.volumes.createDir(source)
		}
		if err == nil {
			err = l.prepareNext(l.volumes.image(source), l.NextVolumeImage(spec.ID, source), volumeLimit(spec, source))
		}
	}
	return err
}

func (l *Layers) dropNextVolumes(id int) error {
	sources, err := l.roots.nextVolumes(id)
	for _, source := range sources {
		err = errors.Join(err, l.storage.Remove(l.NextVolumeImage(id, source)))
	}
	if err != nil || len(sources) == 0 {
		return err
	}
	return atomicfile.Sync(l.roots.path(id))
}
