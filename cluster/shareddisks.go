package cluster

import (
	"maps"
	"path"
	"slices"
	"strconv"
)

// DiskRefs names the disks of one container that lie in shared storage pools. Each reference has the form POOL/ID.
type DiskRefs struct {
	Layer string `json:"layer,omitempty" since:"3"`
	// Volumes is keyed by source. An empty reference says that the volume has data, and that its pool is not shared.
	Volumes   map[string]string `json:"volumes,omitempty" since:"3"`
	Snapshots map[string]string `json:"snapshots,omitempty" since:"3"` // by the paths of their images
}

// All returns the references, sorted.
func (r DiskRefs) All() []string {
	all := slices.AppendSeq(slices.AppendSeq([]string{r.Layer}, maps.Values(r.Volumes)), maps.Values(r.Snapshots))
	slices.Sort(all)
	return slices.DeleteFunc(all, func(ref string) bool { return ref == "" })
}

// Images returns the paths of the snapshot's disk images, relative to the directory of all snapshots.
func (s *Snapshot) Images() []string {
	images := []string{path.Join(s.Name, "layer.img")}
	for i := range s.Volumes {
		images = append(images, path.Join(s.Name, "volume-"+strconv.Itoa(i)+".img"))
	}
	return images
}

// MemoryImage returns the path of the disk with the memory of a snapshot in a shared storage pool, like Images.
func (s *Snapshot) MemoryImage() string { return path.Join(s.Name, "memory.img") }

// Pools returns the stored forms of the storage pools of a container's layer and managed volumes, the layer's first.
func (c *Container) Pools() []string {
	pools := []string{c.Storage}
	for _, m := range c.Mounts {
		if m.Managed() {
			pools = append(pools, m.Storage)
		}
	}
	return pools
}
