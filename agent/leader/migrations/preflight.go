package migrations

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// check collects the blockers of a migration from the source and the target.
func (mc *Controller) check(
	ctx context.Context, c *cluster.Container, to, storage, mode string,
) (v api.PreflightResult, err error) {
	var found []migrate.Blocker
	targetChecked := wait.Async(func() (err error) {
		found, err = mc.checkTarget(ctx, c, to, storage, targetCheckMode(c, to, mode))
		return err
	})
	if cluster.IsLiveMode(mode) {
		route := api.RoutePeerPreflight.With(c.ID).Query(url.Values{"to": {to}})
		if err := mc.Peers.Call(ctx, c.Host, route, nil, &v); err != nil {
			return v, err
		}
		v.Blockers = append(v.Blockers, c.Preflight.Failures()...)
	}
	err = targetChecked()
	v.To = to
	v.Warnings = append(v.Warnings, storageWarnings(mc.Store.State(), c, storage)...)
	v.Blockers = append(v.Blockers, found...)
	v.OK = len(v.Blockers) == 0
	return v, err
}

// checkFunc returns the result of check for a mode.
type checkFunc func(mode string) (api.PreflightResult, error)

// checkOnce returns a function that checks each mode at most once, because the hosts scan the container for a check.
func (mc *Controller) checkOnce(ctx context.Context, c *cluster.Container, to, storage string) checkFunc {
	results := map[string]api.PreflightResult{}
	return func(mode string) (v api.PreflightResult, err error) {
		v, known := results[mode]
		if !known {
			if v, err = mc.check(ctx, c, to, storage, mode); err != nil {
				return v, err
			}
			results[mode] = v
		}
		v.Blockers = slices.Clone(v.Blockers) // callers delete from it
		return v, nil
	}
}

// targetCheckMode returns the mode to check. A suspended container counts as live, because the target must restore it.
func targetCheckMode(c *cluster.Container, to, mode string) string {
	if to == c.Host { // it needs only disk space
		return cluster.ModeOffline
	}
	if c.State == cluster.Suspended {
		return cluster.ModeLive
	}
	return mode
}

// remainingBlockers returns the blockers of v, without exec sessions if req.Force is set. It modifies v.Blockers.
func remainingBlockers(v api.PreflightResult, req api.MigrateRequest) []api.Blocker {
	return slices.DeleteFunc(v.Blockers, func(b api.Blocker) bool { return req.Force && b.Session })
}

// refuseBlocked returns an error for the first blocker, if any. Both hosts check again before copying or freezing.
func refuseBlocked(c *cluster.Container, v api.PreflightResult, req api.MigrateRequest) error {
	// The cause of an earlier failure may be gone.
	v.Blockers = slices.DeleteFunc(v.Blockers, func(b api.Blocker) bool { return b.Failed })
	if v.Blockers = remainingBlockers(v, req); len(v.Blockers) == 0 {
		return nil
	}
	b := v.Blockers[0]
	more := ""
	how := "migrated"
	if n := len(v.Blockers) - 1; n > 0 {
		more = fmt.Sprintf(" (and %d more, see 'vzcluster migrate --check-only')", n)
	}
	if cluster.IsLiveMode(req.Mode) {
		how = "migrated live"
	}
	who := b.Who()
	if who != "" {
		who = "process " + who
	}
	return api.Errorf(api.CodeRefused, b.Remedy, "%s cannot be %s: %s%s%s", c.Ref(), how, who, b.What, more)
}

// checkTarget sends the source's description of c to the target and returns the blockers that the target finds.
func (mc *Controller) checkTarget(
	ctx context.Context, c *cluster.Container, to, storage, mode string,
) ([]migrate.Blocker, error) {
	var o migrate.SourceInfo
	var found []migrate.Blocker
	query := url.Values{}
	if cluster.IsLiveMode(mode) {
		query.Set("live", "1")
	}
	err := mc.Peers.Call(ctx, c.Host, api.RoutePeerSourceInfo.With(c.ID).Query(query), nil, &o)
	o.Storage = storage
	o.PostCopy = mode == cluster.ModePostCopy
	if err == nil {
		err = mc.Peers.Call(ctx, to, api.RoutePeerCheckTarget.With(c.ID), o, &found)
	}
	if errors.Is(err, cluster.ErrNotFound) || errors.Is(err, runtime.ErrNotFound) ||
		api.CodeOf(err) == api.CodeNotFound {
		return nil, nil
	}
	return found, err
}
