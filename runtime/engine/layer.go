package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// Storage says what keeps the layers.
func (e *Engine) Storage() runtime.StorageTraits { return e.Roots.Storage() }

// SaveLayer copies the layer into a new folder.
func (e *Engine) SaveLayer(id int, to string) error { return e.Roots.Save(id, to) }

// Branch copies a saved layer, or the parent of a Layer, into a new one without a limit.
func (e *Engine) Branch(from, to string) error { return e.Roots.Branch(from, to) }

// Inodes counts the files of a container's private layer, one by one where its storage does not.
func (e *Engine) Inodes(id int) (n int64, err error) {
	if u, err := e.Roots.Usage(id); err != nil || u.Files > 0 {
		return u.Files, err
	}
	err = filepath.WalkDir(e.Roots.Layer(id), func(string, fs.DirEntry, error) error { n++; return nil })
	return n, err
}

// Volume is the folder of a volume that this host keeps; it is made if need be.
func (e *Engine) Volume(name string) (string, error) { return e.Roots.Volume(name) }

// Volumes lists them.
func (e *Engine) Volumes() ([]string, error) { return e.Roots.Volumes() }

// DropVolume takes one away at once; rest deletes its files.
func (e *Engine) DropVolume(name string) (rest func() error, err error) {
	return e.Roots.DropVolume(name)
}

// SavedUsage measures one; fs.ErrNotExist when it is not there.
func (e *Engine) SavedUsage(dir string) (runtime.DiskUsage, error) { return e.Roots.SavedUsage(dir) }

// Blame marks an error of a full disk with runtime.ErrOwnDisk or ErrOwnFiles if it is the container's own that is full. It must be asked before
// what was written is taken away.
func (e *Engine) Blame(id int, err error) error {
	if !runtime.Full(err) {
		return err
	}
	if own := e.Roots.Full(id, true); own != nil {
		return fmt.Errorf("%w: %w", own, err)
	}
	return err
}

// DropSaved deletes a layer that was saved (idempotent).
func (e *Engine) DropSaved(dir string) error {
	if err := e.Roots.Discard(dir); err != nil {
		return fmt.Errorf("delete a layer that was saved: %w", err)
	}
	return nil
}

// NextLayer makes the layer that ExchangeLayer puts in the place of the container's own, and returns the folder of its
// files. Copied says that it has those of a saved layer; else it is empty.
func (e *Engine) NextLayer(s runtime.Spec, from string) (upper string, copied bool, err error) {
	return e.Roots.Next(s.ID, from, s.Limits.Disk)
}

// DropNextLayer deletes what NextLayer has made (idempotent).
func (e *Engine) DropNextLayer(id int) error { return e.Roots.DropNext(id) }

// ExchangeLayer puts it there. The container must not run.
func (e *Engine) ExchangeLayer(id int) error {
	if err := e.unmount(id); err != nil {
		return err
	}
	return errors.Join(e.Roots.Exchange(id), syncAll(e.Roots.Layer(id)))
}
