// Package placement decides on the leader where new containers run. It creates containers in batches, places those
// that wait for capacity, and starts preemptions. The choice of a host itself is made by package scheduler.
//
// The one rule for callers: assign a host to a new or waiting container only through Service, which serializes them.
package placement

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Service places containers. It is safe for concurrent use.
type Service struct {
	Context context.Context // of the agent
	Store   *store.Store
	Peers   *peer.Client
	Log     *slog.Logger
	Usage   UsageCache
	Kernels KernelCache
	Costs   CostCache

	queueMu sync.Mutex
	queue   []*createRequest // requests that wait for mu

	mu           sync.Mutex // held from a decision to its commit, so that the next decision sees it
	cache        placerCache
	noPreemption map[int]time.Time // by CTID: when the last search for a preemption failed

	lastRefusal atomic.Pointer[time.Time]
}

// RefusedWithin reports whether a creation failed for lack of capacity within the last d.
func (ps *Service) RefusedWithin(d time.Duration) bool {
	last := ps.lastRefusal.Load()
	return last != nil && time.Since(*last) < d
}

// Exclusive calls do while no other placement is between its decision and its commit.
func (ps *Service) Exclusive(do func() error) error {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return do()
}

// Snapshot returns the scheduler's view of the cluster. digest names the template to be placed and may be empty.
func (ps *Service) Snapshot(digest string) scheduler.Snapshot {
	return ps.snapshotOf(ps.Store.State(), digest)
}

func (ps *Service) snapshotOf(s *state.State, digest string) scheduler.Snapshot {
	a := s.Automation().WithDefaults()
	snap := scheduler.Snapshot{
		Policy: s.Policy(), Now: time.Now(), LastMoves: map[int]*cluster.MoveResult{}, MinGain: float64(a.MinGain),
	}
	t := s.TemplateByDigest(digest)
	uses, byHost := ps.Usage.all(s) // not the cached sums: plans compare them with snap.Uses
	snap.Uses = uses
	snap.Hosts = ps.hostViewsWith(s, byHost)
	snap.KernelNeeds = ps.Kernels.allNeeds()
	for i, v := range snap.Hosts {
		snap.Hosts[i].HasTemplate = t != nil && slices.Contains(t.Hosts, v.Name)
	}
	ps.Costs.addTo(&snap, s)
	snap.Templates = map[string]scheduler.Template{}
	for _, t := range s.Templates() {
		snap.Templates[t.Digest] = scheduler.Template{Size: t.Size, Hosts: t.Hosts}
	}
	snap.Containers = make([]cluster.Container, 0, s.Count())
	for _, c := range s.Containers() {
		snap.Containers = append(snap.Containers, *s.Constrained(c))
		if last := s.LastMove(c.ID); last != nil {
			snap.LastMoves[c.ID] = last
		}
	}
	return snap
}

// ConcurrencyLimits returns the limits for the given steps of a plan. It does not visit the other containers.
func (ps *Service) ConcurrencyLimits(steps []cluster.Move) scheduler.ConcurrencyLimits {
	s := ps.Store.State()
	snap := scheduler.Snapshot{Policy: s.Policy(), Hosts: ps.hostViews(s)}
	for _, step := range steps {
		if c := s.Container(step.Container); c != nil {
			snap.Containers = append(snap.Containers, *c)
		}
	}
	return snap.ConcurrencyLimits()
}

// Hosts returns the scheduler's view of the hosts. Unlike Snapshot, it does not visit every container.
func (ps *Service) Hosts() []scheduler.HostView { return ps.hostViews(ps.Store.State()) }

func (ps *Service) hostViews(s *state.State) []scheduler.HostView {
	return ps.hostViewsWith(s, ps.Usage.ByHost(s))
}

func (ps *Service) hostViewsWith(s *state.State, used map[string]HostUse) (views []scheduler.HostView) {
	reserved := reservedCapacity(s)
	for _, h := range s.Workers() {
		views = append(views, scheduler.HostView{
			Name: h.Name, State: h.State, Labels: h.Labels, Power: h.Power.Method, Watts: h.Watts,
			Alive: ps.Peers.Alive(h.Name), Capacity: s.Policy().Offer(h),
			Reserved: s.Reserved(h.Name).Add(reserved[h.Name]), Use: used[h.Name].CPU,
			RecentUse: used[h.Name].RecentCPU,
			Memory:    used[h.Name].Memory, Disk: used[h.Name].Disk, Arriving: used[h.Name].Arriving,
			Unhealthy: !ps.Peers.Follows(h.Name), DiskFull: ps.Peers.Fault(h.Name).Follows, CPUClass: h.CPUClass,
			WireGuardKey: h.WireGuard.Key, KernelLacks: ps.Kernels.Lacks(h.Name), NetworkFault: h.NetworkFault.Exists(),
			WakeOverdue: power.Overdue(h, time.Now()), Storage: h.Storage,
		})
	}
	scheduler.AcceptFaultsIfUnavoidable(views)
	return views
}

// Avoids reports whether a host gets no containers because of its network fault.
func (ps *Service) Avoids(host string) bool {
	return slices.ContainsFunc(ps.hostViews(ps.Store.State()),
		func(h scheduler.HostView) bool { return h.Name == host && h.NetworkFault })
}

// placerCache keeps a placer between placements and updates it incrementally, so that the cost of a placement does not
// grow with the number of containers. Service.mu guards it.
type placerCache struct {
	placer *scheduler.Placer
	at     *state.State // state of the last update; the placer tracks later placements itself
}

// update passes the changed containers to the placer. It returns false if the changes are not known.
func (k *placerCache) update(s *state.State) bool {
	ids, known := s.ChangedSince(k.at)
	for _, id := range ids {
		k.placer.Set(id, s.Constrained(s.Container(id)))
	}
	return known
}

// placer returns the up-to-date cached placer. The given hosts count as down. The caller must hold ps.mu.
func (ps *Service) placer(unreachable ...string) *scheduler.Placer {
	s := ps.Store.State()
	hosts := ps.hostViews(s)
	for i, h := range hosts {
		hosts[i].Alive = h.Alive && !slices.Contains(unreachable, h.Name)
	}
	k := &ps.cache
	if k.placer == nil || !k.update(s) || !k.placer.Refresh(hosts, s.Policy()) {
		snap := ps.snapshotOf(s, "")
		snap.Hosts = hosts
		k.placer = scheduler.NewPlacer(snap)
	}
	k.at = s
	return k.placer
}

func requestFor(s *state.State, c *cluster.Container, pin string) scheduler.Request {
	rules := s.Constrained(c).PlacementRules()
	return scheduler.Request{Need: c.Need(), Rules: rules, Pin: pin, HA: c.HighlyAvailable()}
}

// PlaceStandby chooses the host of a standby. The given hosts count as down. It reserves nothing.
func (ps *Service) PlaceStandby(req scheduler.StandbyRequest, exclude ...string) scheduler.Decision {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	req.Container = ps.Store.State().Constrained(req.Container)
	return ps.placer(exclude...).PlaceStandby(req)
}

// CheckCores rejects a container that needs more cores than host has, regardless of overcommit. need is in thousandths
// of a core. Call it before a commit, because only the scheduler checks this and State.Apply does not.
func CheckCores(s *state.State, host string, need int64) error {
	h := s.Host(host)
	if h == nil {
		return nil // the container is waiting, or Apply reports the unknown host
	}
	if err := s.CheckRunsContainers(host); err != nil {
		return err
	}
	if why := s.Policy().Offer(h).Positive().Lacks(cluster.Resources{Cores: need}); why != "" {
		return cluster.Refuse(cluster.ErrNoFit,
			"host %q cannot give one container that many %s; request fewer or choose another host", host, why)
	}
	return nil
}

// Explain returns where Create would place a container and why, or the error that Create would return.
func (ps *Service) Explain(req api.CreateRequest) (api.PlaceReply, error) {
	digest := ""
	if req.Template != "" {
		t := ps.Store.State().TemplateFor(req.Project, req.Template)
		if t == nil {
			return api.PlaceReply{}, api.Errorf(api.CodeNotFound, "", "%v", cluster.ErrNoTemplate(req.Template))
		}
		digest = t.Digest
	}
	need := cluster.Container{
		Project: req.Project, Spec: cluster.Spec{
			Limits: req.Limits, Rules: req.Rules, RPOMS: req.RPOMS, Network: req.Network, NICs: req.NICs,
		}, Status: cluster.Status{Digest: digest},
	}
	s := ps.Store.State()
	want := newRecord(s, req, &cluster.Template{})
	if err := cmp.Or(s.CheckStorage(want.Project, want.Storage), s.MountVolumes(&want)); err != nil {
		return api.PlaceReply{}, err
	}
	need.Storage = want.Storage
	need.Mounts = want.Mounts
	d := scheduler.Place(ps.Snapshot(digest), requestFor(s, &need, req.Host))
	reply := api.PlaceReply{Host: d.Host, Why: d.Why, Hosts: []api.PlaceHost{}}
	for _, h := range d.Hosts {
		if need.Storage != "" {
			h.Free.Disk = max(h.Free.Pools.In(need.Storage), 0)
		}
		reply.Hosts = append(reply.Hosts,
			api.PlaceHost{Host: h.Host, Fits: h.Fits, Score: h.Score, Free: h.Free, Reason: h.Reason})
	}
	if d.Host == "" && req.Host == "" && mayPreempt(&want) {
		if result := ps.preempter().Preempt(requestFor(s, &want, "")); result.Host != "" {
			reply.CapacityOn = result.Host
			reply.Moves = result.Moves
			reply.Why = d.Why + "; " + result.Why
		}
	}
	return reply, ps.dryRun(req, d.Host)
}
