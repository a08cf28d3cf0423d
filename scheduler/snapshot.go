package scheduler

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// HostView holds the facts about a host that the scheduler needs.
type HostView struct {
	Name           string
	State          cluster.HostState
	Alive          bool
	Unhealthy      bool // alive, but cannot follow the log; its containers cannot be migrated
	DiskFull       bool // accepts nothing, but its containers can be migrated
	NetworkFault   bool // like DiskFull
	WakeOverdue    bool // it is waking, but nothing should wait for it
	Labels         map[string]string
	CPUClass       string
	KernelLacks    cluster.KernelFeatures
	WireGuardKey   string // empty: it cannot carry encrypted networks
	Power          cluster.PowerMethod
	Watts          int64             // power draw; 0: not given
	Capacity       cluster.Resources // see cluster.Policy.Offer
	Reserved       cluster.Resources // by its containers, standbys and incoming migrations
	Use            int64             // measured CPU use of its containers, in millicores
	RecentUse      int64             // the same in the last minute
	Memory, Disk   Fill              // measured; zero: unknown
	Arriving       int64             // bytes of memory that the containers use which are migrating to it
	HasTemplate    bool              // has the template of the request being placed
	RecentlyOpened bool              // recently uncordoned or woken; must not be emptied again yet

	Storage []cluster.HostStorage // its storage pools; Capacity has their space
}

// Free returns the unreserved capacity. Values are negative on a host that lost capacity.
func (h HostView) Free() cluster.Resources { return h.Capacity.Sub(h.Reserved) }

// Reasons why a host accepts nothing. They complete the message "HOST is ...".
const (
	down      = "down"
	unhealthy = "unhealthy"
	diskFull  = "out of disk space or unable to write to storage pool local"
	faulty    = "affected by a network fault"
)

// stuck reports whether the containers of a host that is unavailable for this reason cannot be migrated.
func stuck(reason string) bool { return reason == down || reason == unhealthy }

// unavailable returns why the host accepts no containers ("down", "cordoned"), or "".
func (h HostView) unavailable() string {
	switch {
	case !h.Alive && h.State != "" && !h.State.Awake():
		return string(h.State)
	case !h.Alive:
		return down
	case h.Unhealthy:
		return unhealthy
	case h.DiskFull:
		return diskFull
	case h.State != cluster.HostActive:
		return "cordoned"
	case h.NetworkFault:
		return faulty
	}
	return ""
}

// AcceptFaultsIfUnavoidable clears NetworkFault in all views if no host would accept containers otherwise.
func AcceptFaultsIfUnavoidable(hosts []HostView) {
	if slices.ContainsFunc(hosts, func(h HostView) bool { return h.unavailable() == "" }) {
		return
	}
	for i := range hosts {
		hosts[i].NetworkFault = false
	}
}

// Snapshot is the cluster at one point in time. The order of its slices does not matter.
type Snapshot struct {
	Hosts       []HostView
	Containers  []cluster.Container
	Policy      cluster.Policy
	Seed        uint64        // breaks ties between hosts; 0: by name
	Uses        map[int]Use   // measured use by CTID; a missing container counts as idle
	MayRestart  bool          // as a last resort, a plan may restart containers for another CPU class or kernel
	MustPark    bool          // a consolidation empties only hosts that have a power method
	cores       map[int]int64 // original cores of the containers whose limits atPeak raised
	keepApart   bool          // see Model.keepApart
	useHeadroom bool          // see Model.lendHeadroom

	KernelNeeds map[int]cluster.KernelFeatures // of running and saved processes, by CTID

	Files     map[int]Files       // by CTID; a missing container has Use.Disk and no copies
	Templates map[string]Template // by digest
	// Speeds are in bytes per second. A link without To stands for the other links of its source, and the zero link for
	// all others.
	Speeds map[Link]float64

	// The remaining fields apply to optional plans, which are all plans except drains.
	Now       time.Time                   // for migration windows; zero: all are open
	Cooldown  time.Duration               // cooldown of a container after a migration
	Failed    map[int]string              // by CTID: why its last migration failed, if that was too recent to try again
	MinGain   float64                     // minimum net gain of a move, in percentage points; 0: defaultGain
	MaxMoves  int                         // of a consolidation; 0: no limit
	LastMoves map[int]*cluster.MoveResult // last migration of each container, to predict the next
}

// after returns the snapshot that results from the moves.
func (s Snapshot) after(moves []cluster.Move) Snapshot {
	now := s
	now.Hosts = s.sortedHosts()
	now.Containers = slices.Clone(s.Containers)
	at := make(map[string]int, len(now.Hosts))
	for i, h := range now.Hosts {
		at[h.Name] = i
	}
	index := make(map[int]int, len(now.Containers))
	for i, c := range now.Containers {
		index[c.ID] = i
	}
	for _, m := range moves {
		c := &now.Containers[index[m.Container]]
		from := &now.Hosts[at[m.From]]
		to := &now.Hosts[at[m.To]]
		from.Reserved = from.Reserved.Sub(c.Need())
		if c.HA.Standby == m.To { // it takes over the reservation
			c.HA.Standby = ""
		} else {
			to.Reserved = to.Reserved.Add(c.Need())
		}
		from.Use -= s.Uses[c.ID].Mean
		to.Use += s.Uses[c.ID].Mean
		from.RecentUse -= s.Uses[c.ID].Recent
		to.RecentUse += s.Uses[c.ID].Recent
		from.Memory.Used -= s.Uses[c.ID].Memory
		to.Memory.Used += s.Uses[c.ID].Memory
		from.Disk.Used -= s.Uses[c.ID].Disk
		to.Disk.Used += s.Uses[c.ID].Disk
		c.Host = m.To
	}
	return now
}

// model builds a Model from the snapshot. Item i is container i of the returned slice, which is sorted by CTID.
func (s Snapshot) model() (*Model, []cluster.Container) {
	views := s.sortedHosts()
	hosts := make([]*cluster.Host, len(views))
	for i, v := range views {
		hosts[i] = &cluster.Host{
			Name: v.Name, Labels: v.Labels, State: v.State, Watts: v.Watts, CPUClass: v.CPUClass,
			Power: cluster.Power{Method: v.Power}, WireGuard: cluster.WireGuard{Key: v.WireGuardKey},
			Storage: v.Storage,
		}
	}
	m := NewModel(hosts, s.Policy, s.Seed)
	for i, v := range views {
		m.setCapacity(i, v.Capacity)
		m.unavailable[i] = v.unavailable()
		m.kernelLacks[i] = v.KernelLacks
	}
	m.wasteTable = newWasteTable(m.capacity)
	cs := slices.Clone(s.Containers)
	slices.SortFunc(cs, func(x, y cluster.Container) int { return cmp.Compare(x.ID, y.ID) })
	m.items = make([]Item, 0, len(cs)+len(cs)/8)
	for i := range cs {
		need := withUse(cs[i].Need(), s.Uses[cs[i].ID])
		if cores, raised := s.cores[cs[i].ID]; raised {
			need.Cores = cores
		}
		cs[i].Rules = cs[i].PlacementRules()
		m.Add(Item{
			Need: need, Rules: &cs[i].Rules, use: s.Uses[cs[i].ID].Mean, ha: cs[i].HighlyAvailable(),
			standby: int32(m.Find(cs[i].HA.Standby) + 1), trashed: cs[i].InTrash(),
		})
		if h := m.Find(cs[i].Host); h >= 0 {
			m.Put(i, h)
			m.items[i].class = s.classRuleOf(&cs[i], hosts[h].CPUClass)
		}
	}
	for i, v := range views {
		m.free[i] = v.Free() // includes the reservations of incoming migrations
		m.use[i] = v.Use
		m.setFill(i, v)
	}
	if s.useHeadroom {
		m.lendHeadroom()
	}
	if s.keepApart {
		m.keepApart(cs)
	}
	if s.usesPack() {
		m.LearnAll()
	}
	return m, cs
}

// sortedHosts returns the hosts sorted by name.
func (s Snapshot) sortedHosts() []HostView {
	return slices.SortedFunc(slices.Values(s.Hosts), func(a, b HostView) int { return strings.Compare(a.Name, b.Name) })
}

// containersOn returns the containers of a host, largest first.
func (s Snapshot) containersOn(host string) []cluster.Container {
	var cs []cluster.Container
	for _, c := range s.Containers {
		if c.Host == host {
			cs = append(cs, c)
		}
	}
	slices.SortFunc(cs, largerFirst)
	return cs
}

// largerFirst orders by memory, CPU, disk and CTID. Memory comes first because it determines the cost of a migration
// and runs out first.
func largerFirst(a, b cluster.Container) int {
	x := a.Limits
	y := b.Limits
	return cmp.Or(cmp.Compare(y.RAM, x.RAM), cmp.Compare(y.MilliCPU, x.MilliCPU), cmp.Compare(y.Disk, x.Disk),
		cmp.Compare(a.ID, b.ID))
}

// autoMoveBlocker returns why an optional plan must not migrate the container now, or "".
func (s Snapshot) autoMoveBlocker(c cluster.Container) string {
	switch {
	case s.moveBlocker(c) != "":
		return s.moveBlocker(c)
	case s.Failed[c.ID] != "":
		return "its last migration failed: " + s.Failed[c.ID]
	case c.Rules.Stay:
		return "it has --stay set"
	case !s.Now.IsZero() && !c.Rules.Window.Open(s.Now):
		return "its migration window is " + c.Rules.Window.String()
	}
	return s.cooldownBlocker(c)
}

// moveBlocker returns why the container cannot be migrated now or within its downtime limit, or "".
func (s Snapshot) moveBlocker(c cluster.Container) string {
	if why := stateBlocker(c); why != "" {
		return why
	}
	return s.OverBudget(c)
}

// stateBlocker returns why the container's state prevents a migration ("it is starting"), or "".
func stateBlocker(c cluster.Container) string {
	steady := []cluster.ContainerState{cluster.Running, cluster.Stopped, cluster.Suspended, cluster.Sleeping}
	switch {
	case isStandby(c) && c.State == cluster.Unknown:
		return ownerDown
	case c.Operation != "":
		return "a migration, backup or other operation is in progress"
	case c.Desired == cluster.WantDestroyed:
		return "it is being destroyed"
	case c.State == cluster.Stopping && c.Detail != "": // its host says what holds it up
		return "it " + c.Detail
	case !slices.Contains(steady, c.State):
		return fmt.Sprintf("it is %s", c.State)
	case c.Immovable() != "":
		return "it cannot be migrated live: " + c.Immovable()
	}
	return ""
}

// freeShare returns the free fraction of the scarcest resource, the complement of the dominant share. It ignores
// resources that the host does not declare.
func freeShare(free, capacity cluster.Resources) (share float64, scarcest string) {
	share = 1
	scarcest = "memory"
	for _, r := range []struct {
		name           string
		free, capacity int64
	}{
		{"memory", free.RAM, capacity.RAM},
		{"cpu", free.MilliCPU, capacity.MilliCPU},
		{"disk", free.Disk, capacity.Disk},
		{"real memory", free.UsedRAM, capacity.UsedRAM},
		{"real disk space", free.UsedDisk, capacity.UsedDisk},
	} {
		if r.capacity <= 0 {
			continue
		}
		if f := float64(r.free) / float64(r.capacity); f < share {
			share = f
			scarcest = r.name
		}
	}
	// Round to a thousandth, so that nearly equal hosts tie.
	return math.Round(share*1000) / 1000, scarcest
}

// maxListed limits the number of names in one sentence.
const maxListed = 8

// joinNames formats names as "a, b and c", and truncates long lists.
func joinNames(names []string) string {
	if more := len(names) - maxListed; more > 1 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	if n := len(names); n > 1 {
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return strings.Join(names, "")
}

// plural formats a count with its noun.
func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
