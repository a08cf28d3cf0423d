package agent

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/certs"
	"github.com/vzcluster/vzcluster/agent/hooks"
	"github.com/vzcluster/vzcluster/agent/leader"
	"github.com/vzcluster/vzcluster/agent/leader/backup"
	"github.com/vzcluster/vzcluster/agent/leader/clones"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/expiry"
	"github.com/vzcluster/vzcluster/agent/leader/failover"
	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	leaderops "github.com/vzcluster/vzcluster/agent/leader/operations"
	"github.com/vzcluster/vzcluster/agent/leader/overcommit"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/plans"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/leader/rescue"
	"github.com/vzcluster/vzcluster/agent/leader/snapshots"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/notify"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/timeline"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/disks/cache"
	"github.com/vzcluster/vzcluster/agent/worker/disks/filediff"
	"github.com/vzcluster/vzcluster/agent/worker/disks/origin"
	"github.com/vzcluster/vzcluster/agent/worker/disks/orphans"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pooledmemory"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pools"
	"github.com/vzcluster/vzcluster/agent/worker/disks/replica"
	"github.com/vzcluster/vzcluster/agent/worker/disks/shareddisks"
	"github.com/vzcluster/vzcluster/agent/worker/disks/survey"
	"github.com/vzcluster/vzcluster/agent/worker/local"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/agent/worker/network/capture"
	"github.com/vzcluster/vzcluster/agent/worker/network/dhcp"
	"github.com/vzcluster/vzcluster/agent/worker/network/nat"
	"github.com/vzcluster/vzcluster/agent/worker/network/netfault"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	backupdata "github.com/vzcluster/vzcluster/agent/worker/operations/backup"
	"github.com/vzcluster/vzcluster/agent/worker/operations/clone"
	"github.com/vzcluster/vzcluster/agent/worker/operations/mounts"
	"github.com/vzcluster/vzcluster/agent/worker/operations/replace"
	"github.com/vzcluster/vzcluster/agent/worker/operations/snapshot"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/agent/worker/reconcile"
	"github.com/vzcluster/vzcluster/agent/worker/session"
	"github.com/vzcluster/vzcluster/agent/worker/sleep"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/agent/worker/usage/meter"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/agent/worker/usage/relief"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// wireLeader creates the components that decide while this host is the leader. Call it after wireWorker.
func (a *Agent) wireLeader(n *node) {
	host := a.cfg.Name
	st := n.store
	peers := n.peers
	timing := a.deps.Timing
	log := a.log
	placer := &placement.Service{Context: a.ctx, Store: st, Peers: peers, Log: log}
	assigner := &standbys.Assigner{
		Store: st, Peers: peers, Placement: placer, Log: log, Retention: a.failoverRetention(),
	}
	switcher := &power.Controller{
		Host: host, Store: st, Peers: peers, Hooks: a.hooks(), Log: log, Record: n.events.Record,
	}
	migrator := &migrations.Controller{Store: st, Peers: peers, Placement: placer}
	planner := &plans.Planner{Store: st, Peers: peers, Placement: placer, Power: switcher}
	runner := &leaderops.Runner{State: st.State, Log: log, Retry: 10 * timing.Retry}
	executor := &plans.Executor{
		Runner: runner,
		Host:   host, Store: st, Peers: peers, Timing: timing, Log: log,
		Planner: planner, Placement: placer, Power: switcher, Migrations: migrator, Standbys: assigner,
	}
	changer := &containers.Controller{
		Store: st, Peers: peers, Standbys: assigner, Log: log, Trash: a.cfg.Trash.Hours > 0,
		Reassign: migrator.Reassign,
	}
	var repositories backup.Repositories = backup.Remote{Store: st, Peers: peers}
	var observe func(*cluster.Container) (cluster.ContainerState, string)
	var fenced func(id int) bool
	if !n.witness {
		repositories = n.backups.Repositories
		observe = n.boot.Observe
		fenced = n.renewer.Fenced
	}
	n.services = server.Services{
		Host: host, Version: a.deps.Version, Store: st, Peers: peers, Timing: timing, Log: log,
		Placement: placer, Planner: planner, Power: switcher, Migrations: migrator, Standbys: assigner,
		Epoch: n.recovery.Disk.Epoch(), Problem: n.recovery.Problem, DashboardURL: a.cfg.DashboardURL,
		Containers: changer, Failovers: &failover.Controller{Store: st, Peers: peers, Containers: changer},
		Clones: &clones.Maker{Controller: changer, Placement: placer},
		Backups: &backup.Controller{
			Catalog:   &backup.Catalog{Host: host, Store: st, Peers: peers, Repositories: repositories},
			Placement: placer, ReadManifest: backupdata.ReadManifest,
		},
		Audit:   (&timeline.Auditor{Recorder: n.events, State: st.State, Forwarded: auth.Forwarded}).Observe,
		Observe: observe, Fenced: fenced,
	}
	n.loop = &leader.Loop{Store: st, Peers: peers, Timing: timing, Log: log, Duties: func() []leader.Duty {
		now := time.Now()
		voters := &leader.Voters{Host: host, Store: st, Peers: peers, Timing: timing, Started: now}
		rotation := &certs.Rotation{Store: st, Peers: peers, Timing: timing, Log: log, Started: now}
		trash := &leader.TrashCollector{
			Store: st, Log: log, Retention: time.Duration(a.cfg.Trash.Hours) * time.Hour, Ticked: now,
		}
		standby := &standbys.Duty{Assigner: assigner, Timing: timing}
		watcher := &failover.Watcher{
			Host: host, Store: st, Peers: peers, Power: switcher, Log: log, Duration: lease.Duration(timing.Lease),
		}
		automation := &plans.Automation{
			Store: st, Peers: peers, Placement: placer, Power: switcher, Standbys: assigner, Timing: timing,
		}
		backups := &backup.Duty{Controller: n.services.Backups, Runner: runner, Dead: voters.Dead}
		scheduled := &snapshots.Duty{
			Store: st, Log: log, Alive: peers.Alive, Dead: voters.Dead, Size: changer.SnapshotSize,
		}
		cloner := &clones.Duty{Maker: n.services.Clones, Runner: runner, Dead: voters.Dead}
		rescuer := &rescue.Duty{Controller: migrator, Timing: timing, Record: n.events.Record}
		relief := &overcommit.Relief{Controller: migrator, Power: switcher, Record: n.events.Record}
		demands := &overcommit.Demands{Store: st, Placement: placer, Interval: 2 * timing.Measure}
		notifications := notify.NewDuty(n.notifier.Service, placer.Usage.Shortages)
		return []leader.Duty{
			{Name: "begin failovers", Tick: watcher.Tick, Wait: watcher.Wait},
			{
				Name: "record hosts going down and up",
				Tick: (&timeline.HostWatcher{Store: st, Peers: peers, Grace: timing.DeadHost / 4}).Tick,
			},
			{
				Name: "act on expiries", Date: leader.TrustedDate,
				Tick: (&expiry.Duty{Store: st, Record: n.events.Record, Alive: peers.Alive}).Tick,
			},
			{Name: "choose voters", Tick: voters.Tick},
			{Name: "rotate the CA and the gossip key", Tick: rotation.Tick},
			{Name: "abort migrations of dead hosts", Tick: func(ctx context.Context, _ time.Time) error {
				return migrator.AbortOnDeadHosts(ctx, voters.Dead)
			}},
			{
				Name: "move containers that lack the memory to wake",
				Tick: (&migrations.WakeDuty{Controller: migrator, Record: n.events.Record}).Tick,
			},
			{Name: "move containers away from network faults", Tick: rescuer.Tick, Wait: rescuer.Wait},
			{Name: "relieve hosts that run short", Tick: relief.Tick, Wait: relief.Wait},
			{Name: "store the demands of containers", Tick: demands.Tick},
			{Name: "execute plans", Tick: executor.Tick, Wait: runner.Wait},
			{Name: "make clones", Tick: cloner.Tick, Wait: runner.Wait},
			{Name: "correct schedules", Tick: leader.RewindSchedules(st), Date: leader.TrustedDate},
			{Name: "run backups", Tick: backups.Tick, Wait: runner.Wait, Date: leader.BestDate},
			{Name: "take scheduled snapshots", Tick: scheduled.Tick, Wait: scheduled.Wait, Date: leader.BestDate},
			{Name: "send notifications", Tick: notifications.Tick, Wait: notifications.Wait},
			{Name: "empty the trash", Tick: trash.Tick, Date: leader.TrustedDate},
			{Name: "park and wake hosts", Tick: switcher.Tick, Wait: switcher.Wait},
			{Name: "plan automatically", Tick: automation.Tick},
			{Name: "assign standbys", Tick: standby.Tick, Wait: standby.Wait},
			{Name: "place waiting containers", Tick: placer.PlaceWaiting},
		}
	}}
}

// wireWorker creates the components that run this host's containers, and returns their handlers. Each component gets
// only those that were created before it.
func (a *Agent) wireWorker(n *node) (_ []rpc.Handlers, err error) {
	host := a.cfg.Name
	st := n.store
	peers := n.peers
	log := a.log
	rt := a.deps.Runtime
	if n.applied, err = applied.Open(a.recoveryPaths().Applied, log); err != nil {
		return nil, err
	}
	builder := spec.Builder{Config: a.cfg, Resolver: a.deps.Resolver != nil}
	sweep := wait.NewBell()
	n.pools = &pools.Keeper{
		Host: host, DataDir: a.cfg.DataDir, Store: st, Pools: rt.Pools, Timing: a.deps.Timing, Log: log,
		Thin: a.cfg.Storage.Thin, Reclaim: func(pool string) bool { return n.cache.Reclaim(pool) },
		Trials: rt.PoolTrials, ForgetRemoved: rt.ForgetRemovedPools,
	}
	n.spec = func(c *cluster.Container) (runtime.Spec, error) {
		n.pools.Configure() // c may be in a storage pool that has just been created
		return builder.Build(st.State(), c)
	}
	n.locks = &lock.Table{Host: host, State: st.State, Log: log}
	n.pacer = pace.New()
	n.shared = &shareddisks.Registrar{
		Host: host, Store: st, Disks: rt.Disks, Snapshots: rt.Snapshots, Shared: rt.Shared,
	}
	if rt.Shared != nil {
		rt.Shared.SetRelease(n.shared.Release)
	}
	n.pooled = &pooledmemory.Keeper{
		Checkpointer: rt.Checkpointer, Disks: rt.Disks, Images: rt.Images, Shared: rt.Shared, Sleeper: rt.Sleeper,
		Snapshots: rt.Snapshots, Suspender: rt.Suspender,
		Host: host, Store: st, Locks: n.locks, Log: log, Publish: n.shared.Publish,
		Retry: a.deps.Timing.Quorum, Record: n.events.Record,
	}
	n.guard = &ownership.Guard{
		Host: host, Store: ownership.Store{Dir: a.cfg.ContainersDir()}, Engine: rt.Data, Cluster: st, Log: log,
		Removed: n.applied.Remove, OrphansChanged: sweep.Ring, Publish: n.shared.Publish, Marks: rt.Disks,
		HasMemory: func(id int) bool {
			saved, _ := rt.Suspender.Suspension(id) // the resume reports memory that cannot be read
			return saved == runtime.Suspended
		},
	}
	n.cache = &cache.Cache{
		Host: host, Store: st, Guard: n.guard, Log: log, Disks: rt.Disks,
		Limits: cache.Limits{Age: time.Duration(a.cfg.Keep.Minutes) * time.Minute, Bytes: int64(a.cfg.Keep.Disk)},
	}
	if rt.SetSpare != nil {
		n.cache.Images = rt.Images
		rt.SetSpare(n.cache)
	}
	n.templates = &templates.Cache{
		Host: host, Store: st, Peers: peers, Log: log, Local: a.deps.TemplateStore, Inspector: rt.Inspector,
		Owners: n.guard.Store, Turns: n.pacer.Transfers,
	}
	isolator := &reconcile.Isolator{Config: a.cfg, Store: st, Network: rt.Network}
	rt.Network.BeforeConnect(isolator.SeparateProjects) // the adapter is older than the host's membership
	if err := a.wireLeases(n); err != nil {
		return nil, err
	}
	a.wireMonitor(n)
	a.wireReconciler(n)
	a.wireMigrator(n)
	a.wireSleep(n)
	a.wireRelief(n)
	n.routes = &reconcile.RouteSyncer{Isolator: isolator, Log: log}
	n.dhcp = &dhcp.LeaseManager{Host: host, Store: st, Client: rt.DHCP, Log: log, Date: st.Date}
	n.translator = &nat.Translator{
		Host: host, Store: st, Peers: peers, Flows: rt.Flows, Timing: a.deps.Timing, Log: log,
		Wait: time.Duration(a.cfg.Network.DrainSeconds) * time.Second,
	}
	n.anchors = &nat.Anchors{Host: host, Store: st, Peers: peers, Flows: rt.Flows, Timing: a.deps.Timing, Log: log}
	n.orphans = &orphans.Sweeper{
		Host: host, Store: st, Log: log, Guard: n.guard, Templates: n.templates, Volumes: rt.Volumes,
		Locks: n.locks, Wake: sweep,
		Expiry: &orphans.Expiry{
			Host: host, Store: st, Peers: peers, Log: log, Guard: n.guard, Retention: a.failoverRetention(),
		},
	}
	sessions := &session.Handler{
		Host: host, Store: st, Peers: peers, Log: log, Inspector: rt.Inspector, Execer: rt.Execer,
	}
	containerAPI := &local.ContainerAPI{
		Checkpointer: rt.Checkpointer, DiskStats: rt.DiskStats, Execer: rt.Execer, Images: rt.Images,
		Inspector: rt.Inspector, Layers: rt.Layers, RootFS: rt.RootFS, Snapshots: rt.Snapshots,
		Suspender: rt.Suspender, Updater: rt.Updater, Volumes: rt.Volumes,
		Host: host, Store: st, Log: log, Guard: n.guard, Spec: n.spec, Templates: n.templates,
		Locks: n.locks, DataDir: a.cfg.DataDir, CachedLayers: n.migrator.Runner.CachedLayers,
	}
	hostAPI := &local.HostAPI{
		Context: a.ctx, Host: host, Store: st, Hooks: a.hooks(), BootID: n.applied.BootID() + a.bootMark(),
	}
	surveyor := &survey.Service{
		Host: host, Store: st, Peers: peers, Disks: rt.Disks, SavedDir: rt.Snapshots.SavedDir,
		StandbyImages: n.keeper.Images, CachedLayers: n.migrator.Runner.CachedLayers, Probe: n.migrator.Runner.Probe,
		ReportMemory: func(ctx context.Context) {
			n.gauge.Refresh()
			n.usage.Report(ctx, time.Now())
		},
	}
	files := containerAPI.Handlers()
	for _, route := range []api.Route{api.RoutePeerFiles, api.RoutePeerFilesPut, api.RoutePeerCustomize} {
		files[route] = n.sleep.Waking("access to its files", files[route])
	}
	return paceTransfers(n.pacer.Transfers, []rpc.Handlers{
		n.templates.Handlers(), n.reconciler.Handlers(), n.orphans.Handlers(), n.migrator.Handlers(),
		n.backups.Handlers(), n.pools.Handlers(), surveyor.Handlers(), n.origin.Handlers(),
		(&filediff.Service{Origin: n.origin}).Handlers(), (&capture.Service{Store: st, Sniff: rt.Sniff}).Handlers(),
		replica.Handlers(n.syncer, n.keeper),
		n.renewer.Handlers(), n.standby.Handlers(), n.floating.Handlers(), n.translator.Handlers(),
		n.anchors.Handlers(),
		n.softLimits.Handlers(), n.usage.Handlers(), files, hostAPI.Handlers(), n.sleep.Handlers(),
		{api.RoutePeerExec: n.sleep.Waking("a session", sessions.ServeHTTP)},
	}), nil
}

// wireWitness is wireWorker for a host that runs no containers.
func (a *Agent) wireWitness(n *node) ([]rpc.Handlers, error) {
	hostAPI := &local.HostAPI{
		Context: a.ctx, Host: a.cfg.Name, Store: n.store, Hooks: a.hooks(), BootID: kernel.BootID() + a.bootMark(),
	}
	return []rpc.Handlers{
		(&witnessAPI{Host: a.cfg.Name, Store: n.store, Peers: n.peers}).Handlers(), hostAPI.Handlers(),
	}, nil
}

func (a *Agent) wireReconciler(n *node) {
	rt := a.deps.Runtime
	n.backups = &backupdata.Service{
		Store: n.store, Guard: n.guard, Templates: n.templates, Spec: n.spec, Log: a.log,
		Go: func(f func(context.Context) error) { a.spawn("backup", f) }, Turns: n.pacer.Copies,
		Repositories: &backupdata.Repositories{
			Host: a.cfg.Name, Dir: a.cfg.BackupsDir(), Restic: a.cfg.Runtime.Restic,
			Runtime: rt, Templates: a.deps.TemplateStore,
		},
	}
	n.origin = &origin.Service{
		Checkpointer: rt.Checkpointer, Disks: rt.Disks, Images: rt.Images, Layers: rt.Layers, Shared: rt.Shared,
		Snapshots: rt.Snapshots, TemplateRoot: rt.TemplateRoot,
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Guard: n.guard, Locks: n.locks,
		Templates: n.templates, Spec: n.spec, WorkDir: n.backups.Repositories.WorkDir,
	}
	scripts := &hooks.Scripts{Hooks: a.hooks(), Exec: rt.Execer.Exec, Log: a.log}
	n.reconciler = &reconcile.Reconciler{
		Checkpointer: rt.Checkpointer, Inspector: rt.Inspector, Lifecycle: rt.Lifecycle, RootFS: rt.RootFS,
		PoolTrials: rt.PoolTrials,
		Sleeper:    rt.Sleeper, Suspender: rt.Suspender, Updater: rt.Updater,
		Host: a.cfg.Name, Store: n.store, Timing: a.deps.Timing, Log: a.log,
		Locks: n.locks, Applied: n.applied, Guard: n.guard, Spec: n.spec, Templates: n.templates, Scripts: scripts,
		Leases: n.renewer, Limits: n.limits, Turns: n.pacer.Starts, Record: n.events.Record,
		Withdraw:   n.pooled.Withdraw,
		Migrations: func() ([]string, error) { return migrator.Unfinished(a.cfg) },
		Go:         func(f func(context.Context) error) { a.spawn("reconciler", f) },
		Takeover: reconcile.Takeover{
			Inspector: rt.Inspector, Lifecycle: rt.Lifecycle, Promote: n.keeper.Promote, Unsynced: n.syncer.Unsynced,
			Suspender: rt.Suspender,
		},
		Stalls: &reconcile.StallWatcher{
			Host: a.cfg.Name, Store: n.store, Disks: rt.Disks, Stalls: rt.DiskStalls, Log: a.log,
			Interval: a.deps.Timing.DeadHost / 5,
		},
		Scripted: &reconcile.ScriptedLifecycle{
			Lifecycle: rt.Lifecycle, Scripts: scripts, Guard: n.guard, Spec: n.spec, Log: a.log,
		},
	}
	a.wireTasks(n)
	n.reconciler.Open()
	n.boot = n.reconciler.LeaderlessBoot()
}

func (a *Agent) wireTasks(n *node) {
	rt := a.deps.Runtime
	rc := n.reconciler
	n.mover = &replace.Mover{Sleeper: rt.Sleeper, Locks: n.locks, Scripted: rc.Scripted, Admit: n.renewer.Admit}
	admit := func(c *cluster.Container) (func(), error) { return rc.Admit(c) } // wireSleep sets that later
	rc.Tasks = &operations.Runner{
		Kinds: map[cluster.OperationKind]operations.Func{
			cluster.OpSnapshot:     snapshot.Create,
			cluster.OpDropSnapshot: snapshot.Delete,
			cluster.OpSwitch:       replace.Switch,
			cluster.OpReinstall:    replace.Reinstall,
			cluster.OpMoveStorage:  n.mover.Move,
			cluster.OpClone:        clone.Maker{Origin: n.origin, Cloner: rt.Cloner, Admit: admit}.Run,
			cluster.OpMount:        mounts.Changer{Mounter: rt.Mounter}.Mount,
			cluster.OpUnmount:      mounts.Changer{Mounter: rt.Mounter}.Unmount,
			cluster.OpBackup:       n.backups.BackUp,
			cluster.OpRestore:      n.backups.Restore,
		},
		Applied:    n.applied,
		Interrupts: &operations.Interrupter{Guests: rt.Guests, Lifecycle: rt.Lifecycle, Locks: n.locks},
		Host: &operations.Host{
			Name: a.cfg.Name, Store: n.store, Guard: n.guard, Templates: n.templates, SpecOf: n.spec, Log: a.log,
			Lifecycle: rt.Lifecycle, Inspector: rt.Inspector, Suspender: rt.Suspender, Checkpointer: rt.Checkpointer,
			RootFS: rt.RootFS, Snapshots: rt.Snapshots, Disks: rt.Disks, DiskStats: rt.DiskStats, Layers: rt.Layers,
			Images: rt.Images,
		},
	}
}

func (a *Agent) wireMigrator(n *node) {
	rt := a.deps.Runtime
	rc := n.reconciler
	host := &migrator.Host{
		Config: a.cfg, Store: n.store, Peers: n.peers, Log: a.log, Templates: n.templates, Reconciler: rc,
		Locks: n.locks, Leases: n.renewer, Keeper: n.keeper, Guard: n.guard, Scripts: rc.Scripts, Scripted: rc.Scripted,
		Spec: n.spec, RootFS: rt.RootFS, Suspender: rt.Suspender, Recheck: make(chan int, 64),
		Snapshots: rt.Snapshots, Disks: rt.Disks, Pools: rt.Pools,
		ReportUsage: n.meter.Flush, Cache: n.cache, Clones: n.shared, Record: n.events.Record,
	}
	runner, preflight := a.deps.Migrator(host)
	n.checker = &migrator.PreflightChecker{
		Host: host, Store: n.store, Timing: a.deps.Timing, Log: a.log, Preflight: preflight,
		Execer: rt.Execer, Stats: rt.Stats,
		Kernel: &migrator.KernelReporter{
			Host: a.cfg.Name, Lacks: a.deps.KernelLacks, Store: n.store, Peers: n.peers, Checkpointer: rt.Checkpointer,
		},
	}
	n.migrator = &migrator.Service{
		Host: host, Store: n.store, Log: a.log, Runner: runner, Preflight: preflight, Stats: rt.Stats,
		Inspector: rt.Inspector, MoveProgress: n.mover.Progress,
	}
}

func (a *Agent) wireSleep(n *node) {
	rt := a.deps.Runtime
	n.sleep = &sleep.Manager{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Log: a.log, Applied: n.applied, Spec: n.spec,
		Sleeper: rt.Sleeper, MemoryDir: rt.Checkpointer.MemoryDir,
		Steps:  n.reconciler.SleepSteps(),
		Record: n.events.Record, Go: func(f func(context.Context) error) { a.spawn("sleep", f) },
		Blocker: func(ctx context.Context, id int) (string, error) {
			found, err := n.migrator.Preflight.Check(ctx, id, a.cfg.Name)
			if err != nil || len(found.Blockers) == 0 {
				return "", err
			}
			return found.Blockers[0].String(), nil
		},
	}
	n.sleep.Open()
	// A neighbour's checkpoint must not end with the start that has asked for it, so it gets the agent's context.
	n.reconciler.Admit = func(c *cluster.Container) (func(), error) { return n.sleep.AdmitStart(a.ctx, c) }
}

func (a *Agent) wireRelief(n *node) {
	rt := a.deps.Runtime
	killer := &relief.Killer{
		Host: a.cfg.Name, Store: n.store, Gauge: n.gauge, Victim: rt.Updater.Victim, NoteKill: n.limits.NoteKill,
		Kernel: rt.Pressure, Log: a.log, Demand: n.usage.Demand,
	}
	n.relief = &relief.Reliever{
		Host: a.cfg.Name, State: n.store.State, Reading: n.gauge.Reading, Measured: wait.NewBell(), Log: a.log,
		Kernel: rt.Pressure, Killer: killer, SleepEarly: n.sleep.SleepEarly,
		Record: n.events.Record, NoteThrottle: n.limits.NoteThrottle,
	}
	n.gauge.Bells = append(n.gauge.Bells, n.relief.Measured)
}

func (a *Agent) wireMonitor(n *node) {
	host := a.cfg.Name
	timing := a.deps.Timing
	rt := a.deps.Runtime
	measured := wait.NewBell()
	reader := &monitor.Reader{Stats: rt.Stats, Memory: rt.Memory}
	n.gauge = &monitor.Gauge{Host: host, Store: n.store, Reader: reader, Bells: []wait.Bell{measured}}
	n.space = &monitor.SpaceGauge{
		Host: host, Store: n.store, Disks: rt.DiskStats, SavedDir: rt.Snapshots.SavedDir, Bell: measured,
	}
	n.limits = &monitor.LimitWatcher{
		DiskStats: rt.DiskStats, Execer: rt.Execer, Memory: rt.Memory, Stats: rt.Stats, Updater: rt.Updater,
		Host: host, Store: n.store, Timing: timing, Applied: n.applied, Record: n.events.Record,
	}
	n.limits.Open()
	n.softLimits = &monitor.SoftLimitWatcher{
		Host: host, Store: n.store, Timing: timing, Limits: n.limits, Stats: rt.Stats, DiskStats: rt.DiskStats,
	}
	n.networks = &monitor.NetworkWatcher{
		Host: host, Store: n.store, Timing: timing, Log: a.log, Inspector: rt.Inspector, Stats: rt.Stats,
	}
	n.repairs = &netfault.Reporter{
		Host: host, Store: n.store, Timing: timing, Log: a.log, Reconciler: a.deps.NetworkReconciler,
		Record: n.events.Record,
	}
	n.meter = &meter.Meter{
		Host: host, Store: n.store, Counters: rt.Stats, Log: a.log,
		File: filepath.Join(a.cfg.DataDir, "meter.json"), Dir: a.cfg.ContainersDir(),
	}
	n.meter.Open()
	rt.Stats.AroundReset(n.meter.Measure)
	n.usage = &monitor.UsageTracker{
		Host: host, Store: n.store, Peers: n.peers, Timing: timing, Log: a.log, Reader: reader,
		File: filepath.Join(a.cfg.DataDir, "usage"), Traffic: n.meter.Traffic,
		Gauge: n.gauge, Space: n.space, Measured: measured,
	}
	n.usage.Open()
	n.sampler = monitor.NewSampler(func() []*cluster.Container { return n.store.State().On(host) }, reader,
		rt.DiskStats)
}

// bootMark returns a value that changes whenever run_dir is emptied. It tells the boots of a host apart that shares its
// kernel, as in the lab. The only voter would otherwise run its maintenance hook again after each reboot.
func (a *Agent) bootMark() string {
	path := filepath.Join(a.cfg.RunDir, "boot-mark")
	_ = os.Symlink(rand.Text(), path) // it exists unless this is the first agent of the boot
	mark, _ := os.Readlink(path)
	return mark
}

func (a *Agent) eventSpoolPath() string { return filepath.Join(a.cfg.DataDir, "events.json") }

func (a *Agent) hooks() hooks.Dir { return hooks.Dir{Path: a.cfg.HooksDir, Host: a.cfg.Name} }
