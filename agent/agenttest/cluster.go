// Package agenttest runs whole agents in the process of a test. Raft, gossip, TLS, the API and the files of each host
// are real. The kernel ([Engine]), the template store ([Templates]) and the transfer of a migration are fakes, so tests
// need neither root nor installed programs.
//
// [NewCluster] starts hosts with the default options. For other options, fill in a [Cluster] and call [Cluster.Grow].
// A [Host] is a client of its own agent. [Host.As] calls it as a remote user, and [Host.Replicate] creates a container
// with a standby. Helpers that return no error fail the test, and everything stops when the test ends. Set
// VZ_TEST_LOG=1 to see the logs of the agents.
//
// The one rule for callers: import it only from an external test package (package x_test), because it imports the
// whole agent.
package agenttest

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
)

// Cluster is a few hosts on the loopback interface. T must be set. The other exported fields, except Hosts, are
// options. An agent reads them when it starts.
type Cluster struct {
	T     *testing.T
	Hosts []*Host // in the order of AddHost

	RAM         int64                             // of each host, in bytes; zero means 1 GiB
	HooksDir    string                            // of each host
	CPUClasses  map[string]string                 // by host
	KernelLacks map[string]cluster.KernelFeatures // by host; every running container uses mseal
	NoRuntime   map[string]bool                   // the hosts that cannot run containers

	RealTiming        bool          // use production timing, so that a slow machine causes no elections
	Heartbeat         time.Duration // the heartbeat timeout of raft; zero means 0.9 s
	RestartDelay      time.Duration // zero means so long that no container is restarted by policy
	PreflightInterval time.Duration // zero means many times a second
	Unhealthy         time.Duration // Timing.Unhealthy and the timeout of a stalled disk; zero means the defaults
	Lease             time.Duration // zero means the default
	DeadHost          time.Duration // zero means a second
	Notify            time.Duration // zero means the default
	Fault             time.Duration // zero means the default
	FirstSync         time.Duration // zero means the default

	// Failpoint is called at each failpoint of raft, and may block.
	Failpoint func(host, point string)
	// OnMigration is called before each migration, and may block. It returns the reason to abort, or "".
	OnMigration func(op *cluster.Operation) string
	// SourceBlockers is the preflight of a container. Without it, only containers with an odd CTID pass.
	SourceBlockers func(id int) []api.Blocker
	// TargetBlockers is the check of a migration's target. Without it, every target passes.
	TargetBlockers func(c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker
	// Mover runs the migrations. Without it, they commit immediately and copy no data.
	Mover Mover

	engines sync.Map // host name -> *Engine
}

// NewCluster creates a cluster of n hosts with the default options. See Grow.
func NewCluster(t *testing.T, n int) (*Cluster, []*Host) {
	t.Helper()
	l := &Cluster{T: t}
	l.Grow(n)
	return l, l.Hosts
}

// NewLeaseCluster creates a cluster of n hosts with three voters and short leases. A slow machine may then fence a
// container, so tests that assert the absence of a fence use NewCluster instead.
func NewLeaseCluster(t *testing.T, n int) (*Cluster, []*Host) {
	t.Helper()
	l := &Cluster{T: t, Lease: 3 * time.Second, HooksDir: t.TempDir()}
	l.Grow(n)
	l.Hosts[0].WaitForThreeVoters()
	return l, l.Hosts
}

// OneHost creates a cluster of one host that runs the container "web".
func OneHost(t *testing.T) (*Host, api.Container) {
	t.Helper()
	_, hosts := NewCluster(t, 1)
	return hosts[0], hosts[0].Run("web", 64<<20)
}

// Grow creates the hosts host1 to hostN and forms their cluster. Host1 is the leader, and has the template "tiny".
func (l *Cluster) Grow(n int) {
	t := l.T
	t.Helper()
	for i := range n {
		l.AddHost(fmt.Sprintf("host%d", i+1))
	}
	first := l.Hosts[0]
	_, err := first.Init(t.Context(), api.InitRequest{})
	Must(t, err)
	for _, h := range l.Hosts[1:] {
		_, err := h.Join(t.Context(),
			api.JoinRequest{Address: first.Config.Advertise, Token: first.JoinToken(time.Hour)})
		Must(t, err)
	}
	_, err = first.PutTemplate(t.Context(), "tiny", nil, strings.NewReader("a tiny root"))
	Must(t, err)
	// A join returns before the earlier hosts have heard of it.
	for _, h := range l.Hosts {
		WaitUntil(t, h.Config.Name+" sees all hosts", func() bool {
			return !slices.ContainsFunc(l.Hosts, func(o *Host) bool { return !h.Node().Peers.Alive(o.Config.Name) })
		})
	}
}

// AddHost starts the agent of a new host with four cores and 10 GiB of disk space. The host does not join the cluster.
func (l *Cluster) AddHost(name string) *Host {
	t := l.T
	t.Helper()
	socketDir, err := os.MkdirTemp("", "vz") // t.TempDir can exceed the length of a Unix socket's path
	Must(t, err)
	t.Cleanup(func() { os.RemoveAll(socketDir) })
	cfg := config.Default()
	cfg.Name = name
	cfg.DataDir = filepath.Join(MemoryDir(t), "data")
	cfg.RunDir = socketDir
	cfg.Listen = UniqueAddress()
	cfg.Gossip.Bind = UniqueAddress()
	cfg.Advertise = cfg.Listen
	cfg.Gossip.Advertise = cfg.Gossip.Bind
	cfg.Network.Pool = "10.77.0.0/16"
	cfg.Capacity = config.Capacity{CPUs: 4, RAM: config.Size(cmp.Or(l.RAM, 1<<30)), Disk: 10 << 30}
	cfg.HooksDir = cmp.Or(l.HooksDir, cfg.HooksDir)
	h := &Host{
		T: t, Cluster: l, Config: cfg, Engine: NewEngine(cfg.ContainersDir()),
		TemplateStore: &Templates{blobs: map[string][]byte{}},
		WireGuard:     WireGuard{Key: "key of " + name, MTU: 1370},
	}
	l.engines.Store(name, h.Engine)
	l.Hosts = append(l.Hosts, h)
	t.Cleanup(h.Stop)
	h.Start()
	return h
}

// Host returns the host with a name.
func (l *Cluster) Host(name string) *Host {
	l.T.Helper()
	i := slices.IndexFunc(l.Hosts, func(h *Host) bool { return h.Config.Name == name })
	if i < 0 {
		l.T.Fatalf("there is no host %q", name)
	}
	return l.Hosts[i]
}

// Leader waits until a running host leads, and returns it.
func (l *Cluster) Leader() (leader *Host) {
	l.T.Helper()
	WaitUntil(l.T, "a host leads", func() bool {
		for _, h := range l.Hosts {
			if n := h.Node(); n != nil {
				if _, mine := n.Store.Leader(); mine {
					leader = h
					return true
				}
			}
		}
		return false
	})
	return leader
}

// Followers waits for a leader, and returns the other running hosts.
func (l *Cluster) Followers() []*Host {
	l.T.Helper()
	leader := l.Leader()
	return slices.DeleteFunc(slices.Clone(l.Hosts), func(h *Host) bool { return h == leader || h.Agent == nil })
}

// RemoveDeadHost removes a host that is down from the cluster, through the host by.
func (l *Cluster) RemoveDeadHost(by, dead *Host) {
	l.T.Helper()
	Eventually(l.T, "the dead host is removed", func() error {
		if _, err := by.RemoveHost(l.T.Context(), dead.Config.Name); err != nil && api.CodeOf(err) != api.CodeNotFound {
			return err // on a busy machine the leader may change meanwhile
		}
		return nil
	})
	l.WaitUntilRemoved(dead.Config.Name)
}

// WaitUntilRemoved waits until neither raft, gossip nor the state of the leader knows a host.
func (l *Cluster) WaitUntilRemoved(host string) {
	l.T.Helper()
	Eventually(l.T, host+" is removed", func() error {
		n := l.Leader().Node()
		for _, r := range n.Store.Raft.Members() {
			if r.Name == host {
				return errors.New("raft has it")
			}
		}
		switch {
		case n.Peers.Gossip.Alive(host):
			return errors.New("gossip sees it")
		case n.Store.State().Host(host) != nil:
			return errors.New("the state has it")
		}
		return nil
	})
}

// MemoryDir is t.TempDir on a tmpfs, if there is a large one. A leader gives up when its disk stalls, so the writes of
// other test programs would otherwise cause elections. Tests that need a stalled or full disk inject one.
func MemoryDir(t *testing.T) string {
	const memory = "/dev/shm"
	var st unix.Statfs_t
	if unix.Statfs(memory, &st) != nil || st.Bavail*uint64(st.Bsize) < 4<<30 {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "vz")
	Must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

var addresses atomic.Uint32

// loopbackClaim returns a listener on 127.N.0.0. It reserves 127.N.0.0/16 until the process exits, because the test
// programs of several packages run at once.
var loopbackClaim = sync.OnceValue(func() net.Listener {
	var err error
	for i := range 250 {
		var ln net.Listener
		if ln, err = net.Listen("tcp", fmt.Sprintf("127.%d.0.0:7443", 1+(os.Getpid()+i)%250)); err == nil {
			return ln
		}
	}
	panic(fmt.Errorf("failed to reserve loopback addresses: %w", err))
})

// UniqueAddress returns an unused loopback address with a port. A free port on 127.0.0.1 could be taken before it is
// used.
func UniqueAddress() string {
	n := addresses.Add(1)
	return fmt.Sprintf("127.%d.%d.%d:7443", loopbackClaim().Addr().(*net.TCPAddr).IP.To4()[1], n>>8, n&255)
}
