package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// Directories checks, moves and deletes the data of containers and volumes.
type Directories struct {
	dir       dataDir
	roots     runtime.Roots
	layers    LayerStash
	volumes   Volumes
	network   runtime.Ports
	criu      runtime.Checkpointer
	resources *resources
}

// Destroy removes everything of a container from this host (idempotent).
func (d *Directories) Destroy(ctx context.Context, id int) error {
	if err := errors.Join(d.resources.release(ctx, id), d.waitForCRIU(ctx, id)); err != nil {
		return err
	}
	return d.remove(id)
}

// remove deletes the data of a container whose resources were released.
func (d *Directories) remove(id int) error {
	if err := errors.Join(d.forgetNetwork(id), d.roots.Remove(id)); err != nil {
		return err
	}
	if err := os.RemoveAll(d.dir.container(id)); err != nil {
		return fmt.Errorf("failed to remove container %d: %w", id, err)
	}
	return nil
}

func (d *Directories) forgetNetwork(id int) error {
	return d.resources.stats.reset(id, d.network.Forget)
}

// Stash kills a container and removes it from this host, but keeps its layer, its snapshots and the named volumes.
func (d *Directories) Stash(ctx context.Context, id int, volumes []string) error {
	if err := errors.Join(d.resources.release(ctx, id), d.waitForCRIU(ctx, id)); err != nil {
		return err
	}
	if err := d.layers.Stash(id, volumes); err != nil {
		return err
	}
	return d.remove(id)
}

// RenameImage is runtime.Storage.Rename.
func (d *Directories) RenameImage(from, to string) error { return d.layers.RenameImage(from, to) }

// Unstash makes the stashed layer the layer of a container that is not on this host.
func (d *Directories) Unstash(id int) error { return d.layers.Unstash(id) }

// DropStashed deletes a stashed layer (idempotent).
func (d *Directories) DropStashed(id int) error { return d.layers.DropStashed(id) }

// RemoveImages deletes an image, or a directory that may contain images (idempotent).
func (d *Directories) RemoveImages(path string) error { return d.layers.RemoveImages(path) }

// DropVolume removes a volume at once. The returned function deletes its data.
func (d *Directories) DropVolume(name string) (purge func() error, err error) {
	return d.volumes.DropVolume(name)
}

// waitForCRIU waits for any CRIU that a dead agent has left running in the container's saved directory.
func (d *Directories) waitForCRIU(ctx context.Context, id int) error {
	var err error
	for _, name := range []string{memoryNew, memory, memoryOld} {
		if images := filepath.Join(d.dir.saved(id), name); exists(images) {
			err = errors.Join(err, d.criu.WaitForCRIU(ctx, images))
		}
	}
	return err
}

// MissingLayer returns the path that a container's private layer lacks, or "" if the layer is there.
func (d *Directories) MissingLayer(id int) (string, error) { return d.layers.MissingLayer(id) }

// MissingVolume returns the path that a volume lacks, or "" if its data is there.
func (d *Directories) MissingVolume(name string) (string, error) {
	return d.volumes.MissingVolume(name)
}

// MoveOut kills a container and removes it from this host like Destroy, but renames its directory and deletes no data.
func (d *Directories) MoveOut(ctx context.Context, id int, to string) error {
	if err := errors.Join(d.resources.release(ctx, id), d.waitForCRIU(ctx, id), d.forgetNetwork(id)); err != nil {
		return err
	}
	return d.roots.MoveOut(id, to)
}

// MoveVolumeOut renames the directory of a volume.
func (d *Directories) MoveVolumeOut(name, to string) error { return d.volumes.MoveVolumeOut(name, to) }

// MemoryDir returns the directory that holds the memory of a suspended container.
func (d *Directories) MemoryDir(id int) string { return filepath.Join(d.dir.saved(id), memory) }
