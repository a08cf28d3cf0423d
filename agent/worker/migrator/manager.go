package migrator

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker/reconcile"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/migrate/estimate"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
)

// Engine lists the parts of the runtime that only migrations use.
type Engine struct {
	Containers migrate.Host
	Tmpfs      migrate.TmpfsHost
	Disks      migrate.DiskHost
	Facts      HostFacts
	Tracer     memory.Tracer // nil disables write tracking
}

// HostFacts describes this host and its containers for the preflight.
type HostFacts interface {
	// Facts returns the host's kernel and CPU features.
	Facts() (runtime.Facts, error)
	// FreeCapacity returns the host's free memory and disk space.
	FreeCapacity() (runtime.Capacity, error)
	// Requirements returns what a container and its volumes need on a target.
	Requirements(s runtime.Spec, volumes ...string) (runtime.Requirements, error)
	// CheckIdentity fails if this host cannot give a container's files their device and inode numbers.
	CheckIdentity(id int, want runtime.Identity, digest string) error
	// Ready returns why this host's network cannot take the interfaces, or "".
	Ready(ctx context.Context, nics []runtime.NIC) (string, error)
}

// manager implements Runner and Preflight with package migrate.
type manager struct {
	host       *Host
	engine     Engine
	migrations *migrate.Manager
	progress   *migrate.ProgressTracker
	limiter    *rateLimiter
}

// New returns the Runner and the Preflight of a host. Tests fail steps with hook, which may be nil.
func New(h *Host, engine Engine, hook migrate.Hook) (Runner, Preflight) {
	cfg := h.Config
	if !cfg.TrackWrites {
		engine.Tracer = nil
	}
	engine.Containers.Clones = h.Clones
	dir := journalDir(cfg)
	disk := hook.Disk(migrate.LocalDisk{})
	coordinator := &migrate.ClusterCoordinator{Host: cfg.Name, Cluster: h.Store}
	mv := &manager{
		host: h, engine: engine, progress: &migrate.ProgressTracker{},
		limiter: newRateLimiter(h.rateLimit),
	}
	source := &migrate.Source{
		Host: h.withScripts(engine.Containers), Coordinator: metered{coordinator, h},
		Copy: migrate.BlockCopier{Host: engine.Disks},
		Disk: disk, Dir: dir, Hook: hook, Log: h.Log, Tmpfs: engine.Tmpfs,
		MemoryDir: filepath.Join(cfg.RunDir, "migrations"), IsFull: func() bool { return isFull(cfg.DataDir) },
		Dial: mv.dial, Spec: h.Spec, Before: h.beforeMigration, KeepsIdentity: h.keepsIdentity, Describe: mv.SourceInfo,
		Progress: mv.progress, Cache: h.Guard, EndSessions: h.Suspender.EndSessions, Mismatch: h.recordMismatch,
		Memory: func() migrate.Memory { return memory.NewReader(engine.Tracer) },
		NewPageSource: func(send *memory.Sender, pids []int) (migrate.PageSource, error) {
			return memory.NewPageSource(send, pids)
		},
		LastMigration: func(container int) *cluster.MoveResult { return h.Store.State().LastMove(container) },
		Measure:       estimate.Measure,
		FreeInodes:    func() { h.Guard.Store.Reserve().FreeInodes() },
		Checked:       func(container int) migrate.Check { return h.recent.take(container, time.Now()) },
	}
	target := &migrate.Target{
		Host: h.withScripts(engine.Containers), Coordinator: coordinator, Copy: migrate.BlockCopier{Host: engine.Disks},
		Disk: disk, Dir: dir, Hook: hook, Log: h.Log, Tmpfs: engine.Tmpfs,
		Name: cfg.Name, Memory: openPages, MemoryComplete: memory.Complete, Spec: mv.spec, Record: h.receive,
		Borrow: h.Keeper.Lend, NewPageFetcher: mv.newPageFetcher, Cache: h.Guard, Check: mv.admit,
		ResendSnapshots: h.Config.Storage.CompareCopies,
		FetchSize:       func(c *cluster.Container) int64 { return h.Templates.FetchSize(c.Digest) },
	}
	mv.migrations = migrate.NewManager(h, source, target)
	mv.migrations.Cluster = h.Store
	return mv, mv
}

// isFull reports whether a directory lacks the space or the inodes for the checkpoint of an outgoing migration.
func isFull(dir string) bool {
	const needed = 32 << 20
	const neededInodes = 10_000 // each process and each thread has files of its own
	var st syscall.Statfs_t
	lacksSpace := syscall.Statfs(dir, &st) == nil && st.Blocks > 0 && int64(st.Bavail)*st.Bsize < needed
	return lacksSpace || reserve.HasFewerInodes(dir, neededInodes)
}

// openPages opens the page store of a container in its images directory.
func openPages(images string, charge func(bytes int64) error) (migrate.PageStore, error) {
	return memory.Open(images, charge)
}

// pageTimeout is how long a post-copy target waits for the source to send any page.
const pageTimeout = 20 * time.Second

type pageFetcher struct{ *memory.GuardProcess }

// scripted wraps the engine so that action scripts also run when a migration stops or boots a container, and so that
// no copy continues without its lease.
type scripted struct {
	migrate.Host
	host *Host
}

// withScripts replaces the roles that scripted changes.
func (mh *Host) withScripts(roles migrate.Host) migrate.Host {
	s := scripted{roles, mh}
	roles.Lifecycle = s
	roles.Freezer = s
	roles.Restorer = s
	return roles
}

// Logs implements Runner.
func (mv *manager) Logs(operation string) (map[string][]byte, error) {
	return mv.migrations.Logs(operation)
}

// newPageFetcher starts the guard process of a post-copy restore. The guard kills the container if this agent dies.
func (mv *manager) newPageFetcher(container int) (migrate.PageFetcher, error) {
	guard, err := memory.StartGuard("/proc/self/exe", "memory-guard", mv.host.Config.Runtime.CgroupParent,
		strconv.Itoa(container))
	if err != nil {
		return nil, err
	}
	return pageFetcher{guard}, nil
}

// Begin implements migrate.PageFetcher.
func (b pageFetcher) Begin(
	images string, store migrate.PageStore, ask func([]byte), fail func(error),
) (migrate.LazyMemory, error) {
	s, ok := store.(*memory.Store)
	if !ok {
		return nil, errors.New("cannot start post-copy: the source sent no memory in advance")
	}
	l, err := memory.StartLazy(images,
		memory.LazyConfig{Store: s, Guard: b.GuardProcess, Request: ask, Fail: fail, Timeout: pageTimeout})
	if err != nil {
		return nil, errors.Join(err, b.Release())
	}
	return l, nil
}

func (mv *manager) dial(ctx context.Context, host string) (io.ReadWriteCloser, error) {
	conn, err := mv.host.Peers.Transfers.Dial(ctx, host, peer.ProtoMigrate)
	if err != nil {
		return nil, err
	}
	if err := peer.SetUserTimeout(conn); err != nil {
		conn.Close()
		return nil, err
	}
	return mv.limiter.wrap(peer.Bulk(conn)), nil
}

// spec waits until the reconciler is done with ct, fetches its template and returns its runtime spec. Data that the
// migration would overwrite becomes an orphan, unless it is an older copy.
func (mv *manager) spec(ctx context.Context, ct *cluster.Container) (runtime.Spec, error) {
	if err := mv.host.Quiesce(ctx, ct.ID); err != nil {
		return runtime.Spec{}, err
	}
	if ct.Host != mv.host.Config.Name {
		if err := mv.host.Guard.PrepareTarget(ctx, ct); err != nil {
			return runtime.Spec{}, err
		}
	}
	if err := mv.host.Templates.Ensure(ctx, ct.Digest); err != nil {
		return runtime.Spec{}, err
	}
	if ct.Host != mv.host.Config.Name {
		for _, digest := range ct.Digests() { // the snapshots must not depend on the source
			if err := mv.host.Templates.Ensure(ctx, digest); err != nil {
				mv.host.Log.Warn("failed to fetch the template of a snapshot", "container", ct.ID, "error", err)
			}
		}
	}
	return mv.host.Spec(ct)
}

// Run implements Runner.
func (mv *manager) Run(ctx context.Context) error { return mv.migrations.Run(ctx) }

// Handle implements Runner.
func (mv *manager) Handle(ctx context.Context, conn net.Conn, source string) {
	if err := peer.SetUserTimeout(conn); err != nil {
		mv.host.Log.Warn("failed to set TCP_USER_TIMEOUT on a migration connection", "error", err)
	}
	mv.migrations.Handle(ctx, peer.Bulk(conn), source)
}

// CachedLayers implements Runner.
func (mv *manager) CachedLayers() []api.CachedLayer { return mv.host.CachedLayers() }

// Probe implements Runner.
func (mv *manager) Probe(ctx context.Context, host string) (float64, error) {
	conn, err := mv.dial(ctx, host)
	if err != nil {
		return 0, err
	}
	return migrate.Probe(ctx, conn, host)
}

// Progress implements Runner.
func (mv *manager) Progress(operation string) cluster.Progress {
	return mv.progress.Progress(operation)
}

func (s scripted) Stop(ctx context.Context, id int, timeout time.Duration) error {
	if c := s.host.Store.State().Container(id); c != nil {
		return s.host.Scripted.Stop(ctx, c, timeout)
	}
	return s.Host.Stop(ctx, id, timeout)
}

// Start leaves the container stopped and returns nil if its script fails or its data is missing. Otherwise the
// migration would retry forever and keep the container locked against repairs. The reconciler then sees it stopped.
func (s scripted) Start(ctx context.Context, spec runtime.Spec) error {
	// The target learns of its commit from the leader. A report with the generation in its replica would be refused.
	catchUp, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	_ = s.host.Store.WaitFor(catchUp, func(now *state.State) bool {
		c := now.Container(spec.ID)
		return c == nil || c.Host == s.host.Config.Name
	})
	c := s.host.Store.State().Container(spec.ID)
	if err := s.host.admit(ctx, c); err != nil {
		return err
	}
	if c != nil {
		if err := s.host.Guard.Check(c, ownership.Everything); errors.As(err, new(*ownership.MissingError)) {
			s.host.Log.Error("failed to start a container at the end of a migration", "container", c.ID, "error", err)
			return nil
		}
	}
	if kept, err := s.host.Suspender.Suspension(spec.ID); c == nil || err != nil || kept != "" {
		return s.Host.Start(ctx, spec)
	}
	err := s.host.Scripted.Start(ctx, c, spec)
	if errors.As(err, new(reconcile.ScriptError)) && ctx.Err() == nil {
		s.host.Log.Error("failed to start a container at the end of a migration", "container", c.ID, "error", err)
		return nil
	}
	if err == nil {
		s.host.Scripts.Try(ctx, c, cluster.ScriptStart, "")
	}
	return err
}

func journalDir(cfg config.Config) string { return filepath.Join(cfg.DataDir, "migrations") }

// Unfinished returns the migrations that this host has begun to work on and not finished, according to its disk.
func Unfinished(cfg config.Config) ([]string, error) {
	return migrate.Unfinished(migrate.LocalDisk{}, journalDir(cfg))
}

// RemoveForgotten removes the files of the unfinished migrations that the cluster does not know, as after the loss of
// its log. They would keep every container of this host from starting without a leader. The replica must have replayed
// its log. A failure is only logged, and the next agent tries again.
func (mh *Host) RemoveForgotten(context.Context) error {
	begun, err := Unfinished(mh.Config)
	s := mh.Store.State() // after the list, so that it has a migration that has just begun
	for _, id := range begun {
		if id != "" && s.Operation(id) == nil {
			err = errors.Join(err, migrate.RemoveFiles(migrate.LocalDisk{}, journalDir(mh.Config), id))
		}
	}
	if err != nil {
		mh.Log.Warn("failed to remove the files of a migration that the cluster does not know", "error", err)
	}
	return nil
}

// metered reports the source's usage before it finishes a migration, because a plan may remove the host right after.
type metered struct {
	*migrate.ClusterCoordinator
	host *Host
}

// Finish implements migrate.Coordinator.
func (m metered) Finish(ctx context.Context, operation string, result cluster.MoveResult) error {
	_ = m.host.ReportUsage(ctx) // the meter tries again by itself
	return m.ClusterCoordinator.Finish(ctx, operation, result)
}
