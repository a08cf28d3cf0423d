package criu

import (
	"context"
	"errors"
	"io"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tmpfs"
)

// SendTmpfs implements runtime.TmpfsCopier.
func (c *Criu) SendTmpfs(
	ctx context.Context, ct runtime.Checkpoint, pid int, images string, w io.Writer,
) (runtime.TmpfsRound, error) {
	if err := c.checkBuild(); err != nil {
		return runtime.TmpfsRound{}, err
	}
	saver := c.takeSaver(images)
	defer c.savers.Store(images, saver)
	return saver.Round(ctx, ct, pid, w)
}

// SaveTmpfs implements runtime.TmpfsCopier.
func (c *Criu) SaveTmpfs(
	ctx context.Context, ct runtime.Checkpoint, pid int, images string,
) (runtime.TmpfsRound, error) {
	saver := c.takeSaver(images)
	defer c.savers.Store(images, saver)
	image, err := saver.CreatePass(images)
	if err != nil {
		return runtime.TmpfsRound{}, err
	}
	round, err := saver.Round(ctx, ct, pid, image)
	return round, errors.Join(err, image.Close())
}

// ReceiveTmpfs implements runtime.TmpfsCopier.
func (c *Criu) ReceiveTmpfs(ct runtime.Checkpoint, images string, r io.Reader) error {
	builder, err := c.takeBuilder(ct, images)
	if err != nil {
		return err
	}
	defer c.builders.Store(images, builder)
	return builder.Receive(r)
}

// ReleaseTmpfs implements runtime.TmpfsCopier.
func (c *Criu) ReleaseTmpfs(images string) {
	if saver, ok := c.savers.LoadAndDelete(images); ok {
		saver.(*tmpfs.Saver).Close()
	}
	if builder, ok := c.builders.LoadAndDelete(images); ok {
		builder.(*tmpfs.Builder).Close()
	}
}

// TmpfsMinors implements runtime.TmpfsCopier.
func (*Criu) TmpfsMinors(images string) []uint32 { return tmpfs.Minors(images) }

// takeSaver returns the saver of the rounds so far, or a new one.
func (c *Criu) takeSaver(images string) *tmpfs.Saver {
	if saver, ok := c.savers.LoadAndDelete(images); ok {
		return saver.(*tmpfs.Saver)
	}
	return tmpfs.NewSaver()
}

// takeBuilder returns the builder of the rounds so far, or a new one.
func (c *Criu) takeBuilder(ct runtime.Checkpoint, images string) (*tmpfs.Builder, error) {
	if builder, ok := c.builders.LoadAndDelete(images); ok {
		return builder.(*tmpfs.Builder), nil
	}
	if err := c.checkBuild(); err != nil {
		return nil, err
	}
	return tmpfs.StartBuilder(c.Binary, images, ct, filepath.Join(memoryHierarchy(ct), ct.Cgroup, "cgroup.procs"))
}
