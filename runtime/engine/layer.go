package engine

import (
	"context"
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
)

// Layer mounts the container's private layer and returns its upper directory; fs.ErrNotExist if it has none.
func (e *Engine) Layer(id int) (string, error) { return e.Roots.Layer(id) }

// CopyLayer begins a copy of the layer to a new image. Without memory, the copy leaves out what a boot deletes.
func (e *Engine) CopyLayer(s runtime.Spec, to string, withMemory bool) (runtime.LayerCopy, error) {
	if withMemory {
		return e.Roots.CopyLayer(s, to, nil)
	}
	return e.Roots.CopyLayer(s, to, e.volatile())
}

// ReadDisks opens the layer and the named volumes for a copy. Without memory, the copy leaves out what a boot deletes.
func (e *Engine) ReadDisks(s runtime.Spec, volumes []string, withMemory bool) ([]runtime.Disk, error) {
	if withMemory {
		return e.Roots.ReadDisks(s, volumes, nil)
	}
	return e.Roots.ReadDisks(s, volumes, e.volatile())
}

func (e *Engine) volatile() (dirs []string) {
	for _, d := range e.OCI.Volatile() {
		dirs = append(dirs, d.Path)
	}
	return dirs
}

// WriteDisks opens the layer and the named volumes for writing, with the given sizes in bytes.
func (e *Engine) WriteDisks(s runtime.Spec, volumes []string, sizes []int64) ([]runtime.RawImage, error) {
	return e.Roots.WriteDisks(s, volumes, sizes)
}

// Volumes lists them.
func (e *Engine) Volumes() ([]string, error) { return e.Roots.Volumes() }

// DropVolume takes one away at once; rest deletes its files.
func (e *Engine) DropVolume(name string) (rest func() error, err error) {
	return e.Roots.DropVolume(name)
}

// Blame marks an error of a full disk with runtime.ErrOwnDisk or ErrOwnFiles if it is the container's own that is full. It must be asked before
// what was written is taken away.
func (e *Engine) Blame(id int, err error) error {
	if !runtime.Full(err) {
		return err
	}
	if own := e.Roots.Full(id); own != nil {
		return fmt.Errorf("%w: %w", own, err)
	}
	return err
}

// NextLayer creates the layer that ExchangeLayer puts in place, as a copy of an image or empty, and returns its upper
// directory.
func (e *Engine) NextLayer(ctx context.Context, s runtime.Spec, from string) (string, error) {
	return e.Roots.Next(ctx, s, from)
}

// NextImage returns the name that the image of the next layer must have.
func (e *Engine) NextImage(id int) (string, error) { return e.Roots.NextImage(id) }

// WriteNextLayer opens the next layer for writing, with a size in bytes. It starts as a copy of the current layer.
func (e *Engine) WriteNextLayer(ctx context.Context, id int, size int64) (runtime.RawImage, error) {
	return e.Roots.WriteNext(ctx, id, size)
}

// DropNextLayer deletes what NextLayer has made (idempotent).
func (e *Engine) DropNextLayer(id int) error { return e.Roots.DropNext(id) }

// ExchangeLayer puts it there. The container must not run.
func (e *Engine) ExchangeLayer(s runtime.Spec) error {
	if err := e.Roots.Unmount(s.ID); err != nil {
		return err
	}
	return e.Roots.Exchange(s)
}
