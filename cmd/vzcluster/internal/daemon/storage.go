package daemon

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/disk/changes"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/ceph"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/lvm"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/host/doctor"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
)

// openPools returns the storage pools of this host. The fault injector is nil outside tests.
func openPools(cfg config.Config, injector *fault.Injector) (*pool.Set, error) {
	kinds := map[string]pool.Kind{pool.KindDir: directory.New, pool.KindLVM: lvm.New, pool.KindCeph: ceph.New}
	if injector != nil {
		for name, kind := range kinds {
			kinds[name] = pool.WithFailpoints(kind, injector.At)
		}
	}
	return pool.OpenSet(cfg.DataDir, kinds)
}

// openImages returns the disk images of this host. Nothing may use them yet.
func openImages(cfg config.Config, pools *pool.Set, log *slog.Logger) storage.Images {
	catalog := storage.OpenCatalog(pools, log, cfg.ContainersDir(), filepath.Join(cfg.BackupsDir(), "work"))
	return storage.Images{Thin: cfg.Storage.Thin, Catalog: catalog, Spare: &storage.Spare{}, Log: log}
}

// poolTimeout bounds doctor's wait for the commands of one storage pool.
const poolTimeout = 10 * time.Second

// tryPools finds out what the data directory and the other storage pools can do.
func tryPools(cfg config.Config) (dataDir doctor.Pool, others []doctor.Pool) {
	dataDir = tryDirectory(storage.NearestExisting(cfg.ContainersDir()))
	pools, err := openPools(cfg, nil)
	if err != nil {
		return dataDir, []doctor.Pool{{Name: "definitions", Source: cfg.DataDir, Error: err.Error()}}
	}
	for _, d := range pools.Definitions() {
		found := tryPool(pools, d)
		found.Name = d.Name
		found.Source = d.Source
		others = append(others, found)
	}
	return dataDir, others
}

func tryPool(pools *pool.Set, d pool.Definition) doctor.Pool {
	ctx, cancel := context.WithTimeout(context.Background(), poolTimeout)
	defer cancel()
	var listing pool.Listing
	p, err := pools.Get(d.Name)
	if err == nil {
		listing, err = p.List(ctx)
	}
	switch {
	case err != nil:
		return doctor.Pool{Error: err.Error()}
	case d.Kind == pool.KindDir:
		return tryDirectory(filepath.Dir(p.Path("any")))
	}
	return doctor.Pool{Warning: listing.Warning, Unreserved: !listing.Reserves, Clones: listing.Clones}
}

func tryDirectory(dir string) doctor.Pool {
	can, err := directory.Try(dir)
	if err != nil {
		return doctor.Pool{Error: err.Error()}
	}
	return doctor.Pool{
		Unreserved: !can.Reserves, Clones: can.Clones, NoHoles: !can.Holes, NoDirectIO: !can.DirectIO,
		Risk: directory.NFSRisk(dir),
	}
}

// openChangeMaps returns the change maps of this host's disks, or nil if it has no disks.
func openChangeMaps(cfg config.Config, log *slog.Logger) *changes.Store {
	maps := &changes.Store{Dir: filepath.Join(cfg.DataDir, "changes"), Pins: pinDir(cfg), Log: log}
	maps.SealsOnly = cfg.Storage.CompareCopies
	if agent.IsWitness(cfg) {
		return nil
	}
	if err := maps.Sweep(cfg.ContainersDir()); err != nil {
		log.Warn("failed to delete the change maps of deleted disks", "error", err)
	}
	go maps.Prepare()
	return maps
}
