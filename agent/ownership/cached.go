package ownership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// cachedRecords is the directory below Store.Dir that holds CTID.json for each layer that a migration has left.
const cachedRecords = "cached"

func (s Store) cachedRecord(id int) string {
	return filepath.Join(s.Dir, cachedRecords, strconv.Itoa(id)+".json")
}

func (s Store) cachedImage(id int) string { return filepath.Join(s.Dir, runtime.StashedImage(id)) }

// Cached returns the CTIDs that have a cached layer, or only its record.
func (s Store) Cached() (ids []int, err error) {
	entries, err := readDir(filepath.Join(s.Dir, cachedRecords))
	for _, e := range entries {
		if id, err := strconv.Atoi(strings.TrimSuffix(e.Name(), ".json")); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, err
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

func (s Store) forgetCached(id int) error {
	if err := os.Remove(s.cachedRecord(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Cache keeps the record of a container's layer while stash turns the layer into a cached one.
func (g *Guard) Cache(id int, stash func() error) error {
	defer g.lock(id)()
	r, _, err := g.readContainer(id)
	if err == nil {
		err = g.replaceCached(r.Stamp)
	}
	if err == nil {
		err = makeDir(filepath.Dir(g.Store.cachedRecord(id)))
	}
	if err == nil {
		err = writeJSON(g.Store.cachedRecord(id), r)
	}
	if err != nil {
		return fmt.Errorf("failed to record the cached layer of container %d: %w", id, err)
	}
	return stash()
}

// replaceCached makes an orphan of a locked container's cached layer, unless the copy that replaces it covers it.
func (g *Guard) replaceCached(by cluster.Stamp) error {
	r := g.Store.readCached(by.Container)
	deleted := g.Cluster.State().Judge(g.Host, r.Stamp).Disposition == cluster.DeleteData
	if !exists(g.Store.cachedImage(by.Container)) || deleted || by.Covers(r.Stamp) {
		return nil
	}
	return g.orphanCached(r, "it has writes that a later copy lacks")
}

func (g *Guard) orphanCached(r cluster.OwnerRecord, why string) error {
	if err := g.OrphanImage(r, "a migration left it; "+why, g.Store.cachedImage(r.Container),
		runtime.LayerImage); err != nil {
		return err
	}
	return g.Store.forgetCached(r.Container)
}

// DisposeCached deletes a cached layer, makes it an orphan, or returns ErrAwaitsProof.
func (g *Guard) DisposeCached(ctx context.Context, id int) error {
	asked := g.Store.readCached(id)
	rulings, err := g.Rule(ctx, asked.Stamp)
	if err != nil {
		return err
	}
	defer g.lock(id)()
	switch ruling := rulings[0]; {
	case !exists(g.Store.cachedImage(id)):
	case g.Store.readCached(id).Stamp != asked.Stamp, ruling.Disposition == cluster.AwaitProof:
		return ErrAwaitsProof
	case ruling.Disposition != cluster.DeleteData:
		return g.orphanCached(asked, ruling.Reason)
	default:
		if err := g.Engine.DropStashed(id); err != nil {
			return err
		}
	}
	return g.Store.forgetCached(id)
}
