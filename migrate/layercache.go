package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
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

// LayerCache keeps the layer of a container that has left this host or failed to arrive. A later migration to this
// host then sends only the differences. That migration compares checksums, so it does not trust the cache. An agent
// restart empties the cache.
type LayerCache struct {
	Store    LayerStore
	TTL      time.Duration // how long an entry is kept
	MaxBytes int64         // total size; the oldest entry is evicted first
	Log      *slog.Logger

	mu      sync.Mutex
	entries map[int]CachedLayer // by container
}

// CachedLayer describes an entry of a LayerCache.
type CachedLayer struct {
	Container int
	Disk      int64 // bytes, volumes included
	Since     time.Time
}

// List returns all entries.
func (s *LayerCache) List() []CachedLayer {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.entries))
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

// put removes a container from this host and caches its layer if it fits. If removed is false, the container is still
// here.
func (s *LayerCache) put(ctx context.Context, id int, volumes []string) (removed bool, err error) {
	if s == nil {
		return false, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	k := CachedLayer{Container: id, Since: time.Now()}
	if err = s.drop(id); err == nil {
		k.Disk, err = s.Store.Stash(ctx, id, volumes)
	}
	if err != nil {
		return false, fmt.Errorf("failed to cache the layer of container %d: %w", id, err)
	}

	if s.entries == nil {
		s.entries = map[int]CachedLayer{}
	}
	s.entries[id] = k
	if k.Disk > s.MaxBytes || s.TTL <= 0 {
		return true, s.drop(id)
	}
	return true, s.evict()
}

// evict deletes the oldest entries until the rest fits.
func (s *LayerCache) evict() (err error) {
	for {
		var total int64
		oldest := 0
		for id, k := range s.entries {
			total += k.Disk
			if oldest == 0 || k.Since.Before(s.entries[oldest].Since) {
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
	if _, cached := s.entries[id]; !cached {
		return nil
	}
	delete(s.entries, id)
	return s.Store.DropStashed(id)
}

// take makes the cached layer, if there is one, the container's layer again.
func (s *LayerCache) take(id int) error {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, cached := s.entries[id]; !cached {
		return nil
	}
	if err := s.Store.Unstash(id); err != nil {
		s.Log.Warn("failed to reuse a cached layer, copying it in full", "container", id, "error", err)
		return s.drop(id)
	}
	delete(s.entries, id)
	return nil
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
		if now.Sub(k.Since) >= s.TTL || !exists(id) {
			err = errors.Join(err, s.drop(id))
		}
	}
	return err
}
