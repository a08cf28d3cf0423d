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
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/failover"
	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/plans"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/timeline"
	"github.com/vzcluster/vzcluster/agent/worker"
	backupdata "github.com/vzcluster/vzcluster/agent/worker/backup"
	"github.com/vzcluster/vzcluster/agent/worker/local"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/agent/worker/monitor"
	"github.com/vzcluster/vzcluster/agent/worker/nat"
	"github.com/vzcluster/vzcluster/agent/worker/orphans"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/agent/worker/reconcile"
	"github.com/vzcluster/vzcluster/agent/worker/replica"
	"github.com/vzcluster/vzcluster/agent/worker/session"
	"github.com/vzcluster/vzcluster/agent/worker/tasks"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/wait"
)

// wireLeader creates the components that decide while this host is the leader.
func (a *Agent) wireLeader(n *node) {
	host, st, peers, timing, log := a.cfg.Name, n.store, n.peers, a.deps.Timing, a.log
	placer := &placement.Service{Context: a.ctx, Store: st, Peers: peers, Log: log}
	assigner := &standbys.Assigner{Store: st, Peers: peers, Placement: placer, Log: log, Retention: a.failoverRetention()}
	switcher := &power.Controller{Host: host, Store: st, Peers: peers, Hooks: a.hooks(), Log: log}
	migrator := &migrations.Controller{Store: st, Peers: peers, Placement: placer}
	planner := &plans.Planner{Store: st, Peers: peers, Placement: placer, Power: switcher}
	executor := &plans.Executor{
		Host: host, Store: st, Peers: peers, Timing: timing, Log: log,
		Planner: planner, Placement: placer, Power: switcher, Migrations: migrator, Standbys: assigner,
	}
	n.services = server.Services{
		Host: host, Version: a.deps.Version, Store: st, Peers: peers, Timing: timing, Log: log,
		Placement: placer, Planner: planner, Power: switcher, Migrations: migrator, Standbys: assigner,
		Epoch: n.recovery.Disk.Epoch(), Problem: n.recovery.Problem, DashboardURL: a.cfg.DashboardURL,
		Containers: &containers.Controller{Store: st, Peers: peers, Standbys: assigner, Log: log, Trash: a.cfg.Trash.Hours > 0},
	}
	n.services.Audit = (&timeline.Auditor{Recorder: n.events, State: st.State, Forwarded: auth.Forwarded}).Observe
	n.services.Failovers = &failover.Controller{Store: st, Peers: peers, Containers: n.services.Containers}
	n.services.Backups = a.wireBackups(n, placer)
	n.loop = &leader.Loop{Store: st, Peers: peers, Timing: timing, Log: log, Duties: func() []leader.Duty {
		now := time.Now()
		voters := &leader.Voters{Host: host, Store: st, Peers: peers, Timing: timing, Started: now}
		rotation := &certs.Rotation{Store: st, Peers: peers, Timing: timing, Log: log, Started: now}
		trash := &leader.TrashCollector{Store: st, Log: log, Retention: time.Duration(a.cfg.Trash.Hours) * time.Hour, Ticked: now}
		standby := &standbys.Duty{Assigner: assigner, Timing: timing}
		watcher := &failover.Watcher{Host: host, Store: st, Peers: peers, Power: switcher, Log: log, Duration: lease.Duration(timing.Lease)}
		automation := &plans.Automation{Store: st, Peers: peers, Placement: placer, Power: switcher, Standbys: assigner, Timing: timing}
		backups := &backup.Duty{Controller: n.services.Backups, Log: log, Dead: voters.Dead}
		return []leader.Duty{
			{Name: "begin failovers", Tick: watcher.Tick, Wait: watcher.Wait},
			{Name: "record hosts going down and up", Tick: (&timeline.HostWatcher{Store: st, Peers: peers, Grace: timing.DeadHost / 4}).Tick},
			{Name: "choose voters", Tick: voters.Tick},
			{Name: "rotate the CA and the gossip key", Tick: rotation.Tick},
			{Name: "abort migrations of dead hosts", Tick: func(ctx context.Context, _ time.Time) error {
				return migrator.AbortOnDeadHosts(ctx, voters.Dead)
			}},
			{Name: "execute plans", Tick: executor.Tick, Wait: executor.Wait},
			{Name: "run backups", Tick: backups.Tick, Wait: backups.Wait},
			{Name: "empty the trash", Tick: trash.Tick},
			{Name: "park and wake hosts", Tick: switcher.Tick, Wait: switcher.Wait},
			{Name: "plan automatically", Tick: automation.Tick},
			{Name: "assign standbys", Tick: standby.Tick, Wait: standby.Wait},
			{Name: "place waiting containers", Tick: placer.PlaceWaiting},
		}
	}}
}

// wireBackups creates the leader's side of backups. Except on a witness, it shares the repositories with the worker's.
func (a *Agent) wireBackups(n *node, placer *placement.Service) *backup.Controller {
	catalog := &backup.Catalog{Host: a.cfg.Name, Store: n.store, Peers: n.peers, Repositories: backup.Remote{Store: n.store, Peers: n.peers}}
	if !n.witness {
		n.repositories = &backupdata.Repositories{
			Host: a.cfg.Name, Dir: filepath.Join(a.cfg.DataDir, "backups"), Restic: a.cfg.Runtime.Restic, Runtime: a.deps.Runtime, Templates: a.deps.Images,
		}
		catalog.Repositories = n.repositories
	}
	return &backup.Controller{Catalog: catalog, Placement: placer, ReadManifest: backupdata.ReadManifest}
}

// wireWorker creates the components that run this host's containers, and returns their handlers.
func (a *Agent) wireWorker(n *node) ([]rpc.Handlers, error) {
	host, st, peers, log, rt := a.cfg.Name, n.store, n.peers, a.log, a.deps.Runtime
	builder := spec.Builder{Config: a.cfg, Resolver: a.deps.Resolver != nil}
	specOf := func(c *cluster.Container) (runtime.Spec, error) { return builder.Build(st.State(), c) }
	guard := &ownership.Guard{Host: host, Store: ownership.Store{Dir: a.cfg.ContainersDir()}, Engine: rt.Data, Cluster: st, Log: log}
	n.pacer = pace.New()
	n.templates = &templates.Cache{
		Host: host, Store: st, Peers: peers, Log: log, Images: a.deps.Images, Inspector: rt.Inspector, Owners: guard.Store,
		Turns: n.pacer.Transfers,
	}
	n.backups = &backupdata.Service{
		Repositories: n.repositories, Store: st, Guard: guard, Templates: n.templates, Spec: specOf, Log: log,
		Go: func(f func(context.Context) error) { a.spawn("backup", f) }, Turns: n.pacer.Copies,
	}
	n.reconciler = a.newReconciler(n, guard, specOf)
	if err := n.reconciler.Open(); err != nil {
		return nil, err
	}
	n.boot = reconcile.NewLeaderlessBoot(n.reconciler, func() ([]string, error) { return migrator.Unfinished(a.cfg) })
	n.services.Observe = n.boot.Observe
	n.routes = &reconcile.RouteSyncer{Config: a.cfg, Store: st, Log: log, Network: rt.Network, Reconciler: n.reconciler}
	rt.Network.BeforeConnect(n.routes.SeparateProjects)
	n.translator = &nat.Translator{
		Host: host, Store: st, Peers: peers, Flows: rt.Flows, Timing: a.deps.Timing, Log: log,
		Wait: time.Duration(a.cfg.Network.DrainSeconds) * time.Second,
	}
	n.anchors = &nat.Anchors{Host: host, Store: st, Peers: peers, Flows: rt.Flows, Timing: a.deps.Timing, Log: log}
	a.wireMigrator(n)
	a.wireMonitor(n)
	a.wireReplication(n)
	if err := a.wireLeases(n); err != nil {
		return nil, err
	}
	n.orphans = &orphans.Sweeper{
		Host: host, Store: st, Log: log, Guard: guard, Templates: n.templates, Volumes: rt.Volumes,
		Migrations: n.migrator.Runner, Wake: wait.NewBell(),
		Expiry: &orphans.Expiry{
			Host: host, Store: st, Peers: peers, Log: log, Guard: guard, Retention: a.failoverRetention(),
		},
	}
	guard.Removed, guard.OrphansChanged = n.reconciler.Remove, n.orphans.Notify
	n.reconciler.Migrating, n.reconciler.KilledByOOM = n.migrator.Runner.Busy, n.limits.KilledByOOM

	sessions := &session.Handler{Host: host, Store: st, Peers: peers, Log: log, Inspector: rt.Inspector, Execer: rt.Execer}
	containerAPI := &local.ContainerAPI{
		Host: host, Store: st, Log: log, Guard: guard, Spec: specOf, Templates: n.templates, Reconciler: n.reconciler,
		Inspector: rt.Inspector, Updater: rt.Updater, Suspender: rt.Suspender, Checkpointer: rt.Checkpointer, RootFS: rt.RootFS,
		Execer: rt.Execer, Snapshots: rt.Snapshots, Volumes: rt.Volumes, DiskStats: rt.DiskStats, Layers: rt.Layers, DataDir: a.cfg.DataDir,
	}
	hostAPI := &local.HostAPI{Context: a.ctx, Host: host, Store: st, Hooks: a.hooks(), BootID: n.reconciler.BootID() + a.bootMark()}
	return paceTransfers(n.pacer.Transfers, []rpc.Handlers{
		n.templates.Handlers(), n.reconciler.Handlers(), n.orphans.Handlers(), n.migrator.Handlers(), n.backups.Handlers(),
		replica.Handlers(n.syncer, n.keeper),
		n.renewer.Handlers(), n.standby.Handlers(), n.floating.Handlers(), n.translator.Handlers(), n.anchors.Handlers(),
		n.softLimits.Handlers(), n.usage.Handlers(), containerAPI.Handlers(), hostAPI.Handlers(),
		{api.RoutePeerExec: sessions.ServeHTTP},
	}), nil
}

// wireWitness is wireWorker for a host that runs no containers.
func (a *Agent) wireWitness(n *node) ([]rpc.Handlers, error) {
	hostAPI := &local.HostAPI{Context: a.ctx, Host: a.cfg.Name, Store: n.store, Hooks: a.hooks(), BootID: runtime.KernelID() + a.bootMark()}
	return []rpc.Handlers{(&witnessAPI{Host: a.cfg.Name, Store: n.store, Peers: n.peers}).Handlers(), hostAPI.Handlers()}, nil
}

func (a *Agent) newReconciler(n *node, guard *ownership.Guard, specOf worker.SpecFunc) *reconcile.Reconciler {
	rt := a.deps.Runtime
	scripts := &hooks.Scripts{Hooks: a.hooks(), Exec: rt.Execer.Exec, Log: a.log}
	return &reconcile.Reconciler{
		Host: a.cfg.Name, Store: n.store, Timing: a.deps.Timing, Log: a.log, Dir: filepath.Join(a.cfg.RunDir, "containers"),
		Guard: guard, Spec: specOf, Templates: n.templates, Scripts: scripts, Turns: n.pacer.Starts,
		Lifecycle: rt.Lifecycle, Inspector: rt.Inspector, Updater: rt.Updater, Suspender: rt.Suspender,
		Checkpointer: rt.Checkpointer, RootFS: rt.RootFS,
		Go:       func(f func(context.Context) error) { a.spawn("reconciler", f) },
		Scripted: &reconcile.ScriptedLifecycle{Lifecycle: rt.Lifecycle, Scripts: scripts, Guard: guard, Spec: specOf, Log: a.log},
		Tasks: &tasks.Runner{
			Store: n.store, Log: a.log, Guard: guard, Spec: specOf, Templates: n.templates,
			Lifecycle: rt.Lifecycle, Inspector: rt.Inspector, Suspender: rt.Suspender, Checkpointer: rt.Checkpointer,
			RootFS: rt.RootFS, Layers: rt.Layers, Snapshots: rt.Snapshots, DiskStats: rt.DiskStats, Backups: n.backups,
		},
	}
}

func (a *Agent) wireMigrator(n *node) {
	rt, rc := a.deps.Runtime, n.reconciler
	host := &migrator.Host{
		Config: a.cfg, Store: n.store, Peers: n.peers, Log: a.log, Templates: n.templates, Reconciler: rc,
		Guard: rc.Guard, Scripts: rc.Scripts, Scripted: rc.Scripted, Spec: rc.Spec, RootFS: rt.RootFS, Suspender: rt.Suspender,
	}
	runner, preflight := a.deps.Migrator(host)
	host.Checker = &migrator.PreflightChecker{
		Host: host, Store: n.store, Timing: a.deps.Timing, Log: a.log,
		Runner: runner, Preflight: preflight, Execer: rt.Execer, Stats: rt.Stats,
	}
	host.Checker.Open()
	n.migrator = &migrator.Service{Host: host, Store: n.store, Log: a.log, Runner: runner, Preflight: preflight, Stats: rt.Stats}
}

func (a *Agent) wireMonitor(n *node) {
	host, timing, rt := a.cfg.Name, a.deps.Timing, a.deps.Runtime
	n.limits = &monitor.LimitWatcher{
		Host: host, Store: n.store, Timing: timing, Reconciler: n.reconciler, Stats: rt.Stats, DiskStats: rt.DiskStats,
		Record: n.events.Record, Execer: rt.Execer,
	}
	n.limits.Open()
	n.softLimits = &monitor.SoftLimitWatcher{
		Host: host, Store: n.store, Timing: timing, Limits: n.limits, Stats: rt.Stats, DiskStats: rt.DiskStats,
	}
	n.networks = &monitor.NetworkWatcher{
		Host: host, Store: n.store, Timing: timing, Log: a.log, Inspector: rt.Inspector, Stats: rt.Stats,
	}
	n.usage = &monitor.UsageTracker{
		Host: host, Store: n.store, Peers: n.peers, Timing: timing, Log: a.log, Stats: rt.Stats,
		File: filepath.Join(a.cfg.DataDir, "usage"),
	}
	n.usage.Open()
	n.sampler = monitor.NewSampler(func() []*cluster.Container { return n.store.State().On(host) }, rt.Stats, rt.DiskStats)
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
