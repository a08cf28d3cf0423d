package storage

import (
	"cmp"
	"sync/atomic"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

// Spare connects Images to the data that gives way to them. A nil or new Spare has none.
type Spare struct {
	space atomic.Pointer[runtime.SpareSpace]
}

// Set names the data. It may be called while images are in use.
func (s *Spare) Set(space runtime.SpareSpace) { s.space.Store(&space) }

func (s *Spare) get() runtime.SpareSpace {
	if s == nil || s.space.Load() == nil {
		return nil
	}
	return *s.space.Load()
}

// WithSpace implements runtime.Storage.
func (s Images) WithSpace(image string, do func() error) error {
	for {
		err := do()
		if !runtime.IsNoSpace(err) {
			return err
		}
		info, _ := s.Stat(image) // a new image has no pool yet
		name := cmp.Or(s.chosen, info.Pool, runtime.LocalPool)
		if spare := s.Spare.get(); spare == nil || !spare.Reclaim(name) {
			return directory.InPool(name, err)
		}
	}
}

// Available implements runtime.Storage.
func (s Images) Available(dir string) (int64, error) {
	free, err := s.free(dir)
	if spare := s.Spare.get(); spare != nil && err == nil {
		free += spare.Bytes(cmp.Or(s.chosen, runtime.LocalPool))
	}
	return free, err
}
