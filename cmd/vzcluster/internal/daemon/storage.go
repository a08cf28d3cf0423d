package daemon

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime"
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

func poolTrials(cfg config.Config, pools *pool.Set) storage.Trials {
	return storage.Trials{Pools: pools, LocalDir: cfg.ContainersDir(), LockDir: cfg.RunDir, Thin: cfg.Storage.Thin}
}

// prove adds the result of a trial disk to what is known about a storage pool that is available.
func prove(trials storage.Trials, d pool.Definition, found *doctor.Pool) {
	ctx, cancel := context.WithTimeout(context.Background(), trialTimeout)
	defer cancel()
	if err := trials.Prove(ctx, d); runtime.IsDiskFull(err) {
		found.Warning = err.Error()
	} else if err != nil {
		found.Failure = err.Error()
	}
}

// trialTimeout bounds doctor's wait for one trial disk.
const trialTimeout = time.Minute

// poolTimeout bounds doctor's wait for the commands of one storage pool.
const poolTimeout = 10 * time.Second

// tryPools finds out what the data directory and the other storage pools can do.
func tryPools(cfg config.Config) (dataDir doctor.Pool, others []doctor.Pool) {
	dataDir = tryDirectory(storage.NearestExisting(cfg.ContainersDir()))
	prove(poolTrials(cfg, nil), pool.Definition{Name: runtime.LocalPool}, &dataDir)
	pools, err := openPools(cfg, nil)
	if err != nil {
		return dataDir, []doctor.Pool{{Name: "definitions", Source: cfg.DataDir, Error: err.Error()}}
	}
	for _, d := range pools.Definitions() {
		found := tryPool(poolTrials(cfg, pools), d)
		found.Name = d.Name
		found.Source = d.Source
		others = append(others, found)
	}
	return dataDir, others
}

func tryPool(trials storage.Trials, d pool.Definition) doctor.Pool {
	ctx, cancel := context.WithTimeout(context.Background(), poolTimeout)
	defer cancel()
	var listing pool.Listing
	p, err := trials.Pools.Get(d.Name)
	if err == nil {
		listing, err = p.List(ctx)
	}
	if err != nil {
		return doctor.Pool{Error: err.Error()}
	}
	found := doctor.Pool{Warning: listing.Warning, Unreserved: !listing.Reserves, Clones: listing.Clones}
	if d.Kind == pool.KindDir {
		found = tryDirectory(filepath.Dir(p.Path("any")))
	}
	prove(trials, d, &found)
	return found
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
