// Package agent is the daemon of one host. It creates, joins and leaves a cluster, and wires and runs the packages
// below it. It makes no decisions about containers: those belong to the packages below leader and worker.
//
// The one rule for callers: containers keep running when the agent exits.
package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// ProcFS is a separate process that shows containers their own limits in /proc. It outlives the agent.
type ProcFS interface {
	// Ensure returns once the process runs. It is idempotent. Containers also run without it.
	Ensure(ctx context.Context) error
	// Run restarts the process whenever it exits, until ctx is done.
	Run(ctx context.Context) error
}

// Resolver serves DNS for containers, in spec.DNSDomain, until ctx is done. zone returns what a client may see, or
// nil if it gets no answer.
type Resolver func(ctx context.Context, zone func(client netip.Addr) *runtime.Zone)

// Deps are an agent's adapters to its host. Runtime, Connector, TemplateStore and Migrator must be set, unless
// NoRuntime is.
type Deps struct {
	NoRuntime     error // why this host cannot run containers; it can then only be a witness
	Runtime       worker.Runtime
	Connector     Connector
	WireGuard     runtime.WireGuard // nil: the host has none
	TemplateStore templates.LocalStore
	Migrator      func(*migrator.Host) (migrator.Runner, migrator.Preflight)
	Resolver      Resolver                     // nil: no DNS
	Addresses     func() ([]netip.Addr, error) // the host's IP addresses, in order; nil: they are not reported
	MACs          func() []string              // of the interfaces that have those addresses; may be nil
	ProcFS        ProcFS                       // nil: containers see the host's /proc values
	// Doctor checks the host. The state is nil outside of a cluster.
	Doctor    func(context.Context, *state.State) []api.Finding
	RecentLog func(ctx context.Context) string // returns the end of the log; nil: there is none
	// FailedRestores returns api.Diagnostics.FailedRestores. It may be nil.
	FailedRestores func() map[string]string
	Log            *slog.Logger // nil: discarded
	Version        string
	Level          cluster.Level    // only tests set it; zero: cluster.CurrentLevel
	CPUClass       string           // its name
	Raft           raftstore.Config // only its durations, counts and hooks are used; zero: defaults for a LAN
	Timing         config.Timing

	// NetworkReconciler repairs the host's network. It may be nil.
	NetworkReconciler runtime.NetworkReconciler

	// CoverDevices reserves the device numbers of all containers up to a device index. It may be nil.
	CoverDevices func(index int) error

	// KernelLacks names the features of newer kernels that the host does not have.
	KernelLacks cluster.KernelFeatures
}

// Agent is the daemon of one host.
type Agent struct {
	cfg  config.Config
	deps Deps
	log  *slog.Logger

	ready  chan struct{} // closed by Run when the socket is served
	done   chan struct{} // closed when Run returns
	cancel context.CancelFunc

	ctx          context.Context // the context of everything that Run started
	group        *errgroup.Group
	server       *server.Server
	node         atomic.Pointer[node] // nil until the host belongs to a cluster
	membershipMu sync.Mutex           // serializes init and join
	left         atomic.Bool          // this host has left its cluster
	restart      atomic.Bool          // Run returns ErrRestart
}

// New returns an agent for a resolved configuration. It starts and writes nothing.
func New(cfg config.Config, deps Deps) (*Agent, error) {
	if cfg.Name == "" || cfg.Advertise == "" || cfg.Gossip.Advertise == "" {
		return nil, errors.New("the configuration has no name or addresses; call Resolve first")
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	canRun := deps.Runtime.Setup != nil && deps.Connector != nil && deps.TemplateStore != nil
	complete := canRun && deps.Migrator != nil
	if deps.NoRuntime == nil && !complete {
		return nil, errors.New("an agent needs a runtime, a connector, a template store and a migrator")
	}
	if deps.Log == nil {
		deps.Log = slog.New(slog.DiscardHandler)
	}
	deps.Timing = deps.Timing.WithDefaults()
	deps.Level = cmp.Or(deps.Level, cluster.CurrentLevel)
	a := &Agent{
		cfg: cfg, deps: deps, log: deps.Log.With("host", cfg.Name),
		ready: make(chan struct{}), done: make(chan struct{}),
	}
	a.ctx, a.cancel = context.WithCancel(stall.WithCause(context.Background(), a.stalledDisks))
	a.server = server.New(a.withUpgrade(rpc.Handlers{
		api.RouteInit:         rpc.WithBody(a.handleInit),
		api.RouteInitProposal: rpc.WithBody(a.handleProposal),
		api.RouteJoin:         rpc.WithBody(a.handleJoin),
		api.RouteShutdown:     rpc.WithBody(a.handleShutdown),
		api.RouteDoctor:       rpc.JSON(a.handleDoctor),
		api.RouteStatus:       rpc.JSON(a.handleStatus),
		api.RouteHealth:       a.handleHealth,
	}))
	return a, nil
}

// Run serves until ctx is done, Close is called or a component fails, and waits for all components to exit. Call it
// only once, and only after CheckFormats. After ErrLeft or ErrRestart, the caller should run a new agent.
func (a *Agent) Run(ctx context.Context) error {
	defer close(a.done)
	defer a.cancel()
	stop := context.AfterFunc(ctx, a.cancel)
	defer stop()
	for _, dir := range []string{a.cfg.DataDir, a.cfg.RunDir} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("failed to create the agent's directory: %w", err)
		}
	}
	unlock, err := a.lock()
	if err != nil {
		return err
	}
	defer unlock()
	a.recordFormats()
	if a.deps.Connector != nil {
		if err := a.settleConnection(); err != nil {
			a.log.Error("failed to clean up after an interrupted init or join", "error", err)
		}
	}
	if err := a.prepareRuntime(); err != nil {
		return err
	}
	if err := a.finishLeave(a.ctx); err != nil {
		return err
	}
	a.group, a.ctx = errgroup.WithContext(a.ctx)
	if f := a.deps.ProcFS; f != nil && a.deps.NoRuntime == nil && !IsWitness(a.cfg) {
		if err := f.Ensure(a.ctx); err != nil {
			a.log.Warn("failed to start the procfs server; containers will see the host's values in /proc",
				"error", err)
		}
		a.spawn("procfs", f.Run)
	}
	socket, err := a.listenSocket()
	if err != nil {
		return err
	}
	if err := a.resume(); err != nil {
		socket.Close()
		a.cancel()
		return errors.Join(err, ignoreCanceled(a.group.Wait()))
	}
	a.serveHTTP(socket) // after resume, so that early requests do not get rpc.ErrNoCluster
	close(a.ready)
	err = ignoreCanceled(a.group.Wait())
	if a.left.Load() {
		return errors.Join(ErrLeft, err)
	}
	if a.restart.Load() {
		return errors.Join(ErrRestart, err)
	}
	return err
}

// Close stops a running agent and waits for Run to return.
func (a *Agent) Close() {
	a.cancel()
	<-a.done
}

// Ready returns a channel that is closed once the socket is served and the host's cluster membership is resumed.
func (a *Agent) Ready() <-chan struct{} { return a.ready }

// SocketPath returns the path of the agent's Unix socket.
func (a *Agent) SocketPath() string { return filepath.Join(a.cfg.RunDir, "agent.sock") }

// spawn runs f in a goroutine with the agent's context. An error from f stops the agent.
func (a *Agent) spawn(what string, f func(ctx context.Context) error) {
	a.group.Go(func() error {
		if err := f(a.ctx); err != nil && a.ctx.Err() == nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		return nil
	})
}

// stalledDisks names the disks of this host that do not respond, for an error about a container, or returns "".
func (a *Agent) stalledDisks(id int) string {
	if n := a.node.Load(); n != nil && !n.witness {
		return n.reconciler.Stalls.Describe(id)
	}
	return ""
}

// resume starts the node if this host has a stored identity.
func (a *Agent) resume() error {
	id, err := trust.LoadIdentity(a.identityDir())
	if errors.Is(err, fs.ErrNotExist) {
		a.log.Info("this host is not part of a cluster yet", "next", "vzcluster init, or vzcluster join")
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to read this host's identity: %w", err)
	}
	if id.Name != a.cfg.Name {
		return fmt.Errorf("this host joined its cluster as %q, not as %q; set name: %s in the configuration", id.Name,
			a.cfg.Name, id.Name)
	}
	n, err := a.startNode(id)
	if n == nil {
		return err
	}
	return a.resumeInit(n.store)
}

const identityDir = "identity" // in the data directory

func (a *Agent) identityDir() string { return filepath.Join(a.cfg.DataDir, identityDir) }

// JoinedName returns the name with which the host has joined its cluster, or "" if it has no readable identity.
func JoinedName(cfg config.Config) string {
	id, err := trust.LoadIdentity(filepath.Join(cfg.DataDir, identityDir))
	if err != nil {
		return ""
	}
	return id.Name
}

// lock prevents a second agent from using the same data directory.
func (a *Agent) lock() (unlock func(), err error) {
	path := filepath.Join(a.cfg.DataDir, "lock")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("failed to create the agent's lock file: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("another agent is already using %s; stop it or choose another data_dir", a.cfg.DataDir)
	}
	return func() {
		// Closing is not enough: a child process shares the lock from its fork until its exec.
		_ = unix.Flock(int(f.Fd()), unix.LOCK_UN)
		f.Close()
	}, nil
}

func ignoreCanceled(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// listenSocket opens the local socket for root and the configured group.
func (a *Agent) listenSocket() (net.Listener, error) {
	path := a.SocketPath()
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("failed to remove the old socket: %w", err)
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("failed to open the local socket: %w", err)
	}
	if g, err := user.LookupGroup(a.cfg.Group); err == nil {
		if gid, err := strconv.Atoi(g.Gid); err == nil {
			_ = os.Chown(path, -1, gid) // on failure, only root can use the socket
		}
	}
	if err := os.Chmod(path, 0o660); err != nil {
		ln.Close()
		return nil, fmt.Errorf("failed to give group %s access to the local socket: %w", a.cfg.Group, err)
	}
	return ln, nil
}

// serveHTTP serves the API on ln until the agent stops.
func (a *Agent) serveHTTP(ln net.Listener) {
	srv := &http.Server{
		Handler:           a.server,
		ReadHeaderTimeout: peer.HandshakeTimeout,
		MaxHeaderBytes:    peer.MaxHeaderBytes,
		IdleTimeout:       time.Minute,
		BaseContext:       func(net.Listener) context.Context { return a.ctx },
		ConnContext:       auth.ConnContext,
		ErrorLog:          rpc.ServerLog(a.log),
	}
	a.spawn("api", func(ctx context.Context) error {
		stop := context.AfterFunc(ctx, func() { srv.Close() })
		defer stop()
		if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
}
