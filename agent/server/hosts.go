package server

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/scheduler"
)

// hostAPI serves the routes of hosts, join tokens and cluster settings.
type hostAPI struct {
	Services
	views *views

	locks wait.Locks[string] // by name; a change that reads a host must not undo a concurrent one
}

func (ha *hostAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteHosts:              rpc.JSON(ha.handleHosts),
		api.RouteHostState:          rpc.WithBody(ha.handleHostState),
		api.RouteHostSet:            rpc.WithBody(ha.handleHostSet),
		api.RouteHostPower:          rpc.WithBody(ha.handleHostPower),
		api.RouteHostRemove:         rpc.JSON(ha.handleHostRemove),
		api.RouteHostRemovePreview:  rpc.JSON(ha.handleHostRemove),
		api.RouteWhatIf:             rpc.JSON(ha.handleWhatIf),
		api.RouteCapacity:           rpc.WithBody(ha.handleCapacity),
		api.RouteSettings:           rpc.JSON(ha.handleSettings),
		api.RouteSettingsUpdate:     rpc.JSON(ha.handleSettingsUpdate),
		api.RouteEnroll:             rpc.WithBody(ha.handleEnroll),
		api.RouteTokens:             rpc.JSON(ha.handleTokens),
		api.RouteTokenCreate:        rpc.WithBody(ha.handleTokenCreate),
		api.RouteTokenRevoke:        rpc.JSON(ha.handleTokenRevoke),
		api.RoutePeerMembership:     ha.handleMembership,
		api.RoutePeerReleaseVolumes: ha.handleMembership,
		api.RoutePeerUsageReport:    rpc.WithBody(ha.handleUsage),
		api.RoutePeerKernelReport:   rpc.WithBody(ha.handleKernel),
	}
}

func (ha *hostAPI) handleHosts(*http.Request) (any, error) {
	return ha.views.hosts(), nil
}

func (ha *hostAPI) handleHostState(r *http.Request, req api.HostStateRequest) (any, error) {
	h, err := ha.Power.SetByUser(r.Context(), r.PathValue("host"), req.State)
	if err != nil {
		return nil, err
	}
	return ha.views.host(ha.Store.State(), h), nil
}

// handleHostSet changes a host's reserve, container limit, labels, power draw and power settings.
func (ha *hostAPI) handleHostSet(r *http.Request, req api.HostSetRequest) (any, error) {
	unlock, err := ha.locks.LockContext(r.Context(), r.PathValue("host"))
	if err != nil {
		return nil, err
	}
	defer unlock()
	if old := ha.Store.State().Host(r.PathValue("host")); old != nil {
		if req.Reserve, err = req.ReserveOver(old.Reserve); err != nil {
			return nil, err
		}
	}
	h, err := store.CommitAs[*cluster.Host](r.Context(), ha.Store, state.SetHost{
		Name: r.PathValue("host"), Reserve: req.Reserve, MaxContainers: req.MaxContainers, Labels: req.Labels,
		Power: req.Power,
		Watts: req.Watts,
	})
	if err != nil {
		return nil, err
	}
	return ha.views.host(ha.Store.State(), h), nil
}

// handleHostPower parks a host or wakes it.
func (ha *hostAPI) handleHostPower(r *http.Request, req api.PowerRequest) (any, error) {
	name := r.PathValue("host")
	h := ha.Store.State().Host(name)
	if h == nil {
		return nil, rpc.NotFound("host", name, "vzcluster host ls")
	}
	var err error
	switch {
	case req.On && h.State.Awake():
		return nil, api.Errorf(api.CodeConflict, "", "host %s is %s, not parked", name, h.State)
	case req.On:
		err = ha.Power.SetHostState(r.Context(), name, cluster.HostWaking, "requested by a user")
	case !h.State.Awake():
	default:
		err = ha.Power.Park(r.Context(), name, "requested by a user")
	}
	if err != nil {
		return nil, err
	}
	s := ha.Store.State()
	return ha.views.host(s, s.Host(name)), nil
}

// handleHostRemove removes a host that is down, with its containers. For a GET request it only lists what
// would be lost.
func (ha *hostAPI) handleHostRemove(r *http.Request) (any, error) {
	name := r.PathValue("host")
	switch h := ha.Store.State().Host(name); {
	case h == nil:
		return nil, rpc.NotFound("host", name, "vzcluster host ls")
	case !ha.Peers.Down(r.Context(), name):
		return nil, api.Errorf(api.CodeConflict, "run 'vzcluster host leave "+name+"' to migrate its containers first",
			"host %s is up; its containers would keep running outside of the cluster", name)
	}
	if err := ha.Store.State().CheckNoneCanFailOver(name); err != nil {
		return nil, err
	}
	if r.Method != http.MethodDelete {
		return lostWith(ha.Store.State(), name), nil
	}
	if err := ha.Migrations.AbortOnHost(r.Context(), name); err != nil {
		return nil, err
	}
	for _, op := range ha.Store.State().Operations() {
		// aborting now would leave the target's held copy incomplete and frozen
		if op.Kind == cluster.OpMigrate && op.Status == cluster.OpCommitted && op.From == name {
			return nil, api.Errorf(api.CodeConflict,
				"try again when it has finished; if that host is also lost, remove it first",
				"%s has not finished taking container %d over from %s", op.To, op.Container, name)
		}
	}
	removed := lostWith(ha.Store.State(), name)
	for i, kept := range removed.Reassigned {
		c := ha.Store.State().Container(kept.ID)
		if c == nil {
			continue
		}
		moved, err := ha.Migrations.Reassign(r.Context(), c, true)
		if err != nil {
			return nil, err
		}
		removed.Reassigned[i] = api.NewContainer(moved)
	}
	kept, err := store.CommitAs[[]*cluster.Volume](r.Context(), ha.Store,
		state.RemoveHost{Name: name, Force: true, At: time.Now().UTC(), Lost: true})
	for _, v := range kept {
		removed.Kept = append(removed.Kept, api.NewVolume(v))
	}
	return removed, err
}

// lostWith lists the containers and volumes that only a host has, and the containers that other hosts can take.
func lostWith(s *state.State, host string) api.RemovedHost {
	lost := api.RemovedHost{Containers: []api.Container{}, Volumes: []api.Volume{}}
	var saved []string
	for _, c := range s.On(host) {
		if s.CheckReassign(c, true) != nil {
			lost.Containers = append(lost.Containers, api.NewContainer(c))
			continue
		}
		lost.Reassigned = append(lost.Reassigned, api.NewContainer(c))
		saved = append(saved, c.ReplicatedVolumes()...)
	}
	for _, v := range s.Volumes() {
		if v.Host == host && !slices.Contains(saved, v.Source) {
			lost.Volumes = append(lost.Volumes, api.NewVolume(v))
		}
	}
	return lost
}

// handleSettings returns the placement policy and the automation settings.
func (ha *hostAPI) handleSettings(*http.Request) (any, error) {
	s := ha.Store.State()
	return api.Settings{Policy: s.Policy(), Automation: s.Automation()}, nil
}

// handleSettingsUpdate replaces the settings. It validates both parts before it commits either.
func (ha *hostAPI) handleSettingsUpdate(r *http.Request) (any, error) {
	var req api.Settings
	if err := rpc.ReadJSON(r, &req); err != nil {
		return nil, err
	}
	s := ha.Store.State()
	if err := checkClientKnows(r, "the cluster's settings", []any{s.Policy(), s.Automation()}); err != nil {
		return nil, err
	}
	if err := cmp.Or(s.CheckHostsHave(cluster.LevelOf(req)), req.Policy.Check()); err != nil {
		return nil, err
	}
	if err := req.Automation.Check(); err != nil {
		return nil, err
	}
	if _, err := store.CommitAs[*cluster.Policy](r.Context(), ha.Store,
		state.SetPolicy{Policy: req.Policy}); err != nil {
		return nil, err
	}
	if _, err := store.CommitAs[*cluster.Automation](r.Context(), ha.Store,
		state.SetAutomation{Automation: req.Automation}); err != nil {
		return nil, err
	}
	return ha.handleSettings(r)
}

// handleCapacity counts how many more containers of the requested size fit, now and after the loss of any one host.
func (ha *hostAPI) handleCapacity(r *http.Request, req api.CreateRequest) (any, error) {
	if err := req.Limits.Check(); err != nil {
		return nil, err
	}
	if err := req.Rules.Check(); err != nil {
		return nil, err
	}
	s := ha.Store.State()
	project := cmp.Or(req.Project, rpc.CallerOf(r.Context()).Project)
	c := cluster.Container{Spec: cluster.Spec{Limits: req.Limits, Rules: req.Rules}}
	c.Storage = s.RulesOf(project).StorageFor(req.Storage)
	if err := s.CheckStorage(project, c.Storage); err != nil {
		return nil, err
	}
	capacity := scheduler.Capacity(ha.Placement.Snapshot(""),
		scheduler.Request{Need: c.Need(), Rules: req.Rules, HA: req.HighlyAvailable()})
	var warnings []string
	ha.Placement.Measured(placement.ForRequest(), nil, func(snap scheduler.Snapshot) (reliefs []cluster.Move) {
		warnings, reliefs = scheduler.SlowReliefs(snap, nil)
		return reliefs
	})
	return api.CapacityReply{
		Now: capacity.Now, AfterLoss: capacity.AfterAny, Worst: capacity.Worst,
		Idle: capacity.Idle, ExpectedRAM: capacity.Memory, ExpectedDisk: capacity.Disk, Warnings: warnings,
	}, nil
}

// handleWhatIf simulates the loss of a host. It changes nothing.
func (ha *hostAPI) handleWhatIf(r *http.Request) (any, error) {
	host := r.PathValue("host")
	if _, err := ha.Store.FindHost(host); err != nil {
		return nil, err
	}
	loss, moves := scheduler.WhatIf(ha.Placement.Snapshot(""), host)
	reply := api.WhatIfReply{
		Host: host, Why: loss.String(), Protected: loss.Protects, Homes: moves, Unplaced: []api.Unplaced{},
		Short: loss.Short,
	}
	reply.HostLoss = ha.Standbys.Predict(r.Context(), host)
	for _, u := range loss.Unplaced {
		reply.Unplaced = append(reply.Unplaced, api.Unplaced{Container: u.Container, Name: u.Name, Why: u.Why})
	}
	return reply, nil
}

// handleUsage records a host's usage report.
func (ha *hostAPI) handleUsage(r *http.Request, report peer.UsageReport) (any, error) {
	ha.Placement.Usage.Record(ha.Store.State(), rpc.Peer(r), report, time.Now())
	return struct{}{}, nil
}

// handleKernel records a host's report of kernel features.
func (ha *hostAPI) handleKernel(r *http.Request, report peer.KernelReport) (any, error) {
	ha.Placement.Kernels.Record(ha.Store.State(), rpc.Peer(r), report)
	return struct{}{}, nil
}
