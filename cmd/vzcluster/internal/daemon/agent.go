package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/diagnostics"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/cgroup/procview"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/criu"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/disk/anondev"
	"github.com/vzcluster/vzcluster/runtime/disk/changes"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/engine"
	"github.com/vzcluster/vzcluster/runtime/host/cpu"
	"github.com/vzcluster/vzcluster/runtime/host/handover"
	"github.com/vzcluster/vzcluster/runtime/host/priority"
	"github.com/vzcluster/vzcluster/runtime/host/reaper"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
	"github.com/vzcluster/vzcluster/runtime/network/nameserver"
	"github.com/vzcluster/vzcluster/runtime/network/sniffer"
	"github.com/vzcluster/vzcluster/runtime/rootfs"
	"github.com/vzcluster/vzcluster/runtime/rootfs/access"
	"github.com/vzcluster/vzcluster/runtime/runc"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/inherited"
	"github.com/vzcluster/vzcluster/runtime/template"
)

const defaultConfig = "/etc/vzcluster/agent.yaml"

// exitNewerData is EX_DATAERR of sysexits.h. vzcluster.service does not restart an agent that exits with it.
const exitNewerData = 65

func agentCommand() *cli.Command {
	return &cli.Command{
		Name: "agent", Usage: "run the agent on this host",
		Description: "The agent runs until it receives SIGTERM or SIGINT. Containers keep running when it exits.",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name: "config", Aliases: []string{"c"}, Value: defaultConfig,
				Usage: "read the configuration from `FILE` (the default file is optional)",
			},
			&cli.StringFlag{
				Name: "fault-dir", Hidden: true, Usage: "for tests: inject the faults that the files in `DIR` describe",
			},
			&cli.BoolFlag{Name: "print-config", Usage: "print a commented configuration with all defaults and exit"},
		},
		Action: command.WithEnv(0, 0, func(e *command.Env, c *cli.Context) error {
			if c.Bool("print-config") {
				fmt.Fprint(e.Stdout, config.Example())
				return nil
			}
			if err := inherited.Reset(); err != nil {
				return err
			}
			cfg, err := agentConfig(c)
			if err != nil {
				return err
			}
			notifier := &notifier{log: cfg.Log.Logger()}
			go notifier.feedWatchdog(c.Context)
			if mount := newDataMount(cfg, c.String("config")); mount.check() != nil {
				if mount.await(c.Context, notifier) != nil {
					return nil //nolint:nilerr // a signal has ended the agent
				}
			}
			if err := agent.RepairIdentity(cfg); err != nil {
				return err
			}
			if cfg, err = agentConfig(c); err != nil { // the name and the capacity depend on the directory
				return err
			}
			tuneCollector(c.Context, leastMemoryLimit)
			for {
				ctx, stop := context.WithCancelCause(c.Context)
				if file, _ := config.Load(c.String("config")); file.Advertise == "" { // the default file may be missing
					go func(cfg config.Config) {
						stop(watchAddress(ctx, cfg.Advertise, func() string { return detectAdvertise(cfg) }))
					}(cfg)
				}
				err := runAgent(ctx, cfg, c.String("config"), c.String("fault-dir"), notifier)
				stop(nil)
				if errors.Is(context.Cause(ctx), errAddressChanged) && c.Context.Err() == nil {
					cfg.Log.Logger().Warn("restarted the agent because this host's address changed", "was",
						cfg.Advertise)
					if cfg, err = agentConfig(c); err == nil {
						continue
					}
				}
				startsAgain := errors.Is(err, agent.ErrLeft) || errors.Is(err, agent.ErrRestart)
				if !startsAgain || c.Context.Err() != nil {
					return err
				}
			}
		}),
	}
}

// agentConfig loads the configuration and detects the values that it omits.
func agentConfig(c *cli.Context) (config.Config, error) {
	return loadConfig(c.String("config"), c.IsSet("config"))
}

func loadConfig(file string, required bool) (config.Config, error) {
	cfg, err := config.Load(file)
	if errors.Is(err, fs.ErrNotExist) && !required {
		cfg = config.Default()
		err = nil
	}
	if err == nil && cfg.Capacity.Disk == 0 {
		disk, _ := storage.Capacity(cfg.ContainersDir()) // the agent and doctor report errors
		cfg.Capacity.Disk = config.Size(disk / 10 * 9)
	}
	if err == nil && cfg.Name == "" {
		cfg.Name = agent.JoinedName(cfg) // the hostname may have changed since
	}
	if err == nil && cfg.Advertise == "" {
		cfg.Advertise = detectAdvertise(cfg)
	}
	if err == nil {
		cfg, err = cfg.Resolve()
	}
	if err != nil {
		return cfg, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	return cfg, nil
}

// runAgent runs the agent with cfg, which was read from file. faults is the directory of a fault.Injector, or empty
// outside tests.
func runAgent(ctx context.Context, cfg config.Config, file, faults string, n *notifier) error {
	if goruntime.GOMAXPROCS(0) < 2 {
		goruntime.GOMAXPROCS(2) // with one, starting a program blocks all goroutines, also those that renew leases
	}
	if os.Geteuid() != 0 {
		return api.Errorf(api.CodeDenied, "run it as root", "the agent needs root privileges to create containers")
	}
	// This must come first, because the adapters clean up their directories when they are opened.
	if err := agent.CheckFormats(cfg); errors.Is(err, formatversion.ErrNewer) {
		return cli.Exit("the agent did not start, and changed nothing: "+err.Error(), exitNewerData)
	} else if err != nil {
		return err
	}
	var tail diagnostics.Tail
	log := cfg.Log.Logger(&tail)
	if err := newDataMount(cfg, file).remember(); err != nil {
		log.Warn("failed to record the mount point of the data directory", "error", err)
	}
	var injector *fault.Injector
	if faults != "" {
		var err error
		if injector, err = fault.New(faults); err != nil {
			return err
		}
		injector.Host = cfg.Name
	}
	var deps agent.Deps
	fillers := gapFillers{sockets: handover.Receive(filepath.Join(cfg.RunDir, "sockets.json"))}
	defer fillers.sockets.Close()
	maps := openChangeMaps(cfg, log)
	if agent.IsWitness(cfg) {
		deps.NoRuntime = errors.New("it is a witness")
	} else if devices, err := anondev.New(cfg.Storage.DeviceNumbers); err != nil {
		deps.NoRuntime = fmt.Errorf("%w; raise the agent's open file limit or lower storage.device_numbers", err)
	} else {
		defer devices.Close()
		if err := devices.ReserveWindows(); err != nil {
			log.Warn("the device numbers of /run and /dev/shm may change in migrations", "error", err)
		}
		if deps, err = agentDeps(cfg, maps, devices, &fillers, log, injector); err != nil {
			deps.NoRuntime = err
		}
		deps.CoverDevices = devices.Cover
	}
	deps.Log = log
	deps.Version = command.Version().Version
	deps.Doctor = agentDoctor(cfg, file)
	deps.Addresses = network.HostAddresses
	deps.MACs = network.HostMACs
	deps.RecentLog = recentLog(&tail)
	a, err := agent.New(cfg, deps)
	if err != nil {
		return err
	}
	if inUnit() {
		if err := linkSocket(a.SocketPath(), config.Default().RunDir); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(ctx) // after ErrLeft, the next agent starts these again
	defer cancel()
	go n.follow(ctx, a)
	if err := reaper.Adopt(); err != nil {
		return err
	}
	go new(reaper.Reaper).Run(ctx)
	go func() {
		if err := priority.Keep(ctx); err != nil {
			log.Warn("failed to raise the agent's priority, so other programs can delay its lease renewals",
				"error", err)
		}
	}()
	go renewReservations(ctx, cfg.ContainersDir(), maps, log)
	log.Info("agent started", "host", cfg.Name, "advertise", cfg.Advertise, "version", deps.Version)
	return runUntilExit(ctx, a, log, fillers.leave)
}

// agentDeps returns the agent's real dependencies. The fault injector is nil outside tests.
func agentDeps(
	cfg config.Config, maps *changes.Store, devices *anondev.Pool, fillers *gapFillers, log *slog.Logger,
	injector *fault.Injector,
) (agent.Deps, error) {
	// Container users must be able to traverse the directory to reach their root file systems.
	if err := os.MkdirAll(cfg.DataDir, 0o755); err != nil {
		return agent.Deps{}, fmt.Errorf("failed to create the data directory: %w", err)
	}
	images, err := template.Open(filepath.Join(cfg.DataDir, "templates"))
	if err != nil {
		return agent.Deps{}, err
	}
	return hostDeps(cfg, images, maps, devices, fillers, log, injector)
}

// hostDeps connects the adapters of this host.
func hostDeps(
	cfg config.Config, images *template.Store, maps *changes.Store, devices *anondev.Pool, fillers *gapFillers,
	log *slog.Logger, injector *fault.Injector,
) (agent.Deps, error) {
	containers := cfg.ContainersDir()
	pools, err := openPools(cfg, injector)
	if err != nil {
		return agent.Deps{}, err
	}
	disks := openImages(cfg, pools, log)
	disks.Changes = maps
	thin := disks
	thin.Thin = true
	roots, err := rootfs.New(rootfs.Config{
		Dir: containers, Storage: disks, Devices: devices, Log: log, IdmapLayers: cfg.Storage.IdmapLayers,
	})
	if err != nil {
		return agent.Deps{}, err
	}
	at, _ := agent.Connection(cfg)
	nics, err := network.New(network.Config{
		Bridge: at.Bridge, Uplink: at.Uplink, Address: cfg.Network.Address, Deferred: !agent.IsMember(cfg),
		Local: localAddress(cfg), Near: cfg.Network.NearNetworks(), NAT: cfg.Network.NAT, Log: log,
		Tunnel: tunnel(cfg), RunDir: filepath.Join(cfg.RunDir, "network"),
	})
	if err != nil {
		return agent.Deps{}, err
	}
	tree, err := cgroup.OpenTree("")
	if err != nil {
		return agent.Deps{}, err
	}
	cgroups, err := cgroup.New(cgroup.Config{
		Parent: cfg.Runtime.CgroupParent, Disk: containers, Mounts: roots.DiskMounts,
		Created: sysinfoAttacher(cfg, tree, log),
	})
	if err != nil {
		return agent.Deps{}, err
	}
	class, err := cpu.Class(cfg.CPUTag)
	if err != nil {
		return agent.Deps{}, err
	}
	oci := runc.New(runc.Config{
		Binary: cfg.Runtime.Runc, State: filepath.Join(cfg.RunDir, "runc"), Bundles: containers, Unified: tree.V2(),
		ProcFS: runc.ProcFS{Dir: procFSDir(cfg), Files: procview.Files()}, ExpectCommand: cgroups.ExpectCommand,
	})
	if err := oci.RepairRecords(); err != nil {
		log.Warn("failed to repair the record of a container", "error", err)
	}
	layers := rootfs.NewLayers(roots, oci.Volatile())
	c := engine.Config{
		Dir: containers, Templates: images, Roots: roots, Disks: layers, Stash: layers, Volumes: roots.Volumes(),
		Network: nics, Leases: nics.Leases(), StandIns: nics.StandIns(), Cgroups: cgroups, Guests: cgroups, OCI: oci,
		Checkpoints: &criu.Criu{Binary: cfg.Runtime.CRIU, HostMemory: cgroups.HostMemory},
		OpenRoot:    func(root string, uids uint32) (runtime.Inside, error) { return access.Open(root, uids) },
		CPU:         class,
		KernelLacks: slices.Concat(process.KernelLacks(), network.KernelLacks()),
	}
	deps := agent.Deps{Connector: nics, TemplateStore: images, CPUClass: class.Name(), WireGuard: nics.WireGuard()}
	deps.KernelLacks = cluster.NewKernelFeatures(c.KernelLacks)
	deps.Resolver = resolver(cfg, fillers.sockets, log)
	deps.NetworkReconciler = nics.Reconciler()
	deps.FailedRestores = func() map[string]string { return checkpoint.FailedRestores(containers) }
	fillers.network = nics
	var hook migrate.Hook
	tracer := newTracer(log)
	copies := runtime.Layers(layers)
	if injector != nil {
		c.Roots = injector.Roots(c.Roots)
		c.Network = injector.Network(c.Network)
		c.Cgroups = injector.Cgroups(c.Cgroups)
		c.OCI = injector.OCI(c.OCI)
		c.Checkpoints = &criu.Criu{Binary: cfg.Runtime.CRIU, HostMemory: cgroups.HostMemory, At: injector.At}
		copies = injector.Layers(layers)
		hook = func(p migrate.Failpoint, _ string) error { return injector.At(string(p)) }
		deps.Raft.Failpoint = injector.At
		tracer.Failpoint = injector.At
		deps.TemplateStore = faultyTemplates{images, injector}
	}
	c.NewPrecopy = newPrecopy(cfg.TrackWrites, tracer)
	e := engine.New(c)
	deps.Runtime = worker.Runtime{
		Setup: e.Host.Setup, Lifecycle: e.Lifecycle, Inspector: e.Inspector, Updater: e.Updater, Suspender: e.Suspender,
		Checkpointer: e.Checkpointer, RootFS: e.RootFS, Execer: e.Execer, Snapshots: e.Snapshots, Stats: e.Stats,
		Fencer: e.Fencer, Data: e.Directories, Network: c.Network, Flows: nics.Flows(), Floating: nics.Floating(),
		Layers: copies, Disks: layers, DiskStats: layers, Volumes: roots.Volumes(),
		DiskHealth: &storage.Health{Images: disks}, StrayDisks: disks.Strays, Pools: pools,
		PoolTrials: poolTrials(cfg, pools), ForgetRemovedPools: disks.Catalog.ForgetRemoved,
		DiskStalls: &storage.Stalls{Images: disks}, Shared: storage.Shared{Images: disks},
		SetSpare: disks.Spare.Set, Images: thin, TemplateRoot: images.Path, Volatile: oci.Volatile(),
		DHCP: nics.DHCP(), Sleeper: e.Sleeper, Memory: cgroups, Pressure: cgroups, Guests: cgroups, Cloner: e.Cloner,
		Mounter: e.Mounter,
		Sniff:   func(id, index int) (worker.Sniffer, error) { return sniffer.Open(id, index) },
	}
	deps.Migrator = func(h *migrator.Host) (migrator.Runner, migrator.Preflight) {
		return migrator.New(h, migrator.Engine{
			Containers: migrate.Host{
				Lifecycle: e.Lifecycle, Inspector: e.Inspector, Destroyer: e.Directories, Freezer: e.Checkpointer,
				Scanner: e.Migration, Checkpointer: e.Migration, Restorer: e.Migration, Packets: e.Migration,
				DiskChecker: c.Disks, Snapshots: e.Snapshots, Usage: e.Stats.Usage, WaitBooted: e.Inspector.WaitBooted,
				Guests: cgroups, StatImage: disks.Stat, RetireImage: disks.Unreserve, SealOf: changes.SealOf,
				WatchWrites: layers.WatchWrites,
			},
			Tmpfs: e.Migration, Disks: copies, Facts: e.Preflight, Tracer: tracer,
		}, hook)
	}
	deps.ProcFS = newProcFS(cfg, e.Inspector, log)
	return deps, nil
}

// newPrecopy lets the engine save memory with the code of migrations.
func newPrecopy(trackWrites bool, tracer memory.Tracer) engine.NewPrecopy {
	if !trackWrites {
		tracer = nil
	}
	return func(images string, charge func(int64) error) (runtime.Precopy, error) {
		return migrate.NewLocalCopy(memory.NewReader(tracer), images, charge)
	}
}

// faultyTemplates adds the template.* failpoints to a store.
type faultyTemplates struct {
	*template.Store
	injector *fault.Injector
}

func (t faultyTemplates) Import(ctx context.Context, r io.Reader, o template.ImportOptions) (template.Info, error) {
	info, err := t.Store.Import(ctx, t.injector.Reader("template.read", r), o)
	return info, errors.Join(err, t.injector.At("template.imported"))
}

func (t faultyTemplates) Fetch(ctx context.Context, digest string, r io.Reader) (template.Info, error) {
	info, err := t.Store.Fetch(ctx, digest, t.injector.Reader("template.read", r))
	return info, errors.Join(err, t.injector.At("template.fetched"))
}

func (t faultyTemplates) FetchBundle(ctx context.Context, digest, bundle string, r io.Reader) error {
	err := t.Store.FetchBundle(ctx, digest, bundle, t.injector.Reader("template.read", r))
	return errors.Join(err, t.injector.At("template.fetched"))
}

// renewReservations reserves again, until ctx ends, the space that disk images have lost to fstrim or to a copy.
func renewReservations(ctx context.Context, dir string, maps *changes.Store, log *slog.Logger) {
	tick := time.NewTicker(10 * time.Minute)
	defer tick.Stop()
	var previous error
	for {
		err := storage.RenewReservations(dir, maps)
		if err != nil && previous == nil {
			log.Warn("failed to reserve space for disk images; writes will fail if the host's disk fills up",
				"error", err)
		}
		previous = err

		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// localAddress returns the address on which this host receives overlay traffic.
func localAddress(cfg config.Config) netip.Addr {
	host, _, err := net.SplitHostPort(cfg.Advertise)
	if err != nil {
		return netip.Addr{}
	}
	a, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Addr{} // a name: the kernel chooses
	}
	return a.Unmap()
}

// tunnel returns the host's WireGuard tunnel, which may not be set up.
func tunnel(cfg config.Config) *wireguard.Tunnel {
	return &wireguard.Tunnel{
		KeyFile: agent.WireGuardKeyFile(cfg), Namespace: filepath.Join(cfg.RunDir, "wireguard"),
		Local: localAddress(cfg), Port: cluster.WireGuardPort,
	}
}

// resolver serves the containers' names on the bridge's address and in the overlays.
func resolver(cfg config.Config, sockets *handover.Sockets, log *slog.Logger) agent.Resolver {
	host, _, _ := net.SplitHostPort(cfg.Advertise)
	if p, err := netip.ParsePrefix(cfg.Network.Address); err == nil {
		host = p.Addr().String()
	}
	return func(ctx context.Context, zone func(netip.Addr) *runtime.Zone) {
		server := nameserver.New(nameserver.Config{
			Domain: spec.DNSDomain, Zone: zone, Upstream: cfg.Network.DNS, Bind: sockets.Bind,
		})
		var servers sync.WaitGroup
		defer servers.Wait()
		for _, at := range []string{host, runtime.Resolver(true).String(), runtime.Resolver(false).String()} {
			servers.Go(func() {
				err := server.Serve(ctx, net.JoinHostPort(at, "53"))
				if err != nil && !errors.Is(err, syscall.EAFNOSUPPORT) { // a host may have no IPv6
					log.Error("failed to serve DNS for containers", "address", at, "error", err)
				}
			})
		}
	}
}
