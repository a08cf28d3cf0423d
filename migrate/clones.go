package migrate

import (
	"context"
	"path/filepath"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Cloner hands over the disks in shared storage pools. The target clones them while the container runs, and the passes
// bring the later writes into the clones. So the source keeps its own disks until the commit, as with a copy. Package
// shareddisks implements it.
type Cloner interface {
	// Refs returns the shared disks that this host has for a container and some of its volumes.
	Refs(id int, volumes []string) (cluster.DiskRefs, error)
	// Clone gives this host, the target, clones of the source's disks.
	Clone(ctx context.Context, op *cluster.Operation, refs cluster.DiskRefs) error
	// Announce records the shared disks of this host, the target, so that the commit makes them the current ones.
	Announce(ctx context.Context, op *cluster.Operation) error
}

// sharedDisks returns the disks that the target of an operation is to clone. A change of the storage pool copies all.
func (h Host) sharedDisks(op *cluster.Operation) (cluster.DiskRefs, error) {
	if h.Clones == nil || op.Storage != "" {
		return cluster.DiskRefs{}, nil
	}
	return h.Clones.Refs(op.Container, op.Volumes)
}

// announce calls Cloner.Announce, if there is one.
func (h Host) announce(ctx context.Context, op *cluster.Operation) error {
	if h.Clones == nil {
		return nil
	}
	return h.Clones.Announce(ctx, op)
}

// clonedDisks returns the indexes of an operation's disks that have references. The layer has the index 0.
func clonedDisks(op *cluster.Operation, refs cluster.DiskRefs) (disks []int) {
	if refs.Layer != "" {
		disks = append(disks, 0)
	}
	for i, source := range op.Volumes {
		if refs.Volumes[source] != "" {
			disks = append(disks, i+1)
		}
	}
	return disks
}

// clonedImages returns the images of snapshots that have references, relative to the saved directory.
func clonedImages(refs cluster.DiskRefs) (images []string) {
	for name := range refs.Snapshots {
		images = append(images, filepath.Join(runtime.SnapshotsDir, name))
	}
	return images
}
