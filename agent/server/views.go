package server

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/confine"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// views builds the wire form of records, and adds what the leader observes.
type views struct{ Services }

func (vw *views) status(r *http.Request) api.Status {
	leader, isLeader := vw.Store.Leader()
	s := api.Status{
		SleepPercent: vw.Store.State().Policy().SleepPercent,
		Host:         vw.Host, Joined: true, Leader: leader, Quorum: isLeader || leader != "", Stale: isStale(r),
		Version: vw.Version,
		Hosts:   vw.hosts(), Containers: vw.observed(r.Context(), vw.containers(r)), Operations: []api.Operation{},
	}
	s.MixedKernels = mixedKernels(s.Hosts)
	s.Epoch = vw.Epoch.Number
	s.Level = vw.Store.State().Level()
	s.Upgrade = vw.Store.State().DescribeUpgrade()
	for _, a := range vw.Store.State().Allowances() {
		if a.NearlyUsedUp() {
			s.NearLimits = append(s.NearLimits, a.String()+". "+a.Beyond)
		}
	}
	for _, w := range vw.Store.DateWarnings() {
		s.Warnings = append(s.Warnings, w.Found+"; "+w.Impact+"; "+w.Remedy)
	}
	if settings := vw.Store.State().Settings(); settings != nil {
		s.CAFingerprint, _ = trust.CAHash(settings.CACert) // the state holds only valid certificates
	}
	if !s.Quorum {
		s.Problem = vw.Problem()
		s.Full = vw.Store.FullVoters()
	} else if isLeader && vw.Store.DiskFull() {
		s.Full = []string{vw.Host}
	}
	if origin := r.Header.Get(rpc.HeaderOrigin); origin != "" && rpc.Peer(r) != "" {
		s.Host = origin
	}
	for _, op := range vw.Store.State().Operations() {
		if !op.Final() {
			s.Operations = append(s.Operations, api.NewOperation(op))
		}
	}
	return s
}

// mixedKernels reports whether only some hosts have a kernel feature that Debian 13 uses where it finds it.
func mixedKernels(hosts []api.Host) bool {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h api.Host) bool { return h.Witness || !h.Alive })
	for _, feature := range []cluster.KernelFeatures{"MAP_DROPPABLE", "PR_SET_MDWE", "SO_PASSPIDFD"} {
		differs := func(h api.Host) bool {
			return h.KernelLacks.Overlaps(feature) != hosts[0].KernelLacks.Overlaps(feature)
		}
		if slices.ContainsFunc(hosts, differs) {
			return true
		}
	}
	return false
}

func (vw *views) hosts() []api.Host {
	s := vw.Store.State()
	out := []api.Host{}
	for _, h := range s.Hosts() {
		out = append(out, vw.host(s, h))
	}
	return out
}

func (vw *views) host(s *state.State, h *cluster.Host) api.Host {
	leader, _ := vw.Store.Leader()
	v := api.NewHost(h)
	v.Leader = h.Name == leader
	v.Alive = vw.Peers.Alive(h.Name)
	v.Reserved = s.Reserved(h.Name)
	v.Containers = s.CountOn(h.Name)
	v.Healthy = vw.Peers.Healthy(h.Name)
	v.Unhealthy = vw.Peers.Fault(h.Name).Reason
	offer := s.Policy().Offer(h)
	v.OfferedCPU = offer.MilliCPU
	v.OfferedRAM = offer.RAM
	v.OfferedDisk = offer.Disk
	if v.Alive && leader == vw.Host { // otherwise the last report may be outdated
		use := vw.Placement.Usage.ByHost(s)[h.Name]
		v.UsedCPU = use.CPU
		v.UsedRAM = use.Memory.Used
		v.UsedDisk = use.Disk.Used
		v.UsableRAM = use.Memory.Size
		v.UsableDisk = use.Disk.Size
		v.Shortages, _ = vw.Placement.Usage.Shortages(s, h.Name, time.Now())
	}
	if s.Policy().ReserveByDemand && !h.Witness {
		v.ByDemand = hostDemand(s, h.Name)
	}
	v.Pressure = vw.Placement.Usage.Pressure(h.Name)
	v.KernelLacks = vw.Placement.Kernels.Lacks(h.Name)
	return v
}

func hostDemand(s *state.State, host string) *api.HostDemand {
	var limits cluster.Resources
	for _, c := range slices.Concat(s.On(host), s.StandbysOn(host)) {
		limits = limits.Add(c.NeedByLimits())
	}
	return &api.HostDemand{
		Reserved: s.Policy().WithoutRatios(s.Reserved(host)),
		Limits:   cluster.Demand{MilliCPU: limits.MilliCPU, RAM: limits.RAM},
	}
}

func (vw *views) containers(r *http.Request) []api.Container {
	s := vw.Store.State()
	out := []api.Container{}
	for _, c := range seenContainers(r, s) {
		if !c.InTrash() {
			v := vw.container(s, c)
			v.Scripts = v.Scripts.Names() // only single-container responses include the script text
			out = append(out, v)
		}
	}
	return out
}

// container returns the wire form of c. Its state is unknown while its host is down or cannot follow the log.
func (vw *views) container(s *state.State, c *cluster.Container) api.Container {
	v := api.NewContainer(c)
	v.LastMove = s.LastMove(c.ID)
	v.CountedDemand = cmp.Or(c.Demand, vw.Placement.Usage.Demand(c)).Within(&c.Spec)
	v.PublishedAt = containers.PublishedAt(s, c)
	v.TemplateOutdated = s.NewerTemplate(c) != nil
	if leader, _ := vw.Store.Leader(); leader == "" && c.Host == vw.Host {
		v.State, v.Detail = vw.Observe(c)
	}
	if reason := s.HostNetworkFault(c); reason != "" {
		v.NetworkFault = confine.HostNetworkFault + ": " + reason
		v.NetworkFaultOfHost = true
	}
	if v.Detail == "" && c.AwaitsImport() {
		v.Detail = cluster.IncompleteImport
	}
	if !c.Waiting() && !vw.Peers.Follows(c.Host) {
		v.State = cluster.Unknown
	} else if s.ActiveMigration(c.ID) != nil && c.State == cluster.Running {
		v.State = cluster.Migrating
	}
	if c.Host == vw.Host && c.State == cluster.Running && vw.Fenced(c.ID) {
		v.State = cluster.Fenced
	}
	return v
}

// observed adds what only the hosts of the containers know.
func (vw *views) observed(ctx context.Context, cs []api.Container) []api.Container {
	return vw.Standbys.Observe(ctx, vw.withProgress(ctx, cs))
}

// withProgress adds the progress of migrating containers.
func (vw *views) withProgress(ctx context.Context, cs []api.Container) []api.Container {
	var all errgroup.Group
	all.SetLimit(api.MaxParallel)
	s := vw.Store.State()
	for i := range cs {
		if op := s.Operation(cs[i].Operation); op != nil && !op.Final() {
			all.Go(func() error {
				cs[i].Progress = vw.Migrations.Progress(ctx, op)
				return nil
			})
		}
	}
	_ = all.Wait() // always nil
	return cs
}
