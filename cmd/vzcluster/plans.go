package main

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

func planCommand(e *env) *cli.Command {
	act := func(verb, usage, more string) *cli.Command {
		return &cli.Command{
			Name: verb, Usage: usage, ArgsUsage: "ID", Description: more,
			Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
				op, err := cl.ActOnPlan(ctx, c.Args().First(), verb)
				if err != nil {
					return err
				}
				return e.show(c, op, operationRecord(op))
			}),
		}
	}
	return &cli.Command{
		Name: "plan", Usage: "manage migration plans",
		Description: `'host drain', 'rebalance', 'consolidate' and 'maintain' create plans. With --save, a plan
waits for your approval.

Example:
  vzcluster consolidate --save
  vzcluster plan ls
  vzcluster plan approve 3f9c0a7be112`,
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list plans by start time",
				Action: e.with(0, 0, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					ops, err := cl.Operations(ctx)
					if err != nil {
						return err
					}
					plans := []api.Operation{}
					for _, op := range ops {
						if op.IsPlan() {
							plans = append(plans, op)
						}
					}
					return e.show(c, plans, operationView(plans))
				}),
			},
			{
				Name: "show", Usage: "show a plan's migrations and their reasons", ArgsUsage: "ID",
				Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					op, err := cl.Watch(ctx, c.Args().First(), 0)
					if err != nil {
						return err
					}
					return e.show(c, op, operationRecord(op))
				}),
			},
			{Name: "watch", Usage: "show the progress of a plan until it finishes", ArgsUsage: "ID", Action: e.with(1, 1, e.watch)},
			act("approve", "run a saved plan",
				"Each migration is checked again before it starts, and is withdrawn if it is no longer valid."),
			act("reject", "discard a saved plan", ""),
			act("pause", "pause a plan after the migrations in progress", ""),
			act("resume", "resume a paused plan", ""),
			act("stop", "stop a running plan", "Migrations in progress are completed. The remaining ones are withdrawn."),
		},
	}
}

func rebalanceCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "rebalance", Usage: "even out the load of hosts by live migration", ArgsUsage: " ",
		Description: `The command migrates as few containers as possible from the fullest hosts to the emptiest,
until hosts differ by at most --imbalance. Use it to fill a host that has just joined.

Example:
  vzcluster rebalance --dry-run`,
		Flags: append(planFlags(), &cli.IntFlag{Name: "imbalance", Value: 10, Usage: "tolerate a difference of `N` percentage points between hosts"}),
		Action: e.with(0, 0, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			points := c.Int("imbalance")
			if points < 1 || points > 100 {
				return usagef(c, "--imbalance must be between 1 and 100")
			}
			return e.carryOut(ctx, c, planned{
				cl: cl, what: "rebalancing", nothing: "the hosts are already balanced",
				start: func(dry bool) (api.Operation, error) {
					r := planRequest(c, dry)
					r.Imbalance = points
					return cl.Rebalance(ctx, r)
				},
			})
		}),
	}
}

func maintainCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "maintain", Usage: "do rolling maintenance: drain each host, run a hook on it and refill it", ArgsUsage: "[HOST...]",
		Description: `Without HOST, all hosts are maintained, one at a time. The hook is a program in the host's
hooks_dir. If it reboots the host, the plan waits for the host to return. Without a hook,
the plan pauses whenever a host is empty; continue it with 'vzcluster plan resume'.

Example:
  vzcluster maintain host2 host3 --hook upgrade`,
		Flags: append(planFlags(), &cli.StringFlag{Name: "hook", Usage: "run '`NAME` maintain HOST' from hooks_dir on each drained host"}),
		Action: e.with(0, -1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			return e.carryOut(ctx, c, planned{
				cl: cl, what: "maintenance", nothing: "there is nothing to maintain",
				start: func(dry bool) (api.Operation, error) {
					r := planRequest(c, dry)
					r.Hosts, r.Hook = c.Args().Slice(), c.String("hook")
					return cl.Maintain(ctx, r)
				},
			})
		}),
	}
}

// planRequest reads the flags that all plans have.
func planRequest(c *cli.Context, dry bool) api.PlanRequest {
	return api.PlanRequest{DryRun: dry, Save: c.Bool("save"), Partial: c.Bool("partial"), Offline: c.Bool("offline"), Parallel: c.Int("parallel")}
}

// saved tells what to do with a plan that waits for approval.
func (e *env) saved(c *cli.Context, op api.Operation) error {
	e.progress("saved plan %[1]s; review it with 'vzcluster plan show %[1]s' and run it with 'vzcluster plan approve %[1]s'", op.ID)
	v := planView(op)
	if c.Bool("explain") {
		v = explained(op)
	}
	return e.show(c, op, v)
}

// roundText says how far a maintenance is.
func roundText(o api.Operation) string {
	if o.Round == nil {
		return ""
	}
	return fmt.Sprintf("%s, %d of %s: %s", o.Round.Hosts[o.Round.Turn], o.Round.Turn+1, number(len(o.Round.Hosts), "host"), o.Round.Stage)
}
