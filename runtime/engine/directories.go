package engine

import (
	"context"
	"errors"
)

// MissingLayer returns the path that a container's private layer lacks, or "" if the layer is there.
func (e *Engine) MissingLayer(id int) (string, error) { return e.Roots.MissingLayer(id) }

// MissingVolume returns the path that a volume lacks, or "" if its data is there.
func (e *Engine) MissingVolume(name string) (string, error) { return e.Roots.MissingVolume(name) }

// MoveOut kills a container and removes it from this host like Destroy, but renames its directory and deletes no data.
func (e *Engine) MoveOut(ctx context.Context, id int, to string) error {
	if err := errors.Join(e.release(ctx, id), e.settleSaved(ctx, id), e.Network.Forget(id)); err != nil {
		return err
	}
	return e.Roots.MoveOut(id, to)
}

// MoveVolumeOut unmounts a volume and renames its directory.
func (e *Engine) MoveVolumeOut(name, to string) error { return e.Roots.MoveVolumeOut(name, to) }
