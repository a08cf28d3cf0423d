package ownership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// cachedRecords is the directory below Store.Dir that holds CTID.json for each layer that a migration has left.
const cachedRecords = "cached"

func (s Store) cachedRecord(id int) string {
	return filepath.Join(s.Dir, cachedRecords, strconv.Itoa(id)+".json")
}

func (s Store) cachedImage(id int) string { return entry.CachedLayer(s.Dir, id) }

func (s Store) cachedSaved(id int) string { return entry.CachedSaved(s.Dir, id) }

// hasCachedData reports whether a layer is cached, or only the snapshots because a standby has taken the layer.
func (s Store) hasCachedData(id int) bool {
	return exists(s.cachedImage(id)) || exists(s.cachedSaved(id))
}

// CachedCopy describes the data that a migration has left on this host.
type CachedCopy struct {
	cluster.Stamp          // of the layer
	Volumes       []string // the sources of the volumes that are kept with it
	HasLayer      bool     // otherwise a standby has taken the disks, and only the snapshots are left
	Since         time.Time
}

// Cached lists the cached copies. It skips what it cannot read, and removes records whose data is gone.
func (g *Guard) Cached() (all []CachedCopy) {
	entries, _ := readDir(filepath.Join(g.Store.Dir, cachedRecords))
	for _, e := range entries {
		id, notRecord := strconv.Atoi(strings.TrimSuffix(e.Name(), ".json"))
		info, err := e.Info()
		if notRecord != nil || err != nil || !g.hasCached(id) {
			continue
		}
		r := g.Store.readCached(id)
		k := CachedCopy{Stamp: r.Stamp, Since: info.ModTime(), HasLayer: exists(g.Store.cachedImage(id))}
		if r.Settings != nil {
			k.Volumes = g.Cluster.State().StrayVolumes(g.Host, r.Settings.ReplicatedVolumes())
		}
		all = append(all, k)
	}
	return all
}

// hasCached reports whether a container has a cached copy. If not, it removes its record.
func (g *Guard) hasCached(id int) bool {
	if g.Store.hasCachedData(id) {
		return true
	}
	defer g.containers.Lock(id)() // the layer may be on its way
	if g.Store.hasCachedData(id) {
		return true
	}
	_ = g.dropCached(id) // the next call tries again
	return false
}

// readCached returns the record of a cached layer. One that cannot be read has no cluster.
func (s Store) readCached(id int) (r cluster.OwnerRecord) {
	raw, err := os.ReadFile(s.cachedRecord(id))
	if err != nil || json.Unmarshal(raw, &r) != nil {
		r = cluster.OwnerRecord{Stamp: cluster.Stamp{Container: id}}
	}
	r.Role = cluster.CachedCopy
	return r
}

// dropCached deletes the cached layer of a locked container, its snapshots and its record.
func (g *Guard) dropCached(id int) error {
	if err := g.Engine.DropStashed(id); err != nil {
		return err
	}
	if err := os.Remove(g.Store.cachedRecord(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Cache removes a container from this host, and keeps its layer, volumes and snapshots as a cached copy. It reports
// false if the container is still here, because it has no layer or after an error.
func (g *Guard) Cache(ctx context.Context, id int) (removed bool, err error) {
	defer g.containers.Lock(id)()
	return g.cache(ctx, id)
}

func (g *Guard) cache(ctx context.Context, id int) (removed bool, err error) {
	r, _, err := g.readContainer(id)
	hasLayer := r.Settings != nil && exists(g.Store.imagePath(r.Stamp))
	if err != nil || !hasLayer {
		return false, err
	}
	if g.Cluster.State().IsShared(r.Settings.Storage) { // a return takes a new clone
		return false, nil
	}
	// After a failover on shared storage, no version could prove that the owner's disk is newer than this one.
	if s := g.Cluster.State(); s.Container(id) != nil && s.IsShared(s.Container(id).Storage) {
		return false, nil
	}
	err = g.replaceCached(r.Stamp)
	if err == nil {
		err = g.dropCached(id)
	}
	if err == nil {
		err = makeDir(filepath.Dir(g.Store.cachedRecord(id)))
	}
	if err == nil {
		err = writeJSON(g.Store.cachedRecord(id), r)
	}
	if err == nil {
		err = g.Engine.Stash(ctx, id, r.Settings.ReplicatedVolumes())
	}
	if err != nil {
		return false, fmt.Errorf("failed to cache the disks of container %d: %w", id, err)
	}
	return true, nil
}

// Uncache gives the cached layer and snapshots, if there are any, to a container that migrates to this host. Call
// Receive first.
func (g *Guard) Uncache(id int) error {
	defer g.containers.Lock(id)()
	if !g.Store.hasCachedData(id) {
		return nil
	}
	if err := g.Engine.Unstash(id); err != nil {
		return err
	}
	return g.dropCached(id)
}

// TakeCached renames the cached layer and volumes of a container to the paths of a standby copy that are free. It takes
// only the disks that the owner's, which have the offered stamps, cover. Call SetAside first.
func (g *Guard) TakeCached(id int, offered []cluster.Stamp, path func(volume string) string) error {
	defer g.containers.Lock(id)()
	g.volumes.Lock()
	defer g.volumes.Unlock()
	for _, disk := range offered {
		old := g.Store.readCached(id)
		from := g.Store.cachedImage(id)
		if disk.Volume != "" {
			s := g.Cluster.State()
			unused := s.VolumeBySource(disk.Volume) != nil && len(s.StrayVolumes(g.Host, []string{disk.Volume})) > 0
			if !unused {
				continue
			}
			old, _ = g.Store.read(disk) // an unreadable record is not covered
			from = g.Store.imagePath(disk)
		}
		if !exists(from) || exists(path(disk.Volume)) || !replaces(disk, old.Stamp) {
			continue
		}
		if err := g.moveImage(from, path(disk.Volume)); err != nil {
			return err
		}
	}
	return nil
}

// ReplaceImage renames an image over another one, which an incoming migration or a standby may overwrite. It returns
// fs.ErrNotExist if there is no image to rename.
func (g *Guard) ReplaceImage(from, to string) error {
	if !exists(from) {
		return fmt.Errorf("%s: %w", from, fs.ErrNotExist)
	}
	return g.moveImage(from, to)
}

// replaceCached makes an orphan of a locked container's cached layer, unless the copy that replaces it covers it.
func (g *Guard) replaceCached(by cluster.Stamp) error {
	r := g.Store.readCached(by.Container)
	deleted := g.Cluster.State().Judge(g.Host, r.Stamp).Disposition == cluster.DeleteData
	if !exists(g.Store.cachedImage(by.Container)) || deleted || by.Covers(r.Stamp) {
		return nil
	}
	return g.orphanCached(r, "it may have writes that a later copy lacks")
}

func (g *Guard) orphanCached(r cluster.OwnerRecord, why string) error {
	if err := g.OrphanImage(r, "a migration left it; "+why, g.Store.cachedImage(r.Container),
		entry.Layer("")); err != nil {
		return err
	}
	return g.dropCached(r.Container)
}

// DisposeCached deletes a cached copy, makes orphans of it, or returns ErrAwaitsProof.
func (g *Guard) DisposeCached(ctx context.Context, k CachedCopy) error {
	if err := g.disposeCachedLayer(ctx, k.Stamp); err != nil || len(k.Volumes) == 0 {
		return err
	}
	// A migration records a volume only when the replica shows the operation, and not while do runs.
	return g.DisposeVolumes(ctx, k.Volumes, func(do func()) bool {
		unused := slices.Equal(g.Cluster.State().StrayVolumes(g.Host, k.Volumes), k.Volumes)
		if unused {
			do()
		}
		return unused
	})
}

// IsLast reports whether DisposeCached would keep a disk of a cached copy as an orphan, because its owner lacks it.
func (g *Guard) IsLast(ctx context.Context, k CachedCopy) bool {
	stamps := []cluster.Stamp{k.Stamp}
	for _, source := range k.Volumes {
		if r, err := g.Store.read(cluster.Stamp{Volume: source}); err == nil {
			stamps = append(stamps, r.Stamp)
		}
	}
	rulings, _ := g.Rule(ctx, stamps...) // without an answer, the copy stays as it is
	return slices.ContainsFunc(rulings, func(r cluster.Ruling) bool { return r.Disposition == cluster.OrphanData })
}

func (g *Guard) disposeCachedLayer(ctx context.Context, asked cluster.Stamp) error {
	rulings, err := g.Rule(ctx, asked)
	if err != nil {
		return err
	}
	id := asked.Container
	defer g.containers.Lock(id)()
	r := g.Store.readCached(id)
	switch ruling := rulings[0]; {
	case r.Stamp != asked, ruling.Disposition == cluster.AwaitProof:
		return ErrAwaitsProof
	case ruling.Disposition != cluster.DeleteData && exists(g.Store.cachedImage(id)):
		return g.orphanCached(r, ruling.Reason)
	}
	return g.dropCached(id)
}

// cacheLeftover caches the disks that an interrupted migration has left of a locked container, if that still exists. It
// reports whether it has.
func (g *Guard) cacheLeftover(ctx context.Context, st cluster.Stamp) bool {
	s := g.Cluster.State()
	c := s.Container(st.Container)
	if c == nil || c.Host == g.Host || !st.Same(s.ContainerStamp(c)) {
		return false
	}
	cached, err := g.cache(ctx, c.ID)
	if err != nil {
		g.Log.Warn("failed to cache the disks that a migration has left", "container", c.ID, "error", err)
	}
	return cached
}
