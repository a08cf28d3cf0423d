package replace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Reinstall is the operations.Func of cluster.OpReinstall. It is the only task that gives a new layer to a container
// that has lost its own: any other could fail and leave an empty one.
func Reinstall(ctx context.Context, t *operations.Task) error {
	need := ownership.Nothing
	if len(t.Params.Keep) > 0 {
		need = ownership.Layer
	}
	r := replacement{Task: t}
	return r.run(ctx, func() error {
		return t.WithData(ctx, need, func() error { return reinstall(ctx, t, r) })
	})
}

// reinstall replaces the layer with one that holds only the paths to keep. The old layer stays intact until then.
func reinstall(ctx context.Context, t *operations.Task, r replacement) error {
	if err := t.Templates.Ensure(ctx, t.Params.Digest); err != nil {
		return err
	}
	fresh, err := t.Layers.NextLayer(ctx, t.Spec, "")
	if err == nil && len(t.Params.Keep) > 0 {
		err = freezeFor(ctx, t, func() error { return keepPaths(ctx, t, fresh) })
	}
	if err != nil {
		return err
	}
	return r.exchange(ctx, t.Spec)
}

// freezeFor calls do while no process of the container runs. The container stays frozen unless there is an error.
func freezeFor(ctx context.Context, t *operations.Task, do func() error) error {
	st, err := t.Inspector.Status(t.Spec.ID)
	if err != nil {
		return err
	}
	if !st.Running {
		return do()
	}
	if err = t.Checkpointer.Freeze(ctx, t.Spec.ID); err == nil {
		err = do()
	}
	if err != nil {
		return errors.Join(err, t.Checkpointer.Thaw(context.WithoutCancel(ctx), t.Spec))
	}
	return nil
}

// keepPaths copies the paths to keep into the layer fresh. The container must be frozen or stopped.
func keepPaths(ctx context.Context, t *operations.Task, fresh string) error {
	old, err := t.Layers.Layer(t.Spec.ID)
	if errors.Is(err, fs.ErrNotExist) { // it was never started
		return nil
	} else if err != nil {
		return err
	}
	k := keeper{old: old, fresh: fresh, base: t.Spec.UIDBase}
	k.root = func() (string, error) { return t.Lifecycle.Root(ctx, t.Spec) }
	defer k.close()
	for _, path := range t.Params.Keep {
		if slices.ContainsFunc(t.Params.Keep, func(outer string) bool { return strings.HasPrefix(path, outer+"/") }) {
			continue
		}
		if err := k.keep(ctx, strings.TrimPrefix(path, "/")); err != nil {
			return fmt.Errorf("failed to keep %s: %w", path, t.DiskStats.ClassifyDiskFull(t.Spec.ID, err))
		}
	}
	if err := k.finish(); err != nil {
		return t.DiskStats.ClassifyDiskFull(t.Spec.ID, err)
	}
	return atomicfile.SyncFS(fresh)
}
