package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// pauseMarker is a file in a container's directory. It tells the next agent that WhileFrozen did not thaw the
// container.
const pauseMarker = "paused"

// WhileFrozen calls do while no process of a container runs. Unlike Freeze, it leaves the network and exec sessions
// alone and needs no operation that locks the container. It fails if the container is frozen already.
func (c *Checkpointer) WhileFrozen(ctx context.Context, id int, do func() error) error {
	defer c.pauses.Lock(id)()
	st, err := c.inspector.Status(id)
	switch {
	case err != nil:
		return err
	case !st.Running:
		return do()
	case st.Frozen:
		return fmt.Errorf("container %d is frozen by another operation; try again when that has finished", id)
	}
	if err := os.WriteFile(c.pauseMarker(id), nil, 0o600); err != nil {
		return err
	}
	if err = c.cgroups.Freeze(ctx, id); err == nil {
		err = do()
	}
	return errors.Join(err, c.endPause(context.WithoutCancel(ctx), id))
}

func (c *Checkpointer) pauseMarker(id int) string {
	return filepath.Join(c.dir.container(id), pauseMarker)
}

func (c *Checkpointer) endPause(ctx context.Context, id int) error {
	st, err := c.oci.Status(id)
	if err == nil && st.Running {
		err = c.cgroups.Thaw(ctx, id)
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(c.pauseMarker(id))
}

// endPauses thaws the containers that a previous agent has left in WhileFrozen, and restores the limits that it
// has left lifted.
func (c *Checkpointer) endPauses(ctx context.Context) error {
	ids, err := c.dir.list()
	for _, id := range ids {
		c.cgroups.RestoreLimits(id)
		if exists(c.pauseMarker(id)) {
			err = errors.Join(err, c.endPause(ctx, id))
		}
	}
	return err
}
