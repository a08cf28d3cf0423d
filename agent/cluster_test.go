package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/leader/plans"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/migrate"
)

// waitTimeout limits how long a test waits for a condition.
const waitTimeout = 20 * time.Second

// testTick is longer than an election takes in a test.
const testTick = 500 * time.Millisecond

// testHost is one host. Its fake kernel and its files survive agent restarts.
type testHost struct {
	connector fakeConnector
	t         *testing.T
	cfg       config.Config
	engine    *fakeEngine
	images    *fakeTemplates
	lab       *testCluster
	agent     *Agent
	exited    chan error   // receives Run's error
	diskFull  atomic.Bool  // whether the disk of the replicated state is full
	disk      sync.RWMutex // writes of the replicated state block while it is locked
	*client.Client
}

// testCluster is a few hosts on the loopback interface.
type testCluster struct {
	restartDelay      time.Duration   // 0: so long that no container is restarted by policy
	bare              map[string]bool // hosts that cannot run containers
	t                 *testing.T
	engines           map[string]*fakeEngine
	hosts             []*testHost
	fail              func(op *cluster.Operation) string // see fakeMigrator
	targetBlockers    func(c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker
	sourceBlockers    func(id int) []api.Blocker
	preflightInterval time.Duration // zero means many times a second
	realTiming        bool          // use production timing, so that a slow machine causes no elections
	ram               int64         // of each host; zero means 1 GiB
	failpoint         func(host, point string)
	hooksDir          string
	patience          time.Duration // Timing.Unhealthy and the timeout of a stalled disk; zero means the defaults
	lease             time.Duration // zero means the default
	deadHost          time.Duration // zero means a second
	copies            *copyWorld    // see fakeMigrator
	firstSync         time.Duration // zero means the default
	cpuClasses        map[string]string
}

func (l *testCluster) host(name string) *testHost {
	t := l.t
	t.Helper()
	dir := memoryDir(t)
	cfg := config.Default()
	cfg.Name, cfg.DataDir, cfg.RunDir = name, filepath.Join(dir, "data"), socketDir(t)
	cfg.Listen, cfg.Gossip.Bind = uniqueAddress(), uniqueAddress()
	cfg.Advertise, cfg.Gossip.Advertise = cfg.Listen, cfg.Gossip.Bind
	cfg.Network.Pool = "10.77.0.0/16"
	cfg.Capacity = config.Capacity{CPUs: 4, RAM: config.Size(cmp.Or(l.ram, 1<<30)), Disk: 10 << 30}
	if l.hooksDir != "" {
		cfg.HooksDir = l.hooksDir
	}
	h := &testHost{t: t, cfg: cfg, engine: newFakeEngine(cfg.ContainersDir()), images: &fakeTemplates{blobs: map[string][]byte{}}, lab: l}
	l.engines[name] = h.engine
	l.hosts = append(l.hosts, h)
	t.Cleanup(func() { h.stop() })
	h.start()
	return h
}

// memoryDir returns a directory on a tmpfs if there is a large one. A leader gives up when its disk stalls, so the writes
// of other test programs would otherwise cause elections. Tests that need a stalled or full disk inject one.
func memoryDir(t *testing.T) string {
	const memory = "/dev/shm"
	var st unix.Statfs_t
	if unix.Statfs(memory, &st) != nil || st.Bavail*uint64(st.Bsize) < 4<<30 {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "vz")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// socketDir returns a short directory, because the length of a Unix socket path is limited.
func socketDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "vz")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

var addresses atomic.Uint32

// uniqueAddress returns an unused loopback address. A free port on 127.0.0.1 could be taken before it is used.
func uniqueAddress() string {
	n := addresses.Add(1)
	return fmt.Sprintf("127.%d.%d.%d:7443", 1+os.Getpid()%250, n>>8, n&255)
}

func (h *testHost) start() {
	h.t.Helper()
	deps := Deps{
		Runtime: h.engine.runtime(), Connector: h.connector, Images: h.images, Version: "test", Log: testLog(h.t),
		CPUClass: h.lab.cpuClasses[h.cfg.Name],
		Migrator: func(a *migrator.Host) (migrator.Runner, migrator.Preflight) {
			f := &fakeMigrator{a, h.lab.engines, h.lab.fail, h.lab.targetBlockers, h.lab.sourceBlockers, h.lab.copies}
			return f, f
		},
		Raft: raftstore.Config{
			HeartbeatTimeout: 600 * time.Millisecond,
		},
		Timing: config.Timing{Measure: time.Hour, Quorum: 4 * time.Second, Stale: time.Second, DeadHost: cmp.Or(h.lab.deadHost, time.Second), Retry: 20 * time.Millisecond, Restart: cmp.Or(h.lab.restartDelay, time.Hour), Survey: cmp.Or(h.lab.preflightInterval, 120*time.Millisecond)},
	}
	if h.lab.realTiming {
		deps.Raft, deps.Timing = raftstore.Config{}, config.Timing{Measure: time.Hour}
	}
	deps.Timing.Lease, deps.Timing.FirstSync = h.lab.lease, h.lab.firstSync
	deps.Raft.HasSpace = func() bool { return !h.diskFull.Load() }
	deps.Timing.Unhealthy, deps.Raft.StallTimeout = h.lab.patience, h.lab.patience
	deps.Raft.BeforeWrite = func() error {
		h.disk.RLock()
		defer h.disk.RUnlock()
		return nil
	}
	if h.lab.failpoint != nil {
		deps.Raft.Failpoint = func(point string) error {
			h.lab.failpoint(h.cfg.Name, point)
			return nil
		}
	}
	if h.lab.bare[h.cfg.Name] {
		deps.NoRuntime, deps.Runtime, deps.Images, deps.Migrator = errors.New("no cgroups"), worker.Runtime{}, nil, nil
	}
	a, err := New(h.cfg, deps)
	must(h.t, err)
	h.agent, h.exited = a, make(chan error, 1)
	go func() { h.exited <- a.Run(context.Background()) }()
	select {
	case <-a.Ready():
	case err := <-h.exited:
		h.exited <- err                  // for stop and restartsItself
		if !errors.Is(err, ErrRestart) { // an agent that meets a new epoch may restart as soon as it is ready
			h.t.Fatalf("the agent of %s ended: %v", h.cfg.Name, err)
		}
	case <-time.After(waitTimeout):
		h.t.Fatalf("the agent of %s does not become ready", h.cfg.Name)
	}
	h.Client, err = client.New("unix://"+a.SocketPath(), nil)
	must(h.t, err)
}

// node returns the components of the running agent, or nil if its host belongs to no cluster.
func (h *testHost) node() *node { return h.agent.node.Load() }

// automation returns the automation duty as a new term would start it.
func (h *testHost) automation() *plans.Automation {
	s := h.node().services
	return &plans.Automation{Store: s.Store, Peers: s.Peers, Placement: s.Placement, Power: s.Power, Standbys: s.Standbys, Timing: s.Timing}
}

// stop stops the agent and leaves the containers running.
func (h *testHost) stop() {
	if h.agent == nil {
		return
	}
	h.agent.Close()
	h.agent = nil
	if err := <-h.exited; err != nil {
		h.t.Errorf("the agent of %s ended with an error: %v", h.cfg.Name, err)
	}
}

func testLog(t *testing.T) *slog.Logger {
	if os.Getenv("VZ_TEST_LOG") == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("test", t.Name())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually polls check until it succeeds. On timeout it fails the test with the last error.
func eventually(t *testing.T, what string, check func() error) {
	t.Helper()
	var err error
	for end := time.Now().Add(waitTimeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if err = check(); err == nil {
			return
		}
	}
	t.Fatalf("%s: %v", what, err)
}

// newCluster creates a cluster of n hosts named host1..hostN with a template "tiny" on the first one.
func newCluster(t *testing.T, n int) (*testCluster, []*testHost) {
	t.Helper()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	l.grow(n)
	return l, l.hosts
}

// grow creates the hosts and the template. The first host is the leader.
func (l *testCluster) grow(n int) {
	t := l.t
	t.Helper()
	for i := range n {
		l.host(fmt.Sprintf("host%d", i+1))
	}
	_, err := l.hosts[0].Init(t.Context(), api.InitRequest{})
	must(t, err)
	for _, h := range l.hosts[1:] {
		_, err := h.Join(t.Context(), api.JoinRequest{Address: l.hosts[0].cfg.Advertise, Token: l.hosts[0].token(time.Hour)})
		must(t, err)
	}
	_, err = l.hosts[0].PutTemplate(t.Context(), "tiny", nil, strings.NewReader("a tiny root"))
	must(t, err)
}

func (h *testHost) token(ttl time.Duration) string {
	h.t.Helper()
	r, err := h.CreateToken(h.t.Context(), ttl)
	must(h.t, err)
	return r.Token
}

func (h *testHost) create(name string, ram int64) api.Container {
	h.t.Helper()
	c, err := h.Create(h.t.Context(), api.CreateRequest{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: ram}, Start: true})
	must(h.t, err)
	if c.State != cluster.Running {
		h.t.Fatalf("container %s is %s (%s), want running", name, c.State, c.Detail)
	}
	return c
}

func (l *testCluster) leader() *testHost {
	l.t.Helper()
	var leader *testHost
	eventually(l.t, "a leader", func() error {
		for _, h := range l.hosts {
			if h.agent == nil {
				continue
			}
			if m := h.node(); m != nil {
				if _, mine := m.store.Leader(); mine {
					leader = h
					return nil
				}
			}
		}
		return errors.New("none")
	})
	return leader
}

func (l *testCluster) followers() (out []*testHost) {
	leader := l.leader()
	for _, h := range l.hosts {
		if h != leader && h.agent != nil {
			out = append(out, h)
		}
	}
	return out
}

func threeVoters(h *testHost) error {
	hosts, err := h.Hosts(h.t.Context())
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

func TestThreeHosts(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[2]) })

	t.Run("a follower creates, the leader spreads", func(t *testing.T) {
		f := l.followers()[0]
		on := map[string]int{}
		for i := range 6 {
			c := f.create(fmt.Sprintf("web%d", i), 128<<20)
			on[c.Host]++
			if !l.engines[c.Host].runs(c.ID) {
				t.Errorf("container %d does not run on %s", c.ID, c.Host)
			}
		}
		for _, h := range hosts {
			if on[h.cfg.Name] != 2 {
				t.Errorf("containers by host: %v, want two on each", on)
			}
		}
		tiny, err := f.Template(t.Context(), "tiny")
		must(t, err)
		if got := sorted(tiny.Hosts); len(got) != 3 {
			t.Errorf("the template is on %v, want all three hosts", got)
		}
	})
	t.Run("stop, start, restart", func(t *testing.T) {
		h := hosts[1]
		c, err := h.Container(t.Context(), "web0")
		must(t, err)
		e := l.engines[c.Host]
		c, err = h.Action(t.Context(), "web0", "stop", api.ActionRequest{})
		must(t, err)
		if c.State != cluster.Stopped || e.runs(c.ID) {
			t.Errorf("after stop it is %s, runs: %v", c.State, e.runs(c.ID))
		}
		c, err = h.Action(t.Context(), "web0", "start", api.ActionRequest{})
		must(t, err)
		before := e.startCount()
		c, err = h.Action(t.Context(), "web0", "restart", api.ActionRequest{})
		must(t, err)
		if c.State != cluster.Running || e.startCount() != before+1 {
			t.Errorf("after restart it is %s and was started %d times more, want once", c.State, e.startCount()-before)
		}
	})
	t.Run("a stubborn one is killed with force", func(t *testing.T) {
		c, err := hosts[0].Container(t.Context(), "web1")
		must(t, err)
		e := l.engines[c.Host]
		e.set(func(e *fakeEngine) { e.ignoreStop = true })
		defer e.set(func(e *fakeEngine) { e.ignoreStop = false })
		_, err = hosts[0].Action(t.Context(), "web1", "stop", api.ActionRequest{Force: true, Wait: api.Duration(waitTimeout)})
		must(t, err)
	})
	t.Run("limits reach the kernel or are rolled back", func(t *testing.T) {
		c, err := hosts[2].Container(t.Context(), "web2")
		must(t, err)
		e, ram := l.engines[c.Host], int64(192<<20)
		c, err = hosts[2].Set(t.Context(), "web2", api.SetRequest{RAM: &ram})
		must(t, err)
		if c.Limits.RAM != ram || e.limits(c.ID).RAM != ram {
			t.Errorf("record %d, kernel %d, want %d", c.Limits.RAM, e.limits(c.ID).RAM, ram)
		}
		e.set(func(e *fakeEngine) { e.updateErr = errors.New("it uses more") })
		less, boot := int64(64<<20), cluster.BootYes
		_, err = hosts[2].Set(t.Context(), "web2", api.SetRequest{
			RAM: &less, Name: new("other"), Hostname: new("other"), Text: new("other"), OnBoot: &boot, BootOrder: new(7), Labels: map[string]string{"tier": "other", "more": "yes"},
			Rules: &cluster.Rules{Priority: 3}, IPAdd: []string{"auto"}, NICAdd: []cluster.NIC{{Name: "eth1"}}, Publish: []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}},
			Firewall: &cluster.Firewall{In: "deny"}, NameServers: []string{"10.0.0.53"}, SearchDomains: []string{"example.org"}, Features: map[string]bool{"tun": true},
			MountAdd: []cluster.Mount{{Source: "/srv", Path: "/srv"}},
		})
		e.set(func(e *fakeEngine) { e.updateErr = nil })
		wantCode(t, err, api.CodeRefused)
		now, err := hosts[2].Container(t.Context(), "web2")
		must(t, err)
		now.Preflight, c.Preflight = nil, nil // the owner's
		if got, want := fmt.Sprintf("%+v", now), fmt.Sprintf("%+v", c); got != want {
			t.Errorf("after a refusal there is\n%s, want\n%s", got, want)
		}
	})
	t.Run("an init exit is a failure, and start recovers", func(t *testing.T) {
		c, err := hosts[0].Container(t.Context(), "web3")
		must(t, err)
		l.engines[c.Host].exit(c.ID)
		eventually(t, "failed", func() error {
			c, err := hosts[0].Container(t.Context(), "web3")
			if err == nil && (c.State != cluster.Failed || !strings.Contains(c.Detail, "init process exited")) {
				err = fmt.Errorf("%s %q", c.State, c.Detail)
			}
			return err
		})
		_, err = hosts[0].Action(t.Context(), "web3", "start", api.ActionRequest{})
		must(t, err)
	})
	t.Run("destroy leaves nothing", func(t *testing.T) {
		c, err := hosts[1].Container(t.Context(), "web4")
		must(t, err)
		_, err = hosts[1].Action(t.Context(), "web4", "destroy", api.ActionRequest{Now: true})
		must(t, err)
		ids, _ := l.engines[c.Host].List()
		for _, id := range ids {
			if id == c.ID {
				t.Errorf("container %d has left a trace on %s", id, c.Host)
			}
		}
		_, err = hosts[1].Container(t.Context(), "web4")
		wantCode(t, err, api.CodeNotFound)
	})
}

func TestBadRequests(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 1)
	h, ctx := hosts[0], t.Context()
	h.create("taken", 64<<20)
	for name, c := range map[string]struct {
		req  api.CreateRequest
		code api.Code
	}{
		"unknown template": {api.CreateRequest{Template: "none", Limits: cluster.Limits{RAM: 64 << 20}}, api.CodeNotFound},
		"unknown host":     {api.CreateRequest{Template: "tiny", Host: "none", Limits: cluster.Limits{RAM: 64 << 20}}, api.CodeNotFound},
		"name taken":       {api.CreateRequest{Template: "tiny", Name: "taken", Limits: cluster.Limits{RAM: 64 << 20}}, api.CodeConflict},
		"ctid taken":       {api.CreateRequest{Template: "tiny", ID: 101, Limits: cluster.Limits{RAM: 64 << 20}}, api.CodeConflict},
		"too much memory":  {api.CreateRequest{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 30}}, api.CodeNoFit},
		"no memory":        {api.CreateRequest{Template: "tiny", Limits: cluster.Limits{PIDs: 100}}, api.CodeUsage},
		"address not ours": {api.CreateRequest{Template: "tiny", IP: "192.0.2.1", Limits: cluster.Limits{RAM: 64 << 20}}, api.CodeUsage},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := h.Create(ctx, c.req)
			wantCode(t, err, c.code)
		})
	}
	_, err := h.PutTemplate(ctx, "bad", nil, strings.NewReader("hostile"))
	wantCode(t, err, api.CodeUsage)
	_, err = h.Init(ctx, api.InitRequest{})
	wantCode(t, err, api.CodeConflict)
	_, err = h.Action(ctx, "none", "start", api.ActionRequest{})
	wantCode(t, err, api.CodeNotFound)
	_, err = h.Action(ctx, "taken", "dance", api.ActionRequest{})
	wantCode(t, err, api.CodeUsage)
	wantCode(t, h.DeleteTemplate(ctx, "tiny"), api.CodeConflict)
	all, err := h.Containers(ctx)
	must(t, err)
	if len(all) != 1 {
		t.Errorf("refused requests have left %d containers, want the one", len(all))
	}
}

func TestStartFailure(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	e := l.engines["host1"]
	e.set(func(e *fakeEngine) { e.startErr = errors.New("no such init") })
	c, err := hosts[0].Create(t.Context(), api.CreateRequest{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}, Start: true})
	must(t, err)
	if c.State != cluster.Failed || !strings.Contains(c.Detail, "no such init") {
		t.Errorf("it is %s (%q), want failed and the reason", c.State, c.Detail)
	}
	_, err = hosts[0].Action(t.Context(), c.Name, "start", api.ActionRequest{})
	wantCode(t, err, api.CodeFailed)
	e.set(func(e *fakeEngine) { e.startErr = nil })
	_, err = hosts[0].Action(t.Context(), c.Name, "start", api.ActionRequest{})
	must(t, err)
}

// A start whose runc is killed is retried exactly once.
func TestStartIsRetried(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	for kills, want := range []cluster.ContainerState{cluster.Running, cluster.Running, cluster.Failed} {
		l.engines["host1"].set(func(e *fakeEngine) { e.kills = kills })
		c, err := hosts[0].Create(t.Context(), api.CreateRequest{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}, Start: true})
		must(t, err)
		if c.State != want || want == cluster.Failed && !strings.Contains(c.Detail, "was killed on host1") {
			t.Errorf("after %d kills it is %s (%q), want %s", kills, c.State, c.Detail, want)
		}
	}
}

func wantCode(t *testing.T, err error, code api.Code) {
	t.Helper()
	if err == nil || api.CodeOf(err) != code {
		t.Errorf("got error %v (code %s), want code %s", err, api.CodeOf(err), code)
	}
}
