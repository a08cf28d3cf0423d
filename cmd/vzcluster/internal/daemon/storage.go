package daemon

import (
	"log/slog"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/lvm"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
)

// openPools returns the storage pools of this host. The fault injector is nil outside tests.
func openPools(cfg config.Config, injector *fault.Injector) (*pool.Set, error) {
	kinds := map[string]pool.Kind{pool.KindDir: directory.New, pool.KindLVM: lvm.New}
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
	return storage.Images{Thin: cfg.Storage.Thin, Catalog: catalog, Log: log}
}
