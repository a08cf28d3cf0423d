package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// counterHost returns where the container with the counter is, the leader, and the hosts that are neither.
func (d *demo) counterHost(ctx context.Context) (on, leader string, others []string, err error) {
	st, err := d.status(ctx, d.lab.Hosts()[0])
	if err != nil {
		return "", "", nil, err
	}
	for _, ct := range st.Containers {
		if ct.Name == d.containers[0].Name {
			on = ct.Host
		}
	}
	for _, h := range st.Hosts {
		if h.Name != on && !h.Leader {
			others = append(others, h.Name)
		}
	}
	return on, st.Leader, others, nil
}

// firstMigration targets a follower, so that its agent can be killed independently of the leader.
func (d *demo) firstMigration(ctx context.Context) error {
	_, _, others, err := d.counterHost(ctx)
	if err != nil {
		return err
	}
	return d.migrateCounter(ctx, others[0])
}

// secondMigration goes to a host where the container has not been.
func (d *demo) secondMigration(ctx context.Context) error {
	been := d.result.Migrations[0]
	to := slices.DeleteFunc(d.lab.Hosts(), func(h string) bool { return h == been.From || h == been.To })
	return d.migrateCounter(ctx, to[0])
}

// migrateCounter migrates the container with the counter under its two clients.
func (d *demo) migrateCounter(ctx context.Context, to string) error {
	ct := d.containers[0].Name
	before, err := d.count.report()
	if err != nil {
		return err
	}
	lines, err := d.shell.check()
	if err != nil {
		return err
	}
	d.log.line("migrating %s to %s after %d increments and %d ssh lines", ct, to, before.Acked, lines)
	op, err := d.migrate(ctx, ct, to)
	if err != nil {
		return err
	}
	after, err := d.count.waitFor(ctx, d.e, before.Acked, 1) // maybe from before the freeze
	if err != nil {
		return err
	}
	back, err := d.count.waitFor(ctx, d.e, after.Acked, 100)
	if err != nil {
		return err
	}
	if lines, err = d.shell.waitFor(ctx, d.e, lines, 20); err != nil {
		return err
	}
	m := newMigrationResult(ct, *op.Result)
	m.ClientGap = max(after.GapMS, back.GapMS)
	m.Counted = after.Acked - before.Acked
	d.result.Migrations = append(d.result.Migrations, m)
	d.log.line("%s", m)
	d.log.line("the client waited at most %s for a reply; the counter is at %d, with %d increments during the "+
		"migration", view.Millis(m.ClientGap), back.Acked, m.Counted)
	d.log.line("the ssh session is at line %d", lines)
	return nil
}

// migrate live-migrates a container and returns the finished operation. A restart counts as a failure.
func (d *demo) migrate(ctx context.Context, ct, to string) (op api.Operation, err error) {
	err = d.withClient(d.lab.Hosts()[0], func(cl *client.Client) error {
		if op, err = cl.Migrate(ctx, ct, api.MigrateRequest{To: to, Mode: "live"}); err != nil {
			return fmt.Errorf("failed to migrate %s to %s: %w", ct, to, err)
		}
		op, err = operation.Follow(ctx, d.e, cl, op, func(api.Operation) {})
		return err
	})
	switch {
	case err != nil:
	case op.Status != cluster.OpDone || op.Result == nil:
		err = fmt.Errorf("migration of %s to %s %s: %s", ct, to, op.Status, view.Dash(op.Error))
	case op.Result.Restarted:
		err = fmt.Errorf("%s was restarted on %s instead of live-migrated", ct, to)
	}
	return op, err
}

func (d *demo) killAgent(ctx context.Context) error {
	host, _, _, err := d.counterHost(ctx)
	if err != nil {
		return err
	}
	born, err := d.initStartTimes(ctx, host)
	if err != nil {
		return err
	}
	old, err := d.lab.AgentPID(host)
	if err != nil {
		return err
	}
	before, err := d.count.report()
	if err != nil {
		return err
	}
	start := time.Now()
	if err := d.lab.Kill(ctx, host, false); err != nil {
		return err
	}
	d.log.line("killed process %d, the agent of %s", old, host)
	if err := d.waitUntil(ctx, "the agent of "+host+" to restart", func(ctx context.Context) (bool, error) {
		st, err := d.status(ctx, host)
		if err != nil {
			return false, err
		}
		return st.Joined && st.Quorum && st.Leader != "", nil
	}); err != nil {
		return err
	}
	took := time.Since(start)
	after, err := d.count.waitFor(ctx, d.e, before.Acked, 1)
	if err != nil {
		return err
	}
	if err := d.checkNotRestarted(ctx, host, born); err != nil {
		return err
	}
	d.result.Agent = faultResult{Host: host, Seconds: took.Seconds(), Containers: len(born)}
	d.log.line("the host's init restarted the agent, which responded after %.1f s", took.Seconds())
	d.log.line("%s kept running with the same PID 1; %d increments meanwhile, longest wait %s",
		view.Count(len(born), "container"), after.Acked-before.Acked, view.Millis(after.GapMS))
	return nil
}

// checkNotRestarted fails if a container on a host was started again or is gone.
func (d *demo) checkNotRestarted(ctx context.Context, host string, born map[string]int) error {
	now, err := d.initStartTimes(ctx, host)
	if err != nil {
		return err
	}
	if !maps.Equal(born, now) {
		return fmt.Errorf("containers on %s were restarted: the start times of PID 1 changed from %v to %v", host,
			born, now)
	}
	return nil
}

func (d *demo) killLeader(ctx context.Context) error {
	_, leader, _, err := d.counterHost(ctx)
	if err != nil {
		return err
	}
	born, err := d.initStartTimes(ctx, leader)
	if err != nil {
		return err
	}
	rest := slices.DeleteFunc(d.lab.Hosts(), func(h string) bool { return h == leader })
	start := time.Now()
	if err := d.lab.Kill(ctx, leader, true); err != nil {
		return err
	}
	d.log.line("killed the agent of the leader, %s", leader)
	ct, err := d.createWithRetry(ctx, rest[0], lateName)
	if err != nil {
		return err
	}
	d.result.Leader = faultResult{Host: leader, Seconds: time.Since(start).Seconds(), Containers: len(born)}
	st, err := d.status(ctx, rest[0])
	if err != nil {
		return err
	}
	d.result.Leader.Successor = st.Leader
	d.log.line("%s is the new leader; after %.1f s the cluster created %s on %s", st.Leader, d.result.Leader.Seconds,
		ct.Name, ct.Host)
	if err := d.withClient(rest[0], func(cl *client.Client) error {
		_, err := cl.Action(ctx, ct.Name, "start", api.ActionRequest{})
		return err
	}); err != nil {
		return err
	}
	d.containers = append(d.containers, ct)
	if err := d.checkHTTP(ctx); err != nil {
		return err
	}
	d.log.line("%s serve HTTP, including those on %s", view.Count(len(d.containers), "container"), leader)
	return d.restartLeader(ctx, leader, born)
}

// createWithRetry retries a create until the cluster has a leader again. It does not start the container, because only
// the time to the decision is measured.
func (d *demo) createWithRetry(ctx context.Context, host, name string) (ct api.Container, err error) {
	r := createRequest(name)
	r.Start = false
	err = d.waitUntil(ctx, "the cluster to accept a new container", func(ctx context.Context) (bool, error) {
		try, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		err := d.withClient(host, func(cl *client.Client) (err error) {
			ct, err = cl.Create(try, r)
			if api.CodeOf(err) == api.CodeConflict { // an earlier try was accepted, its answer got lost
				ct, err = cl.Container(try, name)
			}
			return err
		})
		return err == nil, err
	})
	return ct, err
}

func (d *demo) restartLeader(ctx context.Context, host string, born map[string]int) error {
	if err := d.lab.Start(ctx, host); err != nil {
		return err
	}
	if err := d.waitUntil(ctx, host+" to rejoin", func(ctx context.Context) (bool, error) {
		st, err := d.status(ctx, host)
		alive := 0
		for _, h := range st.Hosts {
			if h.Alive {
				alive++
			}
		}
		return st.Joined && st.Quorum && alive == hostCount, err
	}); err != nil {
		return err
	}
	if err := d.checkNotRestarted(ctx, host, born); err != nil {
		return err
	}
	d.log.line("restarted the agent of %s; %s kept running there", host, view.Count(len(born), "container"))
	return nil
}

func (d *demo) destroyHalf(ctx context.Context) error {
	st, err := d.status(ctx, d.lab.Hosts()[0])
	if err != nil {
		return err
	}
	gone := pickHalf(st.Containers, d.containers[0].Name)
	var g errgroup.Group
	for _, name := range gone {
		g.Go(func() error {
			return d.withClient(d.lab.Hosts()[0], func(cl *client.Client) error {
				_, err := cl.Action(ctx, name, "destroy", api.ActionRequest{Force: true, Now: true})
				return err
			})
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	d.containers = slices.DeleteFunc(d.containers,
		func(ct api.Container) bool { return slices.Contains(gone, ct.Name) })
	d.result.Destroyed = len(gone)
	d.log.line("destroyed %s", joinNames(gone))
	return d.waitUntil(ctx, "the containers to be destroyed", func(ctx context.Context) (bool, error) {
		st, err := d.status(ctx, d.lab.Hosts()[0])
		return len(st.Containers) == len(d.containers), err
	})
}

// pickHalf picks half of the containers, always from the fullest host, and never keep.
func pickHalf(cts []api.Container, keep string) []string {
	on := map[string][]string{}
	for _, ct := range cts {
		on[ct.Host] = append(on[ct.Host], ct.Name)
	}
	var gone []string
	for range len(cts) / 2 {
		fullest := ""
		for _, h := range slices.Sorted(maps.Keys(on)) {
			if len(on[h]) > len(on[fullest]) {
				fullest = h
			}
		}
		i := len(on[fullest]) - 1
		if on[fullest][i] == keep && i > 0 {
			i--
		}
		gone = append(gone, on[fullest][i])
		on[fullest] = slices.Delete(on[fullest], i, i+1)
	}
	slices.Sort(gone)
	return gone
}

func (d *demo) consolidate(ctx context.Context) error {
	var op api.Operation
	err := d.withClient(d.lab.Hosts()[0], func(cl *client.Client) error {
		plan, err := cl.Consolidate(ctx, api.PlanRequest{DryRun: true})
		if err != nil {
			return err
		}
		if len(plan.Steps) == 0 {
			return fmt.Errorf("no host can be freed: %s", view.Dash(plan.Error))
		}
		d.log.line("the plan (dry run):")
		d.log.block(view.Plan(plan).Table())
		if op, err = cl.Consolidate(ctx, api.PlanRequest{}); err != nil {
			return err
		}
		if op, err = operation.Follow(ctx, d.e, cl, op, func(api.Operation) {}); err != nil {
			return err
		}
		return errors.Join(operation.Err(op, "consolidation"), d.recordPlanMigrations(ctx, cl, op))
	})
	if err != nil {
		return err
	}
	st, err := d.status(ctx, d.lab.Hosts()[0])
	if err != nil {
		return err
	}
	for _, h := range st.Hosts {
		if h.Containers == 0 {
			d.result.Freed = append(d.result.Freed, h.Name)
		}
	}
	if len(d.result.Freed) == 0 {
		return errors.New("consolidation did not free a host")
	}
	if err := d.checkHTTP(ctx); err != nil {
		return err
	}
	d.log.line("freed %s; all containers still serve HTTP:", joinNames(d.result.Freed))
	d.log.block(view.Status(st).Table())
	return nil
}

// recordPlanMigrations records the results of a plan's migrations.
func (d *demo) recordPlanMigrations(ctx context.Context, cl *client.Client, op api.Operation) error {
	for _, s := range op.Steps {
		m, err := cl.Operation(ctx, s.Operation, 0)
		if err != nil {
			return err
		}
		if m.Result == nil || m.Result.Restarted {
			return fmt.Errorf("%s was not live-migrated to %s", s.Name, s.To)
		}
		d.result.Consolidated = append(d.result.Consolidated, newMigrationResult(s.Name, *m.Result))
		d.log.line("%-8s %s", s.Name, d.result.Consolidated[len(d.result.Consolidated)-1])
	}
	return nil
}
