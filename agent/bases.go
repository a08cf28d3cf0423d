package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// bases are the snapshots that a container of this host has for one replica, or as one. They are known by when they were taken, in
// nanoseconds, and do not move with it.
type bases struct {
	e         Engine
	container int
	dir       string
}

func (m *member) basesOf(container, replica int) bases {
	return bases{m.deps.Engine, container, filepath.Join(m.allBases(container), strconv.Itoa(replica))}
}

func (m *member) allBases(container int) string {
	return filepath.Join(filepath.Dir(m.deps.Engine.Saved(container)), "replicas")
}

func (b bases) path(taken int64) string  { return filepath.Join(b.dir, strconv.FormatInt(taken, 10)) }
func (b bases) files(taken int64) string { return filepath.Join(b.path(taken), filesPart) }
func (b bases) has(taken int64) bool     { return slices.Contains(numbersIn(b.dir), taken) }

// newest is 0 if there is none.
func (b bases) newest() int64 { return slices.Max(append(numbersIn(b.dir), 0)) }

// take makes one of the layer. That is written out before: from then on a write to a mapped file changes its times.
func (b bases) take(taken int64) error {
	layer, err := b.e.Layer(b.container)
	if err == nil {
		err = errors.Join(syncTree(layer), os.MkdirAll(b.dir, 0o700))
	}
	if err != nil {
		return err
	}
	return b.e.SaveLayer(b.container, b.path(taken))
}

func (b bases) keepOnly(these ...int64) (err error) {
	for _, taken := range numbersIn(b.dir) {
		if !slices.Contains(these, taken) {
			err = errors.Join(err, b.e.DropSaved(b.path(taken)))
		}
	}
	return err
}

// numbersIn are the names in a folder, which may not exist.
func numbersIn(dir string) (all []int64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if n, err := strconv.ParseInt(e.Name(), 10, 64); err == nil {
			all = append(all, n)
		}
	}
	return all
}

// sweepBases deletes those of replicas that are none any more: they keep what was deleted since from becoming free.
func (m *member) sweepBases(ctx context.Context) error {
	tick := time.NewTicker(relistEvery)
	defer tick.Stop()
	for m.deps.Engine.Storage().Instant {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		for _, c := range m.store.State().On(m.name) {
			for _, id := range numbersIn(m.allBases(c.ID)) {
				s := m.store.State()
				if replica := s.Container(int(id)); replica != nil && s.Original(replica) != nil {
					continue
				}
				if err := m.deps.Engine.DropSaved(m.basesOf(c.ID, int(id)).dir); err != nil {
					m.log.Warn("what was kept for a replica cannot be deleted yet", "container", c.ID, "error", err)
				}
			}
		}
	}
	return nil
}
