package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// LayerStore keeps the layers of containers that are not on this host; runtime/engine implements it. A kept layer is
// not a container: nothing starts it or lists it.
type LayerStore interface {
	// Park removes a container but keeps its layer. It returns the bytes that the layer and the named volumes take.
	Park(ctx context.Context, id int, volumes []string) (int64, error)
	// Unpark makes the kept layer the layer of a container that has none.
	Unpark(id int) error
	// DropParked deletes the kept layer (idempotent).
	DropParked(id int) error
}

// Shelf keeps for a while the layer and the memory of a container that has left this host or failed to arrive. A later
// migration to this host then sends only what differs. It compares checksums, so it does not rely on what is kept. The
// next agent deletes all of it.
type Shelf struct {
	Store LayerStore
	For   time.Duration // how long something is kept
	Disk  int64         // bytes that everything together may take; the oldest is deleted first
	Log   *slog.Logger

	mu     sync.Mutex
	parked map[int]*parked // by container
}

// parked is what is kept of one container.
type parked struct {
	layer  int64      // bytes, volumes included
	memory KeptMemory // nil: none
	since  time.Time
}

// disk returns the bytes of the layer and the memory.
func (k *parked) disk() int64 {
	if k.memory == nil {
		return k.layer
	}
	return k.layer + k.memory.Bytes()
}

// forget deletes the memory.
func (k *parked) forget() error {
	if k.memory == nil {
		return nil
	}
	err := k.memory.Drop()
	k.memory = nil
	return err
}

// Kept is a layer that is aside, with the memory if that is kept too.
type Kept struct {
	Container int
	Disk      int64 // bytes
	Memory    int64 // how many of them are of the memory
	Since     time.Time
}

// Kept lists the layers that are aside.
func (s *Shelf) Kept() (all []Kept) {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, k := range s.parked {
		all = append(all, Kept{id, k.disk(), k.disk() - k.layer, k.since})
	}
	return all
}

// GiveWay deletes what is aside, the oldest first, until nothing is in the way of a container that comes, and returns what still is.
// Unfit looks at the disk anew each time, since what a deletion frees is not known, and counts what it is given as free: what is
// kept of this container, which its move uses or deletes.
func (s *Shelf) GiveWay(id int, unfit func(free []Kept) []Blocker) []Blocker {
	for {
		kept := s.Kept()
		found := unfit(slices.DeleteFunc(slices.Clone(kept), func(k Kept) bool { return k.Container != id }))
		others := slices.DeleteFunc(slices.Clone(kept), func(k Kept) bool { return k.Container == id })
		if len(found) == 0 || len(others) == 0 {
			return found
		}
		if hopeless := unfit(kept); len(hopeless) > 0 {
			return hopeless
		}
		oldest := slices.MinFunc(others, func(a, b Kept) int { return a.Since.Compare(b.Since) })
		s.mu.Lock()
		err := s.drop(oldest.Container)
		s.mu.Unlock()
		if err != nil {
			s.Log.Warn("a kept layer cannot be deleted", "error", err)
		}
	}
}

// park removes a container from this host and keeps its layer and memory as far as there is space. It takes over the
// memory, which may be nil. If removed is false, the container is still here.
func (s *Shelf) park(ctx context.Context, id int, volumes []string, memory KeptMemory) (removed bool, err error) {
	k := &parked{memory: memory, since: time.Now()}
	if s == nil || s.For <= 0 {
		return false, k.forget()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err = s.drop(id); err == nil {
		k.layer, err = s.Store.Park(ctx, id, volumes)
	}
	if err != nil {
		return false, fmt.Errorf("keep the layer of container %d: %w", id, errors.Join(err, k.forget()))
	}
	if s.parked == nil {
		s.parked = map[int]*parked{}
	}
	s.parked[id] = k
	if k.layer > s.Disk {
		return true, s.drop(id)
	}
	if k.disk() > s.Disk {
		err = k.forget()
	}
	return true, errors.Join(err, s.makeRoom())
}

// makeRoom deletes the oldest layers until the rest fits.
func (s *Shelf) makeRoom() (err error) {
	for {
		var total int64
		oldest := 0
		for id, k := range s.parked {
			total += k.disk()
			if oldest == 0 || k.since.Before(s.parked[oldest].since) {
				oldest = id
			}
		}
		if total <= s.Disk {
			return err
		}
		err = errors.Join(err, s.drop(oldest))
	}
}

func (s *Shelf) drop(id int) error {
	k := s.parked[id]
	if k == nil {
		return nil
	}
	delete(s.parked, id)
	return errors.Join(k.forget(), s.Store.DropParked(id))
}

// unpark makes the kept layer, if there is one, the container's layer again. It returns the kept memory, or nil.
func (s *Shelf) unpark(id int) (KeptMemory, error) {
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.parked[id]
	if k == nil {
		return nil, nil
	}
	if err := s.Store.Unpark(id); err != nil {
		s.Log.Warn("failed to reuse a kept layer; all of it is copied", "container", id, "error", err)
		return nil, s.drop(id)
	}
	delete(s.parked, id)
	return k.memory, nil
}

// Run deletes what was kept long enough, and what is of containers that are no more, until ctx ends.
func (s *Shelf) Run(ctx context.Context, exists func(container int) bool) {
	tick := time.NewTicker(min(max(s.For/20, time.Second), time.Minute))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			if err := s.prune(now, exists); err != nil {
				s.Log.Warn("a kept layer cannot be deleted", "error", err)
			}
		}
	}
}

func (s *Shelf) prune(now time.Time, exists func(container int) bool) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, k := range s.parked {
		if now.Sub(k.since) >= s.For || !exists(id) {
			err = errors.Join(err, s.drop(id))
		}
	}
	return err
}
