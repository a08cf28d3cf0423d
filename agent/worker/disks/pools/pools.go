// Package pools keeps a host's storage pools equal to its record in the replicated state. It measures them, reports
// their space and their faults, and sets them up and tears them down when the leader asks.
//
// The one rule for callers: only an administrator's request may set up a storage pool, because an empty mount point
// looks like any other directory.
package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Keeper manages the storage pools of one host. Its exported fields must be set, unless they may be nil.
type Keeper struct {
	Host    string
	DataDir string
	Thin    bool // the host reserves no space for images
	Store   *store.Store
	Pools   *pool.Set
	Trials  worker.PoolTrials // may be nil
	Timing  config.Timing
	Log     *slog.Logger
	// Reclaim gives up one cached copy that has a disk in a storage pool, and reports whether it could.
	Reclaim func(pool string) bool
	// ForgetRemoved is called before a storage pool is set up; see worker.Runtime. It may be nil.
	ForgetRemoved func(name string) error

	configuring sync.Mutex         // keeps an older state from overwriting a newer one
	probes      singleflight.Group // by ID, so that a disk that hangs blocks only one goroutine
}

func (k *Keeper) definition(s *state.State, p *cluster.StoragePool) pool.Definition {
	return pool.Definition{
		Name: p.Name, ID: p.ID, Kind: string(p.Kind), Source: p.Source, Cluster: s.Settings().ID, Host: k.Host,
		Shared: p.Shared,
	}
}

// Configure gives the host the storage pools of its record. It is cheap if they are unchanged. Until the replica has
// caught up, the host keeps those that the last agent has stored.
func (k *Keeper) Configure() {
	k.configuring.Lock()
	defer k.configuring.Unlock()
	if !k.Store.Replayed() {
		return
	}
	s := k.Store.State()
	h := s.Host(k.Host)
	if h == nil {
		return
	}
	var definitions []pool.Definition
	for _, own := range h.Storage {
		definitions = append(definitions, k.definition(s, s.StoragePool(own.Name)))
	}
	if err := k.Pools.Configure(definitions); err != nil {
		k.Log.Error("failed to configure the storage pools", "error", err)
	}
}

// Run configures, measures and reports the storage pools until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	var checks sync.WaitGroup
	defer checks.Wait()
	configured := wait.NewBell()
	checks.Go(func() { k.watch(ctx, configured) })
	checks.Go(func() { k.shortenChains(ctx) })
	for {
		changed := k.Store.Changed()
		k.Configure()
		configured.Ring()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// watch checks the storage pools periodically. Without any, it waits for the bell.
func (k *Keeper) watch(ctx context.Context, configured wait.Bell) {
	for ctx.Err() == nil {
		if len(k.check(ctx)) > 0 {
			_ = wait.Sleep(ctx, k.Timing.Measure/3)
			continue
		}
		select {
		case <-configured:
		case <-ctx.Done():
		}
	}
}

// shortenChains lets one storage pool after the other shorten its chains of clones, until ctx is done.
func (k *Keeper) shortenChains(ctx context.Context) {
	for wait.Sleep(ctx, wait.Aligned(4*k.Timing.Measure)) == nil {
		for _, d := range k.Pools.Definitions() {
			hosts := append(k.Store.State().RemovedHostsFor(d.Name, k.Host), k.Host)
			err := k.Pools.Shorten(ctx, d.Name, hosts)
			if err != nil && !errors.Is(err, pool.ErrUnavailable) && ctx.Err() == nil {
				k.Log.Warn("failed to shorten a chain of clones", "pool", d.Name, "error", err)
			}
		}
	}
}

// check measures all storage pools at once, and reports those that have changed.
func (k *Keeper) check(ctx context.Context) []cluster.HostStorage {
	definitions := k.Pools.Definitions()
	all := make([]cluster.HostStorage, len(definitions))
	var probes sync.WaitGroup
	for i, d := range definitions {
		probes.Go(func() {
			was := cluster.HostStorage{Name: d.Name}
			if h := k.Store.State().Host(k.Host); h != nil && h.StorageNamed(d.Name) != nil {
				was = *h.StorageNamed(d.Name)
			}
			listing, err := k.list(ctx, d)
			all[i] = describe(was, d.Shared, listing, err)
			if ctx.Err() == nil && worthReporting(was, all[i]) {
				k.report(ctx, state.ReportStorage{Host: k.Host, ID: d.ID, Storage: all[i]})
			}
		})
	}
	probes.Wait()
	return all
}

// list lists a storage pool, and gives up after a time even if a system call does not return.
func (k *Keeper) list(ctx context.Context, d pool.Definition) (pool.Listing, error) {
	limit := k.Timing.Fault
	answer := k.probes.DoChan(d.ID, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		listing, err := k.measure(ctx, d)
		if k.Thin && d.Kind == pool.KindDir {
			listing.Reserves = false
		}
		return listing, err
	})
	select {
	case a := <-answer:
		return a.Val.(pool.Listing), a.Err
	case <-time.After(limit):
		return pool.Listing{}, fmt.Errorf("%s has not answered for %s; check its disk", d.Source, limit)
	case <-ctx.Done():
		return pool.Listing{}, ctx.Err()
	}
}

// measure lists a storage pool, and fails unless it can be written. It deletes the disk of an interrupted trial.
func (k *Keeper) measure(ctx context.Context, d pool.Definition) (pool.Listing, error) {
	listing, err := k.Pools.List(ctx, d)
	if err != nil || k.Trials == nil {
		return listing, err
	}
	if listing.ReadOnly {
		return listing, unwritable(unix.EROFS)
	}
	if _, found := listing.Disks[d.TrialID()]; found {
		_ = k.Trials.Clean(ctx, d) // it fails while the trial runs
	}
	switch err := k.Trials.Probe(ctx, d); {
	case errors.Is(err, unix.ENOSPC): // it may lack inodes, or have a quota that statfs does not show
		listing.Available = 0
	case err != nil:
		return listing, unwritable(err)
	}
	return listing, nil
}

// report fails without a quorum. The next check tries again.
func (k *Keeper) report(ctx context.Context, c state.ReportStorage) {
	ctx, cancel := context.WithTimeout(ctx, k.Timing.Quorum)
	defer cancel()
	if _, err := k.Store.Commit(ctx, c); err != nil {
		k.Log.Debug("failed to report a storage pool", "pool", c.Storage.Name, "error", err)
	}
}

// Handlers returns the handlers that the leader calls.
func (k *Keeper) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerStorage:         rpc.JSON(func(r *http.Request) (any, error) { return k.check(r.Context()), nil }),
		api.RoutePeerStorageSetUp:    rpc.WithBody(k.setUp),
		api.RoutePeerStorageEmpty:    rpc.WithBody(k.empty),
		api.RoutePeerStorageTearDown: rpc.WithBody(k.tearDown),
	}
}

// setUp fails with api.CodeNotFound if the host does not have the directory or the volume group. With ?join=1, the host
// must find the mark that another one has given a shared storage pool.
func (k *Keeper) setUp(r *http.Request, p cluster.StoragePool) (any, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	d := k.definition(k.Store.State(), &p)
	if k.ForgetRemoved != nil {
		if err := k.ForgetRemoved(p.Name); err != nil {
			return nil, err
		}
	}
	var err error
	if r.URL.Query().Get("join") != "1" {
		err = k.Pools.SetUp(r.Context(), d)
	} else if _, unseen := k.list(r.Context(), d); unseen != nil {
		err = fmt.Errorf("%w: it does not see what the other hosts see: %s", pool.ErrAbsent,
			describe(cluster.HostStorage{Name: p.Name}, true, pool.Listing{}, unseen).Fault)
	}
	if errors.Is(err, pool.ErrAbsent) {
		return nil, api.Errorf(api.CodeNotFound, "", "%v", err)
	} else if err != nil {
		return nil, err
	}
	if k.Trials != nil {
		if err := k.Trials.Prove(r.Context(), d); err != nil {
			return nil, api.Errorf(api.CodeConflict, "", "%v", err)
		}
	}
	listing, err := k.list(r.Context(), d)
	return peer.StorageSetUp{
		Storage:    describe(cluster.HostStorage{Name: p.Name}, p.Shared, listing, nil),
		OnDataDisk: p.Kind == cluster.StorageDir && sameFileSystem(p.Source, k.DataDir),
		InMemory:   p.Kind == cluster.StorageDir && isTmpfs(p.Source),
	}, err
}

func isTmpfs(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && st.Type == unix.TMPFS_MAGIC
}

func sameFileSystem(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && x.Sys().(*syscall.Stat_t).Dev == y.Sys().(*syscall.Stat_t).Dev
}

// empty gives up the cached copies in a storage pool, and fails with api.CodeConflict if other disks remain. It waits
// a little, because the host deletes disks shortly after the state has dropped their owners.
func (k *Keeper) empty(r *http.Request, p cluster.StoragePool) (any, error) {
	d := k.definition(k.Store.State(), &p)
	for deadline := time.Now().Add(k.Timing.Quorum); ; {
		listing, err := k.list(r.Context(), d)
		if err != nil || len(listing.Disks) == 0 {
			return nil, err
		}
		if k.Reclaim(p.Name) {
			continue
		}
		if time.Now().After(deadline) || wait.Sleep(r.Context(), k.Timing.Retry) != nil {
			return nil, api.Errorf(api.CodeConflict, "delete its orphans first; see 'vzcluster orphan ls'",
				"storage pool %s still has %s in disks on %s", p.Name, cluster.Bytes(taken(listing)), k.Host)
		}
	}
}

func (k *Keeper) tearDown(r *http.Request, p cluster.StoragePool) (any, error) {
	return nil, k.Pools.TearDown(r.Context(), k.definition(k.Store.State(), &p))
}
