package tasks

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// imagesIn returns the images that the volumes of a snapshot have in its directory.
func imagesIn(dir string, volumes []cluster.Mount) (images []runtime.VolumeCopy) {
	for i, m := range volumes {
		image := filepath.Join(dir, runtime.SnapshotVolumeImage(i))
		images = append(images, runtime.VolumeCopy{Source: m.Source, Image: image})
	}
	return images
}

// poolOf returns the storage pool of a volume that a container mounts.
func poolOf(spec runtime.Spec, source string) string {
	for _, m := range spec.Mounts {
		if m.Source == source && m.Storage != "" {
			return m.Storage
		}
	}
	return runtime.LocalPool
}

// otherWriters returns the CTIDs of the containers besides c that may write to one of the volumes.
func otherWriters(s *state.State, c *cluster.Container, volumes []runtime.VolumeCopy) (ids []int) {
	for _, o := range s.On(c.Host) {
		if o.ID != c.ID && slices.ContainsFunc(volumes, func(v runtime.VolumeCopy) bool {
			return slices.ContainsFunc(o.WrittenVolumes(), cluster.Mount{Source: v.Source}.SameSource)
		}) {
			ids = append(ids, o.ID)
		}
	}
	return ids
}

// sourceOf returns the source of the innermost mount that contains a path of a container, or "".
func sourceOf(mounts []cluster.Mount, path string) string {
	var inner cluster.Mount
	for _, m := range mounts {
		if strings.HasPrefix(path, m.Path+"/") && len(m.Path) > len(inner.Path) {
			inner = m
		}
	}
	return inner.Source
}
