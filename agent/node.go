package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/certs"
	"github.com/vzcluster/vzcluster/agent/health"
	"github.com/vzcluster/vzcluster/agent/leader"
	"github.com/vzcluster/vzcluster/agent/notify"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/recovery"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/timeline"
	"github.com/vzcluster/vzcluster/agent/upgrade"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/disks/cache"
	"github.com/vzcluster/vzcluster/agent/worker/disks/origin"
	"github.com/vzcluster/vzcluster/agent/worker/disks/orphans"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pooledmemory"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pools"
	"github.com/vzcluster/vzcluster/agent/worker/disks/replica"
	"github.com/vzcluster/vzcluster/agent/worker/disks/shareddisks"
	"github.com/vzcluster/vzcluster/agent/worker/lease"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/agent/worker/network/dhcp"
	"github.com/vzcluster/vzcluster/agent/worker/network/floating"
	"github.com/vzcluster/vzcluster/agent/worker/network/nat"
	"github.com/vzcluster/vzcluster/agent/worker/network/netfault"
	"github.com/vzcluster/vzcluster/agent/worker/operations/backup"
	"github.com/vzcluster/vzcluster/agent/worker/operations/replace"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/agent/worker/reconcile"
	"github.com/vzcluster/vzcluster/agent/worker/sleep"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/agent/worker/usage/meter"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/agent/worker/usage/relief"
	"github.com/vzcluster/vzcluster/cluster/gossip"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
)

// node holds the components that an agent runs once its host belongs to a cluster.
type node struct {
	listener *peer.Listener
	peers    *peer.Client
	finder   *peer.Finder
	store    *store.Store
	health   *health.Monitor
	certs    *certs.Updater
	recovery *recovery.Watcher
	events   *timeline.Recorder
	notifier *notify.QuorumWatcher
	upgrade  *upgrade.Gate

	// The leader side.
	services server.Services
	loop     *leader.Loop

	// The worker side, which a witness lacks.
	witness    bool
	spec       worker.SpecFunc
	locks      *lock.Table
	applied    *applied.Records
	guard      *ownership.Guard
	templates  *templates.Cache
	reconciler *reconcile.Reconciler
	mover      *replace.Mover
	boot       *reconcile.LeaderlessBoot
	routes     *reconcile.RouteSyncer
	dhcp       *dhcp.LeaseManager
	sleep      *sleep.Manager
	translator *nat.Translator
	anchors    *nat.Anchors
	orphans    *orphans.Sweeper
	cache      *cache.Cache
	syncer     *replica.Syncer
	keeper     *replica.Keeper
	shared     *shareddisks.Registrar
	pooled     *pooledmemory.Keeper
	origin     *origin.Service
	pacer      *pace.Pacer
	pools      *pools.Keeper
	localPool  *pools.Local
	renewer    *lease.Renewer
	enforcer   *lease.Enforcer
	standby    *lease.Standby
	floating   *floating.Service
	migrator   *migrator.Service
	checker    *migrator.PreflightChecker
	limits     *monitor.LimitWatcher
	softLimits *monitor.SoftLimitWatcher
	networks   *monitor.NetworkWatcher
	repairs    *netfault.Reporter
	disks      *monitor.DiskWatcher
	usage      *monitor.UsageTracker
	gauge      *monitor.Gauge
	space      *monitor.SpaceGauge
	relief     *relief.Reliever
	meter      *meter.Meter
	sampler    *monitor.Sampler
	backups    *backup.Service
}

// startNode opens and starts everything that needs a cluster. Seeds are gossip addresses to use while the replica is
// empty. After an error nothing is left running. It returns no node for a host that is fenced, which only resume can
// meet.
func (a *Agent) startNode(id *trust.Identity, seeds ...string) (_ *node, err error) {
	var opened []io.Closer
	defer func() {
		if err != nil {
			for _, c := range slices.Backward(opened) {
				c.Close()
			}
		}
	}()
	host, err := a.recoveryHost(id)
	if err != nil {
		return nil, err
	}
	if host.Disk.Fenced() {
		a.runFenced(host)
		return nil, a.releaseFloating()
	}
	ln, err := listenTCP(a.cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("failed to open the agent's port; check listen in the configuration: %w", err)
	}
	opened = append(opened, ln)
	n := &node{witness: IsWitness(a.cfg), peers: host.Peers}
	n.listener = peer.NewListener(ln, n.peers, a.log)
	n.listener.Epoch = n.peers.Epoch
	if second, err := peer.ListenTransfers(a.ctx, a.cfg.TransferAddress, ln.Addr()); err != nil {
		// The other hosts fall back and report it, which is better than a host without an agent.
		a.log.Error("failed to open the transfer port; check transfer_address in the configuration", "error", err)
	} else if second != nil {
		opened = append(opened, second)
		n.listener.Add(second)
	}
	conf := a.deps.Raft
	conf.Level = a.deps.Level
	n.peers.Level = a.deps.Level
	conf.MarkFile = host.Disk.Mark()
	conf.Start = host.Disk.Epoch().Start
	conf.HoldVotes = true
	conf.Dir = host.Disk.Raft
	conf.Name = a.cfg.Name
	conf.Address = a.cfg.Advertise
	conf.Log = a.log
	if n.store, err = store.Open(a.ctx, conf, n.listener.For(peer.ProtoRaft), n.peers, a.deps.Timing); err != nil {
		return nil, err
	}
	opened = append(opened, n.store)
	n.recovery = recovery.NewWatcher(host, n.store)
	if n.peers.Gossip, err = a.startGossip(n, seeds); err != nil {
		return nil, fmt.Errorf("failed to start gossip; check gossip.bind in the configuration: %w", err)
	}
	opened = append(opened, n.peers.Gossip)
	n.finder = peer.NewFinder(n.peers, n.store, 5*a.deps.Timing.Retry)
	n.localPool = &pools.Local{
		Trials: a.deps.Runtime.PoolTrials, Reserve: reserve.OfContainers(a.cfg.ContainersDir()),
		Interval: a.deps.Timing.Measure / 3,
	}
	n.health = &health.Monitor{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Timing: a.deps.Timing, Log: a.log,
		StorageFault: n.localPool.Fault,
	}
	n.certs = &certs.Updater{
		Dir: a.identityDir(), Addresses: []string{a.cfg.Advertise}, GossipKeys: host.Disk.GossipKeys,
		Store: n.store, Peers: n.peers, Timing: a.deps.Timing, Log: a.log,
	}
	n.events = timeline.NewRecorder(a.cfg.Name, n.store, a.eventSpoolPath(), a.log)
	n.events.Correct = n.store.Clock.Correct
	a.wireTransfers(n)
	wire := a.wireWorker
	if n.witness {
		wire = a.wireWitness
	}
	handlers, err := wire(n)
	if err != nil {
		return nil, err
	}
	handlers = append(handlers, a.wireNotifications(n)...)
	a.wireLeader(n)
	a.wireUpgrade(n)
	handlers = append(handlers, n.peers.Handlers(a.ctx), n.store.Handlers(),
		rpc.Handlers{api.RoutePeerLeave: rpc.JSON(a.handleLeave)})
	handlers = append(handlers, n.recovery.Handlers(), n.finder.Handlers(), n.health.Handlers(),
		rpc.Handlers{api.RouteReconnect: rpc.WithBody(a.handleReconnect)})
	handlers = append(handlers, timeline.Handlers(n.store), a.wireMetrics(n))
	if err := a.server.Attach(n.services, handlers...); err != nil {
		return nil, err
	}
	a.node.Store(n)
	a.runNode(n, host.Self.Key)
	return n, nil
}

func (a *Agent) startGossip(n *node, seeds []string) (*gossip.Gossip, error) {
	key, other := n.recovery.Disk.GossipKeys(n.peers.Credentials.Identity())
	return gossip.Start(gossip.Config{
		Name: a.cfg.Name, Bind: a.cfg.Gossip.Bind, Advertise: a.cfg.Gossip.Advertise, Key: key, OtherKey: other,
		Log: a.log, Clock: n.store.Clock,
		Meta: gossip.Meta{API: a.cfg.Advertise, Version: a.deps.Version, Kernel: kernel.BootID()},
		Seeds: func() (addresses []string) {
			for _, h := range n.store.State().Hosts() {
				addresses = append(addresses, n.peers.Book.Locate(h.Name, h).Gossip)
			}
			return append(addresses, seeds...)
		},
	})
}

// runNode starts the goroutines of a node. Key is the host's pinned key.
func (a *Agent) runNode(n *node, key string) {
	// afterReplay delays what acts on the replica without asking the leader.
	afterReplay := func(run func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			if !n.store.WaitReplayed(ctx) {
				return nil
			}
			return run(ctx)
		}
	}
	a.spawn("listener", n.listener.Run)
	a.serveHTTP(n.listener.For(peer.ProtoHTTP))
	a.spawn("store", func(ctx context.Context) error {
		err := n.store.Run(ctx, key)
		_ = n.peers.Gossip.Close() // the other hosts detect the exit anyway
		return errors.Join(err, n.store.Close())
	})
	a.spawn("epoch", n.recovery.Run)
	a.spawn("epoch listener",
		func(ctx context.Context) error { return n.recovery.Serve(ctx, n.listener.For(peer.ProtoEpoch)) })
	a.spawn("finder", n.finder.Run)
	a.spawn("certificates", n.certs.Run)
	a.spawn("health", n.health.Run)
	a.spawn("events", n.events.Run)
	a.spawn("notifications", n.notifier.Run)
	a.spawn("leader", n.loop.Run)
	a.spawn("upgrades", afterReplay(n.upgrade.Run))
	a.spawn("membership", a.watchMembership)
	a.spawn("version", afterReplay(a.reportVersion))
	a.spawn("host record", afterReplay(a.updateHostRecord))
	if a.deps.Addresses != nil {
		a.spawn("host addresses", afterReplay(a.reportAddresses))
	}
	if n.witness {
		return
	}
	a.spawn("transfer addresses", n.peers.Transfers.Run)
	if a.deps.CoverDevices != nil {
		a.spawn("device numbers", func(ctx context.Context) error {
			return reconcile.KeepDeviceNumbers(ctx, n.store, a.deps.CoverDevices, a.log)
		})
	}
	if a.deps.NetworkReconciler != nil {
		a.spawn("network repairs", n.repairs.Run)
	}
	a.spawn("leases", n.enforcer.Run)
	a.spawn("floating addresses", n.floating.Run)
	a.spawn("reconciler", afterReplay(n.reconciler.Run))
	a.spawn("boot without a leader", n.boot.Run)
	a.spawn("restarts without a leader", reconcile.LeaderlessRestart{Boot: n.boot}.Run)
	for name, run := range map[string]func(context.Context) error{"routes": n.routes.Run, "dhcp": n.dhcp.Run} {
		a.spawn(name, func(ctx context.Context) error {
			if !n.boot.WaitNeeded(ctx) {
				return nil
			}
			return run(ctx)
		})
	}
	a.spawn("flows", afterReplay(n.translator.Run))
	a.spawn("anchors", afterReplay(n.anchors.Run))
	a.spawn("takeovers", afterReplay(n.standby.Run))
	collector := &shareddisks.Collector{Host: a.cfg.Name, Store: n.store, Guard: n.guard, Shared: a.deps.Runtime.Shared}
	strays := orphans.Strays{Find: a.deps.Runtime.StrayDisks, Collect: collector.Collect, Guard: n.guard, Log: a.log}
	a.spawn("strays", strays.Run)
	a.spawn("pooled memory", afterReplay(n.pooled.Run))
	a.spawn("backups", afterReplay(n.backups.Run))
	a.spawn("orphans", afterReplay(n.orphans.Run))
	a.spawn("cached copies", afterReplay(n.cache.Run))
	a.spawn("orphan expiry", afterReplay(n.orphans.Expiry.Run))
	a.spawn("syncs", afterReplay(n.syncer.Run))
	a.spawn("standby copies", afterReplay(n.keeper.Run))
	a.spawn("standby checks", afterReplay(n.keeper.Watch))
	a.spawn("limits", afterReplay(n.limits.Run))
	a.spawn("soft limits", afterReplay(n.softLimits.Run))
	a.spawn("network checks", afterReplay(n.networks.Run))
	a.spawn("disk checks", afterReplay(n.disks.Run))
	a.spawn("stalled disks", afterReplay(n.reconciler.Stalls.Run))
	a.spawn("local storage pool", n.localPool.Run)
	a.spawn("storage pools", afterReplay(n.pools.Run))
	a.spawn("sleep", n.sleep.Run)
	a.spawn("usage", n.usage.Run)
	a.spawn("memory gauge", afterReplay(n.gauge.Run))
	a.spawn("space gauge", afterReplay(n.space.Run))
	a.spawn("relief", n.relief.Run)
	a.spawn("OOM killer", n.relief.Killer.Run)
	a.spawn("meter", n.meter.Run)
	a.spawn("samples", n.sampler.Run)
	a.spawn("migrations", n.migrator.Runner.Run)
	a.spawn("forgotten migrations", afterReplay(n.migrator.Host.RemoveForgotten))
	a.spawn("preflight", n.checker.Run)
	a.spawn("migration listener", func(ctx context.Context) error {
		return n.migrator.Serve(ctx, n.listener.For(peer.ProtoMigrate))
	})
	if a.deps.Resolver != nil {
		a.spawn("dns", func(ctx context.Context) error {
			a.deps.Resolver(ctx, func(client netip.Addr) *runtime.Zone { return spec.Zone(n.store.State(), client) })
			return nil
		})
	}
}
