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

// LayerStore stores the layers of containers that are not on this host. runtime/engine implements it. A stashed layer
// is not a container: nothing starts or lists it.
type LayerStore interface {
	// Stash removes a container but keeps its layer. It returns the bytes that the layer and the named volumes use.
	Stash(ctx context.Context, id int, volumes []string) (int64, error)
	// Unstash makes the stashed layer the layer of a container that has none.
	Unstash(id int) error
	// DropStashed gives up the stashed layer. The store deletes it once a newer copy is proven to exist. It is
	// idempotent.
	DropStashed(id int) error
}

// LayerCache keeps the layer and memory of a container that has left this host or failed to arrive. A later migration
// to this host then sends only the differences. That migration compares checksums, so it does not trust the cache. An
// agent restart empties the cache.
type LayerCache struct {
	Store    LayerStore
	TTL      time.Duration // how long an entry is kept
	MaxBytes int64         // total size; the oldest entry is evicted first
	Log      *slog.Logger

	mu      sync.Mutex
	entries map[int]*cacheEntry // by container
}

// cacheEntry is the cached data of one container.
type cacheEntry struct {
	layer  int64        // bytes, volumes included
	memory CachedMemory // may be nil
	since  time.Time
}

// disk returns the bytes of the layer and the memory.
func (k *cacheEntry) disk() int64 {
	if k.memory == nil {
		return k.layer
	}
	return k.layer + k.memory.Bytes()
}

// dropMemory deletes the cached memory.
func (k *cacheEntry) dropMemory() error {
	if k.memory == nil {
		return nil
	}
	err := k.memory.Drop()
	k.memory = nil
	return err
}

// CachedLayer describes an entry of a LayerCache.
type CachedLayer struct {
	Container int
	Disk      int64 // bytes
	Memory    int64 // the part of Disk that is cached memory
	Since     time.Time
}

// List returns all entries.
func (s *LayerCache) List() (all []CachedLayer) {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, k := range s.entries {
		all = append(all, CachedLayer{id, k.disk(), k.disk() - k.layer, k.since})
	}
	return all
}

// EvictFor evicts other containers' entries, oldest first, until check finds no blockers for container id. It returns
// the remaining blockers, and evicts nothing if that cannot help.
//
// Check must measure the disk on every call, because an eviction frees an unknown amount. It must count the entries in
// free as free space. The container's own entry is always among them, because its migration uses or deletes it.
func (s *LayerCache) EvictFor(id int, check func(free []CachedLayer) []Blocker) []Blocker {
	for {
		kept := s.List()
		found := check(slices.DeleteFunc(slices.Clone(kept), func(k CachedLayer) bool { return k.Container != id }))
		others := slices.DeleteFunc(slices.Clone(kept), func(k CachedLayer) bool { return k.Container == id })
		if len(found) == 0 || len(others) == 0 {
			return found
		}
		if remaining := check(kept); len(remaining) > 0 {
			return remaining
		}
		oldest := slices.MinFunc(others, func(a, b CachedLayer) int { return a.Since.Compare(b.Since) })
		s.mu.Lock()
		err := s.drop(oldest.Container)
		s.mu.Unlock()
		if err != nil {
			s.Log.Warn("failed to delete a cached layer", "error", err)
		}
	}
}

// put removes a container from this host and caches its layer and memory as far as they fit. It takes ownership of
// memory, which may be nil. If removed is false, the container is still here.
func (s *LayerCache) put(ctx context.Context, id int, volumes []string, memory CachedMemory) (removed bool, err error) {
	k := &cacheEntry{memory: memory, since: time.Now()}
	if s == nil {
		return false, k.dropMemory()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err = s.drop(id); err == nil {
		k.layer, err = s.Store.Stash(ctx, id, volumes)
	}
	if err != nil {
		return false, fmt.Errorf("failed to cache the layer of container %d: %w", id, errors.Join(err, k.dropMemory()))
	}
	if s.entries == nil {
		s.entries = map[int]*cacheEntry{}
	}
	s.entries[id] = k
	if k.layer > s.MaxBytes || s.TTL <= 0 {
		return true, s.drop(id)
	}
	if k.disk() > s.MaxBytes {
		err = k.dropMemory()
	}
	return true, errors.Join(err, s.evict())
}

// evict deletes the oldest entries until the rest fits.
func (s *LayerCache) evict() (err error) {
	for {
		var total int64
		oldest := 0
		for id, k := range s.entries {
			total += k.disk()
			if oldest == 0 || k.since.Before(s.entries[oldest].since) {
				oldest = id
			}
		}
		if total <= s.MaxBytes {
			return err
		}
		err = errors.Join(err, s.drop(oldest))
	}
}

func (s *LayerCache) drop(id int) error {
	k := s.entries[id]
	if k == nil {
		return nil
	}
	delete(s.entries, id)
	return errors.Join(k.dropMemory(), s.Store.DropStashed(id))
}

// take makes the cached layer, if there is one, the container's layer again. It returns the cached memory, or nil.
func (s *LayerCache) take(id int) (CachedMemory, error) {
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.entries[id]
	if k == nil {
		return nil, nil
	}
	if err := s.Store.Unstash(id); err != nil {
		s.Log.Warn("failed to reuse a cached layer, copying it in full", "container", id, "error", err)
		return nil, s.drop(id)
	}
	delete(s.entries, id)
	return k.memory, nil
}

// Run deletes expired entries and those of deleted containers, until ctx is done.
func (s *LayerCache) Run(ctx context.Context, exists func(container int) bool) {
	tick := time.NewTicker(min(max(s.TTL/20, time.Second), time.Minute))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			if err := s.prune(now, exists); err != nil {
				s.Log.Warn("failed to delete a cached layer", "error", err)
			}
		}
	}
}

func (s *LayerCache) prune(now time.Time, exists func(container int) bool) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, k := range s.entries {
		if now.Sub(k.since) >= s.TTL || !exists(id) {
			err = errors.Join(err, s.drop(id))
		}
	}
	return err
}
