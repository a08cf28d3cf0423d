// Package migrations starts and aborts migrations on the leader. It chooses the target and the mode, and asks both
// hosts what blocks a migration. The hosts run the migration themselves; see package migrator.
//
// The one rule for callers: a migration starts as a committed record, so Migrate and Begin return before it has run.
package migrations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Controller starts and aborts migrations.
type Controller struct {
	Store     *store.Store
	Peers     *peer.Client
	Placement *placement.Service
}

// resolve validates a request and returns its container and target.
func (mc *Controller) resolve(
	ctx context.Context, ct string, req api.MigrateRequest,
) (c *cluster.Container, to string, err error) {
	if req.Mode != "" && !slices.Contains(api.Modes(), req.Mode) {
		return nil, "", api.Errorf(api.CodeUsage, "", "invalid migration mode %q; use one of %s", req.Mode,
			strings.Join(api.Modes(), ", "))
	}
	if req.MaxDowntimeMS < 0 {
		return nil, "", api.Errorf(api.CodeUsage, "", "invalid maximum downtime %d ms: must be at least 1 ms",
			req.MaxDowntimeMS)
	}
	c, err = mc.Store.Find(ctx, ct)
	if err != nil {
		return nil, "", err
	}
	if c.Waiting() {
		return nil, "", rpc.ErrNotPlaced(c)
	}
	if c.IsSuspending() {
		return nil, "", state.ErrSuspending(c)
	}
	if req.Storage == "" {
		to, err = mc.chooseTarget(c, req.To)
		return c, to, err
	}
	to = cmp.Or(req.To, c.Host)
	s := mc.Store.State()
	checked := *c
	if c.FailedWithMemory() { // its memory has the same requirements
		checked.State = cluster.Suspended
	}
	if err := s.CheckStorageMove(&checked, to, req.Storage); err != nil {
		return nil, "", err
	}
	if to != c.Host {
		to, err = mc.chooseTarget(s.InStorage(c, req.Storage), to)
		return c, to, err
	}
	if req.Mode == cluster.ModePostCopy && !c.IsInactive() {
		return nil, "", api.Errorf(api.CodeRefused, "omit --mode post-copy, or name another host",
			"post-copy cannot move %s on its own host", c.Ref())
	}
	return c, to, nil
}

// storageWarnings says which volumes of c a move to a storage pool takes from a third one, or leaves behind.
func storageWarnings(s *state.State, c *cluster.Container, storage string) (warnings []string) {
	for i, now := range s.InStorage(c, storage).Mounts {
		was := c.Mounts[i]
		from := cluster.StorageName(was.Storage)
		switch {
		case storage == "" || !was.Managed() || from == storage:
		case now == was:
			warnings = append(warnings,
				fmt.Sprintf("volume %s stays in storage pool %s, because others mount it", was.Volume, from))
		case was.Storage != c.Storage:
			warnings = append(warnings, fmt.Sprintf("volume %s moves too, from storage pool %s", was.Volume, from))
		}
	}
	return slices.Compact(warnings)
}

// Check reports what would block the migration of the container with the CTID or name ct.
func (mc *Controller) Check(ctx context.Context, ct string, req api.MigrateRequest) (api.PreflightResult, error) {
	c, to, err := mc.resolve(ctx, ct, req)
	if err != nil {
		return api.PreflightResult{}, err
	}
	req, restartWarnings, err := mc.leaveReadOnly(c, req)
	if err != nil {
		return api.PreflightResult{}, err
	}
	mode := cluster.ModeOffline
	if c.State == cluster.Running && req.Mode != cluster.ModeOffline && req.Mode != cluster.ModeNearLive {
		mode = cluster.ModeLive
		if req.Mode == cluster.ModePostCopy {
			mode = req.Mode
		}
	}
	moves := []cluster.Move{{Container: c.ID, From: c.Host, To: to}}
	if s := mc.Store.State(); s.InStorage(c, req.Storage) == c {
		mc.Placement.Predict(moves)
	} else if to != c.Host {
		moves[0].Cost = mc.Placement.PredictFullCopy(c, to)
	}
	v, err := mc.check(ctx, c, to, req.Storage, mode)
	v.Cost = moves[0].Cost
	v.Warnings = append(v.Warnings, restartWarnings...)
	if err != nil || c.State != cluster.Running || req.MaxDowntimeMS == 0 {
		return v, err
	}
	if !cluster.IsLiveMode(mode) {
		return v, errNoDowntimeLimit(c, req.Mode)
	}
	least := migrate.LeastDowntime(mc.Store.State().LastMove(c.ID))
	limit := time.Duration(req.MaxDowntimeMS) * time.Millisecond
	if least > limit {
		v.OK = false
		v.Blockers = append(v.Blockers, api.Blocker{
			What: fmt.Sprintf("the predicted downtime is at least %s, and the limit is %s",
				least.Round(time.Millisecond), limit),
			Remedy: "raise the downtime limit, or migrate without one",
		})
	}
	return v, nil
}

func errNoDowntimeLimit(c *cluster.Container, mode string) error {
	return api.Errorf(api.CodeRefused, "",
		"cannot limit the downtime of %s in mode %s: the container is restarted, and its startup time is unknown",
		c.Ref(), mode)
}

// Migrate starts the migration of the container with the CTID or name ct, unless something blocks it.
func (mc *Controller) Migrate(ctx context.Context, ct string, req api.MigrateRequest) (*api.Operation, error) {
	c, to, err := mc.resolve(ctx, ct, req)
	if err != nil {
		return nil, err
	}
	if mc.Peers.Down(ctx, c.Host) {
		return nil, api.Errorf(api.CodeConflict, "try again when "+c.Host+" is back", "%s, the host of %s, is down",
			c.Host, c.Ref())
	}
	if f := mc.Peers.Fault(c.Host); f.Reason != "" && !f.Follows {
		return nil, api.Errorf(api.CodeConflict, "repair the host first", "%s, the host of %s, is unhealthy: %s",
			c.Host, c.Ref(), f.Reason)
	}
	c = mc.HoldSleep(ctx, c)
	inactive := c.IsInactive()
	if c.State != cluster.Running && !inactive {
		return nil, api.Errorf(api.CodeConflict, "try again when it is running or stopped", "%s is %s", c.Ref(),
			c.State)
	}
	req, restartWarnings, err := mc.leaveReadOnly(c, req)
	if err != nil {
		return nil, err
	}
	check := mc.checkOnce(ctx, c, to, req.Storage)
	if req.Mode, err = mc.chooseMode(c, check, req, inactive); err != nil {
		return nil, err
	}
	checked, err := check(req.Mode)
	if err != nil {
		return nil, err
	}
	if err := refuseBlocked(c, checked, req); err != nil {
		return nil, err
	}
	if inactive {
		req.MaxDowntimeMS = 0 // a container that is not running has no downtime
	}
	op, err := mc.Begin(ctx, c,
		cluster.Operation{
			ID: store.NewID(), Migration: cluster.Migration{
				To: to, Mode: req.Mode, Force: req.Force, MaxDowntimeMS: req.MaxDowntimeMS, Storage: req.Storage,
			},
		})
	if err != nil {
		return nil, err
	}
	return &api.Operation{Operation: *op, Warnings: append(checked.Warnings, restartWarnings...)}, nil
}

// ReadOnlyStorage returns a storage pool with a disk of c that its host can only read, or "". The cached writes of c
// cannot be saved then, so it can leave only in mode offline. It would be stopped at its next write anyway.
func (mc *Controller) ReadOnlyStorage(c *cluster.Container) string {
	if strings.HasPrefix(mc.Peers.Fault(c.Host).Reason, cluster.LocalFault) {
		return cluster.LocalStorage
	}
	if h := mc.Store.State().Host(c.Host); h != nil {
		return h.ReadOnlyStorage(c.Need().Pools)
	}
	return ""
}

// leaveReadOnly selects mode offline for a container that runs on a read-only storage pool, and returns a warning. It
// refuses a request that rules out a restart.
func (mc *Controller) leaveReadOnly(
	c *cluster.Container, req api.MigrateRequest,
) (_ api.MigrateRequest, warnings []string, _ error) {
	name := mc.ReadOnlyStorage(c)
	if name == "" || c.State != cluster.Running {
		return req, nil, nil
	}
	why := fmt.Sprintf("storage pool %s is read-only on %s", name, c.Host)
	wantsLive := !req.LeaderChoosesMode() && cluster.IsLiveMode(req.Mode)
	if wantsLive || req.MaxDowntimeMS > 0 {
		return req, nil, api.Errorf(api.CodeRefused, "use --offline, without --max-downtime",
			"%s cannot be migrated live: %s", c.Ref(), why)
	}
	req.Mode = cluster.ModeOffline
	return req, []string{why + ", so the container is restarted, and loses the writes that it has not synced"}, nil
}

// chooseTarget validates the requested target, or asks the scheduler for one if want is empty.
func (mc *Controller) chooseTarget(c *cluster.Container, want string) (string, error) {
	if want == c.Host {
		return "", api.Errorf(api.CodeConflict, "name another host, or omit the target", "%s is already on %s",
			c.Ref(), want)
	}
	if want != "" && mc.Store.State().Host(want) == nil {
		return "", rpc.NotFound("host", want, "vzcluster host ls")
	}
	if err := mc.Store.State().CheckRunsContainers(want); err != nil {
		return "", err
	}
	s := mc.Store.State()
	mayHaveCopy := c.HA.Standby != "" || len(c.History) > 0
	if want == "" && mayHaveCopy {
		mc.Placement.Survey(c.Host)
	}
	d := scheduler.Place(mc.Placement.Snapshot(c.Digest), scheduler.Request{
		ID: c.ID, Need: s.NeedElsewhere(c), Rules: s.Constrained(c).PlacementRules(), Pin: want, Exclude: c.Host,
	})
	if d.Host == "" {
		return "", api.Errorf(api.CodeNoFit, "", "%s", d.Why)
	}
	return d.Host, nil
}

// chooseMode returns the requested mode, or live by default. Only mode auto falls back to restarting the container.
func (mc *Controller) chooseMode(
	c *cluster.Container, check checkFunc, req api.MigrateRequest, inactive bool,
) (string, error) {
	mode := req.Mode
	switch {
	case inactive:
		return cluster.ModeOffline, nil
	case req.LeaderChoosesMode() && req.MaxDowntimeMS > 0: // only live modes can limit the downtime
		return mc.modeForDowntime(c, check, req)
	case mode == "":
		mode = cluster.ModeLive
	case mode == api.ModeAuto:
		mode = cluster.ModeLive
		v, err := check(mode)
		if err != nil {
			return "", err
		}
		if len(remainingBlockers(v, req)) > 0 {
			mode = cluster.ModeNearLive
		}
	}
	if !cluster.IsLiveMode(mode) && req.MaxDowntimeMS > 0 {
		return "", errNoDowntimeLimit(c, mode)
	}
	return mode, nil
}

// modeForDowntime returns post-copy if the settings allow it, nothing blocks it, and the downtime predicted from the
// last migration and the current memory use exceeds the limit. Otherwise it returns live.
func (mc *Controller) modeForDowntime(c *cluster.Container, check checkFunc, req api.MigrateRequest) (string, error) {
	s := mc.Store.State()
	staysOnHost := req.Storage != "" && cmp.Or(req.To, c.Host) == c.Host
	if !s.Automation().PostCopy || staysOnHost {
		return cluster.ModeLive, nil
	}
	v, err := check(cluster.ModePostCopy)
	if err != nil || len(remainingBlockers(v, req)) > 0 ||
		scheduler.PredictDowntime(s.LastMove(c.ID), v.RAM) <= float64(req.MaxDowntimeMS) {
		return cluster.ModeLive, err
	}
	return cluster.ModePostCopy, nil
}

// Begin commits a migration of ct, which the agents of both hosts then run. The caller sets op.ID, op.To and op.Mode.
func (mc *Controller) Begin(
	ctx context.Context, ct *cluster.Container, op cluster.Operation,
) (*cluster.Operation, error) {
	op.Kind = cluster.OpMigrate
	op.Started = time.Now().UTC()
	op.Container = ct.ID
	op.Generation = ct.Generation
	op.From = ct.Host
	hasNoProcesses := ct.IsInactive() || ct.State == cluster.Suspended
	op.IfInactive = hasNoProcesses && mc.Store.State().Level() >= state.LiveChangesLevel
	if op.To == ct.Host && op.Storage != "" { // the host runs it alone
		op.Kind = cluster.OpMoveStorage
		op.Task = &cluster.Task{}
		return store.CommitAs[*cluster.Operation](ctx, mc.Store, state.BeginTask{Operation: op})
	}
	s := mc.Store.State()
	if err := placement.CheckCores(s, op.To, s.NeedElsewhere(ct).Cores); err != nil {
		return nil, err
	}
	return store.CommitAs[*cluster.Operation](ctx, mc.Store, state.BeginMigration{Operation: op})
}

// AbortOnHost aborts the running migrations from and to a host that is down.
func (mc *Controller) AbortOnHost(ctx context.Context, host string) error {
	for _, op := range mc.Store.State().Operations() {
		involvesHost := op.From == host || op.To == host
		if op.Kind != cluster.OpMigrate || op.Status != cluster.OpRunning || !involvesHost {
			continue
		}
		_, err := mc.Store.Commit(ctx,
			state.AbortMigration{Operation: op.ID, Reason: "host " + host + " went down", At: time.Now().UTC()})
		if err != nil && !errors.Is(err, cluster.ErrStale) {
			return err
		}
	}
	return nil
}

// Progress fetches the progress of a migration from its source. It returns nil if none is available.
func (mc *Controller) Progress(ctx context.Context, op *cluster.Operation) *cluster.Progress {
	hasSource := op != nil && op.Kind.MovesDisks() && op.From != ""
	if !hasSource || !mc.Peers.Alive(op.From) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peer.QueryTimeout)
	defer cancel()
	var p cluster.Progress
	err := mc.Peers.Call(ctx, op.From, api.RoutePeerProgress.With(op.ID), nil, &p)
	if err != nil || len(p.Stages) == 0 {
		return nil
	}
	return &p
}

// AbortOnDeadHosts aborts the migrations of the hosts for which dead is true. No other host would, and plans wait for
// them. A committed migration rolls forward when its target returns.
func (mc *Controller) AbortOnDeadHosts(ctx context.Context, dead func(host string) bool) error {
	for _, h := range mc.Store.State().Hosts() {
		if !dead(h.Name) {
			continue
		}
		if err := mc.AbortOnHost(ctx, h.Name); err != nil {
			return err
		}
	}
	return nil
}
