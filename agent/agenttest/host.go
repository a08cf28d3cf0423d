package agenttest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/leader/plans"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

// Host is one host of a Cluster. Its engine, its templates and its files survive restarts of its agent.
type Host struct {
	*client.Client // of the agent's socket

	T             *testing.T
	Cluster       *Cluster
	Agent         *agent.Agent // nil while it is stopped
	Engine        *Engine
	TemplateStore *Templates

	// Config, Level, Connector and WireGuard may be changed while the agent is stopped.
	Level     cluster.Level // the feature level that the agent claims; zero: that of the build
	Config    config.Config
	Connector Connector
	WireGuard WireGuard

	ClockError atomic.Int64 // the time.Duration by which Timing.WallClock is ahead
	DiskFull   atomic.Bool  // whether the disk of the replicated state is full
	DiskFails  atomic.Bool  // whether writes of the replicated state fail with an I/O error
	StateDisk  sync.RWMutex // writes of the replicated state block while it is locked

	network fakeReconciler
	cancel  context.CancelFunc
	exited  chan error // receives Run's error

	users sync.Map // the *http.Transport of each User, as keys
}

// Path returns the file that stands for a path of this host in a storage pool's definition.
func (h *Host) Path(path string) string { return filepath.Join(filepath.Dir(h.Config.DataDir), path) }

func (h *Host) directoryPool(d pool.Definition) pool.Managed {
	d.Source = h.Path(d.Source)
	return directory.New(d)
}

func (h *Host) deps() agent.Deps {
	l := h.Cluster
	name := h.Config.Name
	migrations := fakeMigrator{
		engines: &l.engines, fail: l.OnMigration, targetBlockers: l.TargetBlockers, sourceBlockers: l.SourceBlockers,
		mover: l.Mover,
	}
	deps := agent.Deps{
		Runtime: h.Engine.Runtime(), Connector: h.Connector, TemplateStore: h.TemplateStore,
		Version: "test", Level: h.Level,
		CPUClass: l.CPUClasses[name], KernelLacks: l.KernelLacks[name], WireGuard: &h.WireGuard,
		Migrator: func(a *migrator.Host) (migrator.Runner, migrator.Preflight) {
			f := migrations
			f.a = a
			return &f, &f
		},
	}
	pools, err := pool.OpenSet(h.Config.DataDir, map[string]pool.Kind{pool.KindDir: h.directoryPool})
	Must(h.T, err)
	deps.Runtime.Pools = pools
	h.network = make(fakeReconciler, 1)
	deps.NetworkReconciler = h.network
	if h.Level != 0 {
		deps.Version = fmt.Sprintf("0.%d.0", h.Level)
	}
	if os.Getenv("VZ_TEST_LOG") != "" {
		deps.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("test",
			h.T.Name())
	}
	if !l.RealTiming {
		deps.Raft.HeartbeatTimeout = cmp.Or(l.Heartbeat, 900*time.Millisecond)
		deps.Timing = config.Timing{
			Quorum: 4 * time.Second, Stale: time.Second, DeadHost: cmp.Or(l.DeadHost, time.Second),
			Retry:   20 * time.Millisecond,
			Restart: cmp.Or(l.RestartDelay, time.Hour), Survey: cmp.Or(l.PreflightInterval, 120*time.Millisecond),
		}
	}
	deps.Timing.Measure = time.Hour
	deps.Timing.WallClock = func() time.Time { return time.Now().Round(0).Add(time.Duration(h.ClockError.Load())) }
	deps.Timing.Lease = l.Lease
	deps.Timing.FirstSync = l.FirstSync
	deps.Timing.Fault = l.Fault
	deps.Timing.Notify = l.Notify
	deps.Timing.Unhealthy = l.Unhealthy
	deps.Raft.StallTimeout = l.Unhealthy
	deps.Raft.HasSpace = func() bool { return !h.DiskFull.Load() }
	deps.Raft.BeforeWrite = func() error {
		h.StateDisk.RLock()
		defer h.StateDisk.RUnlock()
		if h.DiskFails.Load() {
			return syscall.EIO
		}
		return nil
	}
	if failpoint := l.Failpoint; failpoint != nil {
		deps.Raft.Failpoint = func(point string) error {
			failpoint(name, point)
			return nil
		}
	}
	if l.NoRuntime[name] {
		deps.NoRuntime = errors.New("no cgroups")
		deps.Runtime = worker.Runtime{}
		deps.TemplateStore = nil
		deps.Migrator = nil
	}
	return deps
}

// Start starts a new agent, and waits until it serves its socket. It does not wait for a leader.
func (h *Host) Start() {
	h.T.Helper()
	Must(h.T, agent.CheckFormats(h.Config))
	a, err := agent.New(h.Config, h.deps())
	Must(h.T, err)
	ctx, cancel := context.WithCancel(context.Background())
	exited := make(chan error, 1)
	h.Agent = a
	h.cancel = cancel
	h.exited = exited
	go func() { exited <- a.Run(ctx) }()
	select {
	case <-a.Ready():
	case err := <-exited:
		exited <- err                          // for Stop and WaitForRestart
		if !errors.Is(err, agent.ErrRestart) { // an agent that meets a new epoch may restart as soon as it is ready
			h.T.Fatalf("the agent of %s ended: %v", h.Config.Name, err)
		}
	case <-time.After(WaitTimeout):
		h.T.Fatalf("the agent of %s does not become ready", h.Config.Name)
	}
	h.Client, err = client.New("unix://"+a.SocketPath(), nil)
	Must(h.T, err)
}

// RunUntilFailure runs an agent that is expected to exit by itself, and returns its error.
func (h *Host) RunUntilFailure() error {
	h.T.Helper()
	a, err := agent.New(h.Config, h.deps())
	Must(h.T, err)
	ctx, cancel := context.WithTimeout(h.T.Context(), WaitTimeout)
	defer cancel()
	return a.Run(ctx)
}

// Interrupt tells the agent to stop, and does not wait for it. Call Stop afterwards.
func (h *Host) Interrupt() { h.cancel() }

// Stop stops the agent, if it runs, and leaves the containers running.
func (h *Host) Stop() {
	if h.Agent == nil {
		return
	}
	h.Agent.Close()
	h.Agent = nil
	if err := <-h.exited; err != nil {
		h.T.Errorf("the agent of %s ended with an error: %v", h.Config.Name, err)
	}
	// Otherwise a request to the next agent could take a connection whose end the client has not noticed yet.
	for transport := range h.users.Range {
		transport.(*http.Transport).CloseIdleConnections()
	}
}

// PowerOff stops the agent and all containers, and removes the containers' files from run_dir.
func (h *Host) PowerOff() {
	h.T.Helper()
	h.Stop()
	ids, _ := h.Engine.List()
	for _, id := range ids {
		h.Engine.Exit(id)
	}
	Must(h.T, os.RemoveAll(filepath.Join(h.Config.RunDir, "containers")))
}

// ResetCluster restarts the agent without its cluster's identity and state. Containers keep running.
func (h *Host) ResetCluster() {
	h.T.Helper()
	h.Stop()
	Must(h.T, errors.Join(os.RemoveAll(h.DataPath("raft")), os.RemoveAll(h.DataPath("identity"))))
	h.Start()
}

// startAfter waits until the agent exits with an error, and starts the next one as the service manager would.
func (h *Host) startAfter(want error) {
	h.T.Helper()
	select {
	case err := <-h.exited:
		h.Agent = nil
		if !errors.Is(err, want) {
			h.T.Fatalf("the agent of %s ended with %v, want %q", h.Config.Name, err, want)
		}
	case <-time.After(WaitTimeout):
		h.T.Fatalf("the agent of %s is still running, want its exit with %q", h.Config.Name, want)
	}
	h.Start()
}

// WaitForRestart waits until the agent asks for its restart, and restarts it.
func (h *Host) WaitForRestart() {
	h.T.Helper()
	h.startAfter(agent.ErrRestart)
}

// WaitUntilLeft waits until the agent exits because its host has left the cluster. It restarts the agent, and checks
// that nothing of the membership remains.
func (h *Host) WaitUntilLeft() {
	h.T.Helper()
	h.startAfter(agent.ErrLeft)
	if s, err := h.Status(h.T.Context()); err != nil || s.Joined {
		h.T.Errorf("started again, %s is a member: %+v, %v", h.Config.Name, s, err)
	}
	for _, name := range []string{"identity", "raft", "left"} {
		if _, err := os.Stat(h.DataPath(name)); !errors.Is(err, os.ErrNotExist) {
			h.T.Errorf("%s has kept %s: %v", h.Config.Name, h.DataPath(name), err)
		}
	}
}

// RunRecovery recovers the cluster on this host, and restarts its agent. Keep names the hosts that are down but not
// lost.
func (h *Host) RunRecovery(keep ...string) api.RecoverPlan {
	h.T.Helper()
	p, err := h.Recover(h.T.Context(), api.RecoverRequest{DryRun: true, Keep: keep})
	Must(h.T, err)
	p, err = h.Recover(h.T.Context(), api.RecoverRequest{Keep: keep, Lost: p.Lost})
	Must(h.T, err)
	h.WaitForRestart()
	return p
}

// Node returns the components of the agent, or nil if it is stopped or its host belongs to no cluster.
func (h *Host) Node() *agent.Components {
	if h.Agent == nil {
		return nil
	}
	return h.Agent.Components()
}

// Automation returns the automation duty as a new term would start it, so that a test can tick it with its own clock.
func (h *Host) Automation() *plans.Automation {
	s := h.Node().Services
	return &plans.Automation{
		Store: s.Store, Peers: s.Peers, Placement: s.Placement, Power: s.Power, Standbys: s.Standbys, Timing: s.Timing,
	}
}

// DataPath returns a path below the agent's data directory.
func (h *Host) DataPath(name string) string { return filepath.Join(h.Config.DataDir, name) }

// JoinToken creates a join token.
func (h *Host) JoinToken(ttl time.Duration) string {
	h.T.Helper()
	r, err := h.CreateToken(h.T.Context(), ttl)
	Must(h.T, err)
	return r.Token
}

// CheckThreeVoters returns an error unless the host reports exactly three voters that are alive.
func (h *Host) CheckThreeVoters() error {
	hosts, err := h.Hosts(h.T.Context())
	if err != nil {
		return err
	}
	voters := 0
	for _, x := range hosts {
		if x.Voter && x.Alive {
			voters++
		}
	}
	if voters != 3 {
		return fmt.Errorf("%d living voters of %d hosts", voters, len(hosts))
	}
	return nil
}

// WaitForThreeVoters waits until CheckThreeVoters succeeds. The cluster then survives the loss of one host.
func (h *Host) WaitForThreeVoters() {
	h.T.Helper()
	Eventually(h.T, "three voters", h.CheckThreeVoters)
}
