package health

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster/gossip"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Monitor diagnoses this host, gossips the result, and keeps the faults of all hosts in Peers up to date. It never
// accesses the disk.
type Monitor struct {
	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Timing config.Timing
	Log    *slog.Logger
	// StorageFault returns why the data directory cannot be written, or "". It must not block.
	StorageFault func() string

	ping      atomic.Pointer[ping]
	diagnosed atomic.Pointer[time.Time] // when Run last began a diagnosis
	skipped   int                       // calls of pingLeader since the last ping
}

// skippedPings is the number of intervals without a ping after one that succeeded. Each host pings the same leader. The
// hosts must still notice its fault within threshold/2 intervals of each other, or the first one blames itself.
const skippedPings = 2

// ping is the result of a call to the leader.
type ping struct {
	leader    string
	committed uint64
	err       error
}

// Handlers returns the handler that the monitors of other hosts call.
func (m *Monitor) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerCommitted: rpc.JSON(func(*http.Request) (any, error) { return m.Store.Progress().Committed, nil }),
	}
}

// Run monitors until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	interval := m.Timing.Unhealthy / threshold
	workers.Go(func() { wait.Every(ctx.Done(), interval, func() { m.pingLeader(ctx) }) })
	workers.Go(func() { wait.Every(ctx.Done(), m.Timing.Unhealthy/2, m.handOver) })
	var d diagnosis
	var own gossip.Health
	var known map[string]peer.Fault
	for tick := time.After(0); ; {
		changed := m.Peers.Gossip.Changed()
		known = m.updateFaults(own, known)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick:
			m.diagnosed.Store(new(time.Now()))
			own = d.next(m.observe())
			m.Peers.Gossip.SetHealth(own)
			tick = time.After(wait.Aligned(interval))
		}
	}
}

// Stuck reports whether Run has made no diagnosis for Timing.Unhealthy. A diagnosis reads the state of raft and gossip
// in memory, so neither a lost quorum nor a slow disk delays it.
func (m *Monitor) Stuck() bool {
	last := m.diagnosed.Load()
	return last != nil && time.Since(*last) > m.Timing.Unhealthy
}

func (m *Monitor) observe() observation {
	o := observation{Progress: m.Store.Progress(), leader: m.leader(), storageFault: m.StorageFault()}
	o.now = m.Timing.WallClock()
	o.validFrom, o.validTo = m.Peers.Credentials.Validity()
	if o.leader == m.Host {
		o.leader = ""
		o.leads = true
	}
	if p := m.ping.Load(); p != nil && p.leader == o.leader {
		o.pingErr = p.err
		o.leaderCommitted = p.committed
	}
	return o
}

// leader returns the leader according to raft. A host that raft does not reach learns the leader from gossip.
func (m *Monitor) leader() string {
	if name, _ := m.Store.Leader(); name != "" {
		return name
	}
	for _, member := range m.Peers.Gossip.Members() {
		if member.Alive && member.Meta.Health.Leads && member.Name != m.Host {
			return member.Name
		}
	}
	return ""
}

func (m *Monitor) pingLeader(ctx context.Context) {
	p := &ping{leader: m.leader()}
	last := m.ping.Load()
	answered := last != nil && last.leader == p.leader && last.err == nil
	if answered && m.skipped < skippedPings {
		m.skipped++
		return
	}
	m.skipped = 0
	if p.leader != "" && p.leader != m.Host {
		ctx, cancel := context.WithTimeout(ctx, m.Timing.Unhealthy/2)
		defer cancel()
		p.err = m.Peers.Call(ctx, p.leader, api.RoutePeerCommitted, nil, &p.committed)
	}
	m.ping.Store(p)
}

// updateFaults publishes the current faults, logs how they differ from the known ones, and returns them.
func (m *Monitor) updateFaults(own gossip.Health, known map[string]peer.Fault) map[string]peer.Fault {
	reports := map[string]gossip.Health{}
	for _, member := range m.Peers.Gossip.Members() {
		if member.Alive {
			reports[member.Name] = member.Meta.Health
		}
	}
	reports[m.Host] = own
	faults := assess(reports)
	m.Peers.SetFaults(faults)
	for host := range reports {
		if now := faults[host]; now.Reason != "" && now != known[host] {
			m.Log.Warn("a host became unhealthy", "name", host, "reason", now.Reason)
		} else if now != known[host] {
			m.Log.Info("a host became healthy again", "name", host)
		}
	}
	return faults
}

// handOver transfers leadership to a healthy voter if this host leads and is unhealthy. Package raftstore handles a
// stalled or full disk itself.
func (m *Monitor) handOver() {
	if leader, _ := m.Store.Leader(); leader != m.Host || m.Peers.Follows(m.Host) {
		return
	}
	voters := slices.DeleteFunc(m.Store.Raft.Members(),
		func(r raftstore.Member) bool { return !r.Voter || !m.Peers.Healthy(r.Name) })
	if len(voters) == 0 {
		return
	}
	if err := m.Store.TransferTo(voters[rand.IntN(len(voters))].Name); err != nil {
		m.Log.Warn("failed to give up leadership on this unhealthy host", "error", err)
	}
}
