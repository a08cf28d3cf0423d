package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Sizes of the simulated-cluster case.
const (
	simulatedHosts      = 1000
	simulatedContainers = 100_000
	simulatedCommands   = 200 // of each kind
)

// simulatedCluster applies commands to the production state and plans with the production scheduler, without agents,
// raft or containers. It reports CPU time, which includes garbage collection, against a cluster of a tenth of the size.
func simulatedCluster(ctx context.Context, b *bench, _ int) ([]result, error) {
	large := clusterSize{max(100, b.sized(simulatedHosts)), max(10_000, b.sized(simulatedContainers))}
	return growth(clusterSize{large.hosts / 10, large.containers / 10}, large, func(size clusterSize) (figures, error) {
		s := &simulation{size: size, state: state.NewState(), random: rand.New(rand.NewPCG(1, 1)), now: time.Now()}
		for _, step := range []func(){s.addHosts, s.fill, s.commands, s.agents, s.schedule, s.snapshot} {
			if step(); s.err != nil || ctx.Err() != nil {
				return nil, cmp.Or(s.err, ctx.Err())
			}
		}
		return s.figures, nil
	})
}

// simulation is that case at one size. It keeps its first error, after which it applies and measures nothing.
type simulation struct {
	size    clusterSize
	state   *state.State
	random  *rand.Rand
	now     time.Time
	serial  int // for names, IDs and ports
	created int // containers
	figures figures
	err     error
}

func (s *simulation) next() int {
	s.serial++
	return s.serial
}

func (s *simulation) fail(format string, args ...any) {
	s.err = cmp.Or(s.err, fmt.Errorf(format, args...))
}

// apply applies commands as the log does.
func (s *simulation) apply(commands ...state.Command) {
	for _, c := range commands {
		if s.err != nil {
			return
		}
		s.now = s.now.Add(time.Millisecond)
		next, result, err := s.state.ApplyAt(c, s.now)
		if created, ok := result.([]state.Created); ok {
			err = created[0].Err
		}
		s.state = next
		if err != nil {
			s.fail("%T: %w", c, err)
		}
	}
}

// measure reports the mean CPU time of n calls.
func (s *simulation) measure(name string, n int, do func(i int)) {
	runtime.GC() // of the earlier garbage
	before := ownCPUTime()
	for i := 0; i < n && s.err == nil; i++ {
		do(i)
	}
	s.figures.add(name, "ms", ms(ownCPUTime()-before)/float64(n))
}

func ownCPUTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // every Linux has this clock
	return time.Duration(t.Nano())
}

func (s *simulation) host(i int) string { return fmt.Sprintf("host%d", i%s.size.hosts) }

// addHosts creates a cluster whose default network is an overlay, for which each agent has the most to do.
func (s *simulation) addHosts() {
	for i, h := range zonedHosts(s.size.hosts) {
		address := fmt.Sprintf("172.16.%d.%d", i/250, 1+i%250)
		h.Address = address + ":7443"
		h.Gossip = address + ":7946"
		h.Key = h.Name
		if i == 0 {
			s.apply(state.InitCluster{Host: *h, Settings: cluster.Settings{
				ID: "simulated", NAT: true, Pool: "10.0.0.0/8", PoolFirst: "10.0.0.2", PoolLast: "10.255.255.254",
				Gateway: "10.0.0.1",
			}})
			continue
		}
		token := cluster.Token{ID: h.Name, Hash: h.Name, Created: s.now, Expires: s.now.Add(time.Hour)}
		s.apply(state.AddToken{Token: token}, state.AddHost{Host: *h, TokenID: token.ID, At: s.now})
	}
	s.apply(state.PutTemplate{Template: cluster.Template{
		Name: "debian", Digest: "sha256:" + strings.Repeat("a", 64), Init: []string{"/sbin/init"},
		Hosts: []string{s.host(0)},
	}})
}

// create creates a container. One in 25 is large, and one in a hundred publishes a port.
func (s *simulation) create(host string) (id int) {
	n := s.next()
	c := cluster.Container{Status: cluster.Status{Desired: cluster.WantRunning}, Spec: cluster.Spec{
		Template: "debian",
		Limits:   cluster.Limits{RAM: int64(1+s.random.IntN(4)) * gib / 4, MilliCPU: 100, Disk: 10 * gib},
	}}
	if s.created++; s.created/s.size.hosts%25 == 1 {
		c.Limits.RAM = 4 * gib
		c.Limits.MilliCPU = 1000
	}
	if n%100 == 0 {
		c.Ports = []cluster.PublishedPort{{Proto: "tcp", Host: uint16(10_000 + n/100), Container: 80}}
	}
	s.apply(state.CreateContainers{
		Specs: []cluster.Container{c}, Items: []state.NewContainer{{ID: cluster.FirstCTID + n, Host: host}}, At: s.now,
	})
	return cluster.FirstCTID + n
}

func (s *simulation) report(c *cluster.Container, now cluster.ContainerState) {
	s.apply(state.ReportContainer{ID: c.ID, Host: c.Host, Generation: c.Generation, State: now})
}

// fill starts as many containers on each host, although the hosts have three sizes. One in ten has been migrated.
func (s *simulation) fill() {
	for i := 0; i < s.size.containers && s.err == nil; i++ {
		if i > 0 && i%(cluster.MaxContainers-simulatedCommands) == 0 {
			s.shareUIDs()
		}
		if c := s.state.Container(s.create(s.host(i))); c != nil {
			if s.report(c, cluster.Running); i/s.size.hosts%10 == 0 {
				s.migrate(c, s.host(i+1))
			}
		}
	}
}

// shareUIDs gives all containers one UID range. No command does that, but there are too few ranges for this size.
func (s *simulation) shareUIDs() {
	var saved bytes.Buffer
	if s.err = s.state.Snapshot(&saved); s.err == nil {
		shared := regexp.MustCompile(`"uid_base":\d+`).ReplaceAll(saved.Bytes(),
			fmt.Appendf(nil, `"uid_base":%d`, cluster.FirstUID))
		s.restore(shared)
	}
}

func (s *simulation) restore(saved []byte) {
	if restored, err := state.ReadState(bytes.NewReader(saved)); err != nil {
		s.fail("%w", err)
	} else {
		s.state = restored
	}
}

func (s *simulation) migrate(c *cluster.Container, to string) {
	id := fmt.Sprint("op", s.next())
	s.apply(state.BeginMigration{Operation: cluster.Operation{
		ID: id, Container: c.ID, From: c.Host, Generation: c.Generation, Migration: cluster.Migration{To: to},
		Started: s.now,
	}}, state.CommitMigration{Operation: id},
		state.FinishMigration{Operation: id, Result: cluster.MoveResult{DowntimeMS: 100}, At: s.now})
}

// commands measures what every host does for an entry of the log.
func (s *simulation) commands() {
	all := s.state.Containers()
	s.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	current := func(i int) *cluster.Container { return s.state.Container(all[i].ID) }
	s.measure("apply: restart", simulatedCommands, func(i int) {
		s.apply(state.SetDesired{ID: all[i].ID, Desired: cluster.WantRunning, Restart: true})
		s.report(all[i], cluster.Starting)
		s.report(all[i], cluster.Running)
	})
	s.measure("apply: migration", simulatedCommands, func(i int) {
		to := s.host(i)
		if to == all[i].Host {
			to = s.host(i + 1)
		}
		s.migrate(all[i], to)
	})
	s.measure("apply: destroy and create", simulatedCommands, func(i int) {
		c := current(i)
		s.apply(state.SetDesired{ID: c.ID, Desired: cluster.WantDestroyed},
			state.RemoveContainer{ID: c.ID, Host: c.Host, Generation: c.Generation})
		s.create(c.Host)
	})
}

// agents measures what every agent computes from a new state, without the calls of the kernel.
func (s *simulation) agents() {
	cfg := config.Default()
	cfg.Name = s.host(0)
	before := s.state
	c := s.state.On(s.host(1))[0]
	s.report(c, cluster.Stopping)
	s.measure("agent: network after a report", simulatedCommands, func(int) {
		if !spec.SameNetwork(before, s.state, cfg) {
			s.fail("the report of a container changes the network")
		}
	})
	s.report(c, cluster.Running)
	s.measure("agent: network after a creation or migration", 3, func(int) {
		s.create(s.host(1))
		spec.Isolation(s.state, cfg)
		spec.Routes(s.state, cfg)
	})
}

// view returns what the leader passes to the scheduler if all hosts are up and idle.
func (s *simulation) view() scheduler.Snapshot {
	snap := scheduler.Snapshot{Policy: s.state.Policy(), Containers: make([]cluster.Container, 0, s.state.Count())}
	for _, h := range s.state.Workers() {
		snap.Hosts = append(snap.Hosts, scheduler.HostView{
			Name: h.Name, State: h.State, Alive: true, Labels: h.Labels, Capacity: snap.Policy.Offer(h),
			Reserved: s.state.Reserved(h.Name),
		})
	}
	for _, c := range s.state.Containers() {
		snap.Containers = append(snap.Containers, *c)
	}
	return snap
}

// schedule measures the decisions of the leader.
func (s *simulation) schedule() {
	for _, c := range s.state.Containers() {
		if c.State != cluster.Running {
			s.report(c, cluster.Running)
		}
	}
	s.measure("leader: plan of a drain", 1, func(int) {
		if plan := scheduler.Drain(s.view(), s.host(0)); len(plan.Moves) != s.state.CountOn(s.host(0)) {
			s.fail("the drain is incomplete: %s", plan.Why)
		}
	})
	var plan scheduler.Plan
	s.measure("leader: plan of a rebalance", 1, func(int) { plan = scheduler.Rebalance(s.view(), 10) })
	s.figures.add("moves of that plan", "", float64(len(plan.Moves)))
}

// snapshot measures the raft snapshot, and the memory of the state that is read from it.
func (s *simulation) snapshot() {
	var saved bytes.Buffer
	s.measure("snapshot: write", 1, func(int) { s.err = s.state.Snapshot(&saved) })
	count := s.state.Count()
	s.state = state.NewState()
	before := liveHeap()
	s.measure("snapshot: read", 1, func(int) { s.restore(saved.Bytes()) })
	s.figures.add("memory of the state", "MiB", liveHeap()-before)
	s.figures.add("snapshot: size", "MiB", float64(len(saved.Bytes()))/(1<<20))
	if s.state.Count() != count {
		s.fail("the snapshot has %d of %d containers", s.state.Count(), count)
	}
}

// liveHeap returns the size of all reachable objects, in MiB.
func liveHeap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the first one only moves the buffers of sync.Pool aside
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / (1 << 20)
}
