package crossing_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/leader/expiry"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const (
	memory    = 16 << 20 // of each container
	lifetime  = 24 * time.Hour
	otherPool = "other"
)

// stage is a cluster on which one container after the other is tested.
type stage struct {
	cluster               *agenttest.Cluster
	leader, owner, target *agenttest.Host
	gate                  atomic.Pointer[gate]
	scan                  atomic.Pointer[func() []api.Blocker] // the preflight check; nil: it finds nothing
	names                 atomic.Int64
}

// newStage creates two or three hosts. With two, the leader is the only voter and also the target.
func newStage(t *testing.T, hosts int) *stage {
	st := &stage{}
	st.cluster = &agenttest.Cluster{
		T: t, RealTiming: true,
		SourceBlockers: func(int) []api.Blocker {
			if scan := st.scan.Load(); scan != nil {
				return (*scan)()
			}
			return nil
		},
		OnMigration: func(*cluster.Operation) string {
			_ = st.gate.Load().pass(t.Context(), "transfer")
			return ""
		},
	}
	st.cluster.Grow(hosts)
	if hosts == 3 {
		st.cluster.Hosts[0].WaitForThreeVoters()
	}
	st.castHosts()
	for _, h := range st.cluster.Hosts {
		agenttest.Must(t, os.MkdirAll(h.Path("/pool"), 0o755))
		h.Engine.With(func(e *agenttest.Engine) {
			e.Fault = func(ctx context.Context, step string) error { return st.gate.Load().pass(ctx, step) }
		})
	}
	_, err := st.leader.CreateStoragePool(t.Context(), api.StoragePoolRequest{Name: otherPool, Dir: "/pool"})
	agenttest.Must(t, err)
	return st
}

// castHosts gives the roles to the hosts, so that the owner does not lead.
func (st *stage) castHosts() {
	st.leader = st.cluster.Leader()
	followers := st.cluster.Followers()
	st.owner = followers[0]
	st.target = st.leader
	if len(followers) > 1 {
		st.target = followers[1]
	}
}

func (st *stage) client() *client.Client { return st.target.Client }

func (st *stage) state() *state.State { return st.cluster.Leader().Node().Store.State() }

func (st *stage) newName() string { return fmt.Sprint("n", st.names.Add(1)) }

func (st *stage) expiryDuty() *expiry.Duty {
	n := st.cluster.Leader().Node()
	return &expiry.Duty{Store: n.Store, Record: func(cluster.TimelineEvent) {}, Alive: n.Peers.Alive}
}

// gate holds the first activity that reaches a step of the fake kernel. A nil gate holds nothing.
type gate struct {
	step     string
	reached  chan struct{}
	opened   chan struct{}
	mu       sync.Mutex
	steps    []string // all that were reached, in order
	occupied bool
}

func (st *stage) closeGate(step string) *gate {
	g := &gate{step: step, reached: make(chan struct{}), opened: make(chan struct{})}
	st.gate.Store(g)
	return g
}

func (g *gate) pass(ctx context.Context, step string) error {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	if !slices.Contains(g.steps, step) {
		g.steps = append(g.steps, step)
	}
	holds := step == g.step && !g.occupied
	g.occupied = g.occupied || holds
	g.mu.Unlock()
	if !holds {
		return nil
	}
	close(g.reached)
	select {
	case <-g.opened:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// subject is a running container on the owner, with the snapshots "base" and "spare".
type subject struct {
	*stage
	t    *testing.T
	name string
	id   int
}

func (st *stage) newSubject(t *testing.T) *subject {
	t.Helper()
	st.gate.Store(nil)
	s := &subject{stage: st, t: t, name: st.newName()}
	s.id = st.owner.RunHere(s.name, api.SetRequest{
		"expires": cluster.MomentOf(time.Now().Add(lifetime)),
		"bind":    []cluster.Mount{{Source: "/mnt", Path: "/old", ReadOnly: true, Shared: true}},
	}).ID
	for _, name := range []string{"base", "spare"} {
		_, err := st.client().Snapshot(t.Context(), s.name, api.SnapshotRequest{Name: name})
		agenttest.Must(t, err)
	}
	return s
}

func (s *subject) record() *cluster.Container { return s.state().Container(s.id) }

func replicate(s *subject) {
	_, err := s.client().Set(s.t.Context(), s.name, api.SetRequest{"ha": true, "rpo": cluster.Millis(1000)})
	agenttest.Must(s.t, err)
	agenttest.WaitUntil(s.t, "the standby is ready", func() bool { return s.record().HA.Ready })
}

// settle checks that no operation is left, and that every container can be used. It then empties the stage.
func (s *subject) settle() {
	t := s.t
	t.Helper()
	agenttest.Eventually(t, "all operations end", func() error {
		for _, op := range s.state().Operations() {
			if !op.Final() {
				return fmt.Errorf("the %s %s is %s", op.Kind, op.ID, op.Status)
			}
		}
		return nil
	})
	agenttest.Eventually(t, "all containers are in their desired states", func() error {
		for _, c := range s.state().Containers() {
			shouldRun := c.Desired == cluster.WantRunning && c.State != cluster.Sleeping
			if runs := s.cluster.Host(c.Host).Engine.Runs(c.ID); runs != shouldRun || c.Operation != "" {
				return fmt.Errorf("%s is %s, wants %s, and has the lock %q", c.Ref(), c.State, c.Desired, c.Operation)
			}
		}
		return nil
	})
	s.gate.Store(nil)
	for _, c := range s.state().Containers() {
		_, err := s.client().Action(t.Context(), fmt.Sprint(c.ID), "destroy", api.ActionRequest{Now: true, Force: true})
		if api.CodeOf(err) != api.CodeNotFound {
			agenttest.Must(t, err)
		}
	}
	if s.state().Host(s.owner.Config.Name).State != cluster.HostActive {
		_, err := s.client().SetHostState(t.Context(), s.owner.Config.Name, cluster.HostActive)
		agenttest.Must(t, err)
	}
}

// start runs an activity in the background.
func (s *subject) start(a activity) <-chan error {
	result := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(s.t.Context(), agenttest.WaitTimeout)
		defer cancel()
		result <- a.run(ctx, s)
	}()
	return result
}

// stepsOf returns the steps of the fake kernel at which an activity can be held.
func (st *stage) stepsOf(t *testing.T, a activity) []string {
	s := st.newSubject(t)
	g := st.closeGate("")
	agenttest.Must(t, <-s.start(a))
	g.mu.Lock()
	steps := slices.Clone(g.steps)
	g.mu.Unlock()
	s.settle()
	return steps
}

// hold starts an activity, and returns when it has reached a step. The result is nil if it ends without that step.
func (s *subject) hold(a activity, step string) (release func(), result <-chan error) {
	g := s.closeGate(step)
	result = s.start(a)
	select {
	case <-g.reached:
		release = sync.OnceFunc(func() { close(g.opened) })
		s.t.Cleanup(release)
		return release, result
	case err := <-result:
		agenttest.Must(s.t, err)
		return nil, nil
	}
}
