package daemon

import (
	"context"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine"
)

// This file is temporary. It joins the engine's roles until the agent takes them separately.

type diskStats interface {
	DiskUsage(id int) (runtime.DiskUsage, error)
	DiskFull(id int) error
	Blame(id int, err error) error
}

type volumeStats interface {
	Volumes() ([]string, error)
	VolumeSize(name string) (int64, error)
}

type hostRoutes interface {
	Flushed(ctx context.Context) (bool, error)
	Reach(r runtime.Reach) error
}

type agentEngine struct {
	*engine.Host
	*engine.Lifecycle
	*engine.Inspector
	*engine.Updater
	*engine.Execer
	*engine.Stats
	*engine.RootFS
	*engine.Directories
	*engine.Snapshots
	*engine.Checkpointer
	*engine.Suspender
	runtime.Layers
	diskStats
	volumeStats
	hostRoutes
}

func (e agentEngine) MemoryDir(id int) string { return e.Checkpointer.MemoryDir(id) }

func composeEngine(h *hostRuntime) agent.Engine {
	r := h.Roles
	return agentEngine{
		r.Host, r.Lifecycle, r.Inspector, r.Updater, r.Execer, r.Stats, r.RootFS, r.Directories, r.Snapshots,
		r.Checkpointer, r.Suspender, h.Layers, h.DiskStats, h.Volumes, h.Network,
	}
}

func composeMigrationEngine(h *hostRuntime) agent.MigrationEngine {
	return struct {
		*engine.Migration
		*engine.Preflight
		*engine.Suspender
		migrate.LayerStore
		migrate.DiskHost
	}{h.Roles.Migration, h.Roles.Preflight, h.Roles.Suspender, h.Roles.Directories, h.Layers}
}
