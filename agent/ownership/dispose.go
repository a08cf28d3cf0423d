package ownership

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Unclaimed reports whether a CTID has a directory that this host does not need, according to a state.
func (g *Guard) Unclaimed(s *state.State, id int) (bool, error) {
	defer g.containers.Lock(id)()
	r, present, err := g.readContainer(id)
	return present && s.Judge(g.Host, r.Stamp).Disposition != cluster.KeepData, err
}

// Dispose asks the leader about the data that this host has under a CTID, and keeps it, deletes it or makes it an
// orphan. In the last two cases it kills the container's processes, because their addresses may now belong to another
// container. It returns ErrAwaitsProof, and leaves the processes to the caller, while the data cannot be judged.
func (g *Guard) Dispose(ctx context.Context, id int) error {
	defer g.containers.Lock(id)()
	return g.dispose(ctx, id)
}

func (g *Guard) dispose(ctx context.Context, id int) error {
	r, present, err := g.readContainer(id)
	if err != nil {
		return err
	}
	if _, abandoned := g.Cluster.State().Abandoned(g.Host, r.Stamp); abandoned {
		return g.setAside(ctx, id, nil)
	}
	rulings, err := g.Rule(ctx, r.Stamp)
	if err != nil {
		return err
	}
	switch ruling := rulings[0]; {
	case ruling.Disposition == cluster.KeepData:
		return nil
	case ruling.Disposition == cluster.AwaitProof:
		return ErrAwaitsProof
	case present && ruling.Disposition != cluster.DeleteData:
		return g.orphanContainer(ctx, r, ruling)
	case present:
		if g.cacheLeftover(ctx, r.Stamp) {
			return g.Removed(id)
		}
		g.Log.Info("deleting the copy of a container", "container", id, "reason", ruling.Reason)
	}
	if err := g.Engine.Destroy(ctx, id); err != nil {
		return err
	}
	return g.Removed(id)
}

func (g *Guard) orphanContainer(ctx context.Context, r cluster.OwnerRecord, why cluster.Ruling) error {
	o := cluster.Orphan{
		Record: r, Reason: why.Reason, FailedOver: why.FailedOver, Suspended: exists(g.Engine.MemoryDir(r.Container)),
	}
	id, err := g.Store.addOrphan(o, func(to string) error { return g.Engine.MoveOut(ctx, r.Container, to) })
	if err != nil {
		return err
	}
	g.Log.Warn("kept the data of a container as an orphan", "container", r.Container, "orphan", id, "reason",
		why.Reason)
	g.OrphansChanged()
	return g.Removed(r.Container)
}

// DisposeVolumes asks the leader about volumes that this host seems not to need, and keeps each one, deletes it or
// makes it an orphan. ifIdle calls its argument only if no migration has used a volume here in the meantime, and
// reports whether it did. The error wraps ErrAwaitsProof if a volume cannot be judged yet.
func (g *Guard) DisposeVolumes(ctx context.Context, sources []string, ifIdle func(do func()) bool) error {
	records := make([]cluster.OwnerRecord, len(sources))
	stamps := make([]cluster.Stamp, len(sources))
	for i, source := range sources {
		var err error
		if records[i], err = g.Store.read(cluster.Stamp{Volume: source}); err != nil {
			return err
		}
		stamps[i] = records[i].Stamp
	}
	rulings, err := g.Rule(ctx, stamps...)
	if err != nil {
		return err
	}
	for i, r := range records {
		if !rulings[i].FailedOver.IsZero() && g.mountedByOldCopy(r.Volume) {
			continue // Dispose takes it along, after the processes have stopped writing to it
		}
		var failed error
		rest := func() error { return nil }
		g.volumes.Lock()
		idle := ifIdle(func() { failed = g.disposeVolume(r, rulings[i], &rest) })
		g.volumes.Unlock()
		err = errors.Join(err, failed, rest())
		if !idle {
			break
		}
	}
	return err
}

// disposeVolume applies a ruling. It sets rest to the slow part of a deletion.
func (g *Guard) disposeVolume(r cluster.OwnerRecord, ruling cluster.Ruling, rest *func() error) error {
	now, err := g.Store.read(r.Stamp)
	if err != nil {
		return err
	}
	unchanged := now.Same(r.Stamp) && now.Generation == r.Generation && now.Version == r.Version
	if !unchanged || !exists(g.Store.volumeDir(r.Volume)) {
		return nil // an adoption or a takeover replaced it after the leader was asked
	}
	switch ruling.Disposition {
	case cluster.KeepData:
		return nil
	case cluster.AwaitProof:
		return ErrAwaitsProof
	case cluster.DeleteData:
		g.Log.Info("deleting the data of a volume", "volume", r.Volume, "reason", ruling.Reason)
		remove, err := g.Engine.DropVolume(r.Volume)
		if err != nil {
			return err
		}
		*rest = remove
		return g.removeVolumeRecord(r)
	}
	return g.orphanVolume(r, ruling)
}

func (g *Guard) orphanVolume(r cluster.OwnerRecord, why cluster.Ruling) error {
	o := cluster.Orphan{Record: r, Reason: why.Reason, FailedOver: why.FailedOver}
	id, err := g.Store.addOrphan(o, func(to string) error { return g.Engine.MoveVolumeOut(r.Volume, to) })
	if err != nil {
		return err
	}
	g.Log.Warn("kept the data of a volume as an orphan", "volume", r.Volume, "orphan", id, "reason", why.Reason)
	g.OrphansChanged()
	return g.removeVolumeRecord(r)
}

func (g *Guard) removeVolumeRecord(r cluster.OwnerRecord) error {
	if err := os.Remove(g.Store.recordPath(r.Stamp)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// FinishAdoptions moves the data of the orphans that a state shows as adopted to their containers and volumes. The
// state is the only journal of an adoption, so this also completes one that a crash interrupted.
func (g *Guard) FinishAdoptions(ctx context.Context, s *state.State) error {
	ids, err := g.Store.OrphanIDs()
	if len(ids) == 0 {
		return err
	}
	for _, v := range s.Volumes() {
		err = errors.Join(err, g.finishVolumeAdoption(s, v))
	}
	for _, c := range s.On(g.Host) {
		if !slices.Contains(ids, c.AdoptedFrom) {
			continue
		}
		failure := g.Prepare(ctx, c, Directory)
		if failure == nil && g.Publish != nil {
			failure = g.Publish(ctx, c)
		}
		err = errors.Join(err, failure)
	}
	return err
}

// finishAdoption completes the adoption of a locked container and its volumes. It leaves the container's data where it
// is while the CTID's directory is occupied.
func (g *Guard) finishAdoption(s *state.State, c *cluster.Container) error {
	for _, v := range volumesOf(s, c) {
		if err := g.finishVolumeAdoption(s, v); err != nil {
			return err
		}
	}
	if c.AdoptedFrom == "" || !exists(g.Store.OrphanDir(c.AdoptedFrom)) {
		return nil
	}
	if present, err := g.Store.hasContainer(c.ID); err != nil || present {
		return err
	}
	to := g.Store.containerDir(c.ID)
	err := writeJSON(filepath.Join(g.Store.OrphanDir(c.AdoptedFrom), recordFile), s.ContainerRecord(c))
	if err == nil && c.State == cluster.Stopped { // the user chose to discard the suspended memory, if there is any
		memory := strings.TrimPrefix(g.Engine.MemoryDir(c.ID), to)
		err = os.RemoveAll(filepath.Join(g.Store.OrphanDir(c.AdoptedFrom), memory))
	}
	if err == nil {
		err = os.RemoveAll(to) // at most an unfinished record
	}
	if err != nil {
		return fmt.Errorf("failed to adopt orphan %s: %w", c.AdoptedFrom, err)
	}
	return g.moveIn(c.AdoptedFrom, to)
}

func (g *Guard) finishVolumeAdoption(s *state.State, v *cluster.Volume) error {
	if v.AdoptedFrom == "" || v.Host != g.Host {
		return nil
	}
	g.volumes.Lock()
	defer g.volumes.Unlock()
	if !exists(g.Store.OrphanDir(v.AdoptedFrom)) {
		return nil
	}
	to := g.Store.volumeDir(v.Source)
	record := s.VolumeRecord(v)
	old, err := g.Store.read(record.Stamp)
	if err == nil && exists(to) {
		err = g.orphanVolume(old, cluster.Ruling{Reason: "another copy of the volume was adopted"})
	}
	if err == nil {
		err = makeDir(filepath.Dir(to))
	}
	if err == nil {
		err = g.Store.Write(record)
	}
	if err != nil {
		return fmt.Errorf("failed to adopt orphan %s: %w", v.AdoptedFrom, err)
	}
	return g.moveIn(v.AdoptedFrom, to)
}

func (g *Guard) moveIn(orphan, to string) error {
	defer g.OrphansChanged()
	err := os.Rename(g.Store.OrphanDir(orphan), to)
	if err == nil {
		err = atomicfile.Sync(filepath.Dir(to))
	}
	if err != nil {
		return fmt.Errorf("failed to adopt orphan %s: %w", orphan, err)
	}
	g.Log.Info("adopted an orphan", "orphan", orphan, "directory", to)
	return g.Store.removeDescription(orphan)
}

// RemoveOrphan deletes an orphan. It returns cluster.ErrNotFound if there is none with that ID. The caller makes sure
// that it has not been adopted.
func (g *Guard) RemoveOrphan(id string) error {
	ids, err := g.Store.OrphanIDs()
	if err != nil {
		return err
	}
	if !slices.Contains(ids, id) {
		return cluster.Refuse(cluster.ErrNotFound, "host %s has no orphan %q", g.Host, id)
	}
	defer g.OrphansChanged()
	// Rename first, so that a partly deleted orphan is never listed or adopted.
	if err := os.Rename(g.Store.OrphanDir(id), g.Store.orphanPath(id, orphanRemoved)); err != nil {
		return fmt.Errorf("failed to delete orphan %s: %w", id, err)
	}
	g.Log.Info("deleting an orphan", "orphan", id)
	return g.finishRemoval(id)
}

// FinishRemovals completes the deletions of orphans that a crash interrupted.
func (g *Guard) FinishRemovals() error {
	entries, err := readDir(filepath.Join(g.Store.Dir, orphansDir))
	for _, e := range entries {
		if exists(g.Store.orphanPath(e.Name(), orphanRemoved)) {
			err = errors.Join(err, g.finishRemoval(e.Name()))
		}
	}
	return err
}

func (g *Guard) finishRemoval(id string) error {
	if err := g.Engine.RemoveImages(g.Store.orphanPath(id, orphanRemoved)); err != nil {
		return fmt.Errorf("failed to delete orphan %s: %w", id, err)
	}
	return g.Store.removeDescription(id)
}
