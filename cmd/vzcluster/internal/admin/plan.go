package admin

import (
	"cmp"
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func planCommand() *cli.Command {
	act := func(verb, usage, more string) *cli.Command {
		return &cli.Command{
			Name: verb, Usage: usage, ArgsUsage: "ID", Description: more,
			Action: command.WithClient(1,
				1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
					op, err := cl.ActOnPlan(ctx, c.Args().First(), verb)
					if err != nil {
						return err
					}
					if op.Leave && verb == "approve" {
						warnOfRotation(e)
					}
					return e.Show(c, op, view.Operation(op))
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
				Action: command.WithClient(0,
					0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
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
						return e.Show(c, plans, view.Operations(plans))
					}),
			},
			{
				Name: "show", Usage: "show a plan's migrations and their reasons", ArgsUsage: "ID",
				Action: command.WithClient(1, 1, operation.Show),
			},
			{
				Name: "watch", Usage: "show the progress of a plan until it finishes", ArgsUsage: "ID",
				Action: command.WithClient(1, 1, operation.Watch),
			},
			act("approve", "run a saved plan",
				"Each migration is checked again before it starts, and is withdrawn if it is no longer valid."),
			act("reject", "discard a saved plan", ""),
			act("pause", "pause a plan after the migrations in progress", ""),
			act("resume", "resume a paused plan", ""),
			act("stop", "stop a running plan",
				"Migrations in progress are completed. The remaining ones are withdrawn."),
		},
	}
}

func rebalanceCommand() *cli.Command {
	return &cli.Command{
		Name: "rebalance", Usage: "even out the load of hosts by live migration", ArgsUsage: " ",
		Description: `The command migrates as few containers as possible from the fullest hosts to the emptiest,
until hosts differ by at most --imbalance. Use it to fill a host that has just joined.

Example:
  vzcluster rebalance --dry-run`,
		Flags: append(planFlags(),
			&cli.IntFlag{
				Name: "imbalance", Value: 10, Usage: "tolerate a difference of `N` percentage points between hosts",
			}),
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				points := c.Int("imbalance")
				if points < 1 || points > 100 {
					return command.Usagef(c, "--imbalance must be between 1 and 100")
				}
				return runPlan(ctx, e, c, planRun{
					cl: cl, name: "rebalancing", emptyText: "the hosts are already balanced",
					start: func(dry bool) (api.Operation, error) {
						r := planRequest(c, dry)
						r.Imbalance = points
						return cl.Rebalance(ctx, r)
					},
				})
			}),
	}
}

func maintainCommand() *cli.Command {
	return &cli.Command{
		Name: "maintain", Usage: "do rolling maintenance: drain each host, run a hook on it and refill it",
		ArgsUsage: "[HOST...]",
		Description: `Without HOST, all hosts are maintained, one at a time. The hook is a program in the host's
hooks_dir. If it reboots the host, the plan waits for the host to return. Without a hook,
the plan pauses whenever a host is empty; continue it with 'vzcluster plan resume ID'.

Example:
  vzcluster maintain host2 host3 --hook upgrade`,
		Flags: append(planFlags(),
			&cli.StringFlag{Name: "hook", Usage: "run '`NAME` maintain HOST' from hooks_dir on each drained host"}),
		Action: command.WithClient(0,
			-1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				hosts := cmp.Or(strings.Join(c.Args().Slice(), ", "), "all hosts")
				return runPlan(ctx, e, c, planRun{
					cl: cl, name: "maintenance", emptyText: "the maintenance needs no migrations",
					question: "maintain " + hosts + "?",
					start: func(dry bool) (api.Operation, error) {
						r := planRequest(c, dry)
						r.Hosts = c.Args().Slice()
						r.Hook = c.String("hook")
						return cl.Maintain(ctx, r)
					},
				})
			}),
	}
}

func consolidateCommand() *cli.Command {
	return &cli.Command{
		Name: "consolidate", Usage: "pack containers onto fewer hosts by live migration", ArgsUsage: " ",
		Description: `The command lowers the number of hosts in use, or their power draw if you have set it with
'vzcluster host set --watts'. It may fill an empty host to free several others.

It shows the plan before it starts. You can save the plan with --dry-run -o json and run it
later with --plan. To interrupt it, use 'vzcluster operation stop'.

--dry-run also says how many more hosts and watts 'vzcluster settings set --reserve-by demand'
would save.`,
		Flags: append(planFlags(), &cli.IntFlag{Name: "max", Usage: "free at most `N` hosts (0: as many as possible)"},
			&cli.BoolFlag{
				Name:  "park",
				Usage: "power off the freed hosts, and wake parked hosts that cost less (see 'host set --power')",
			},
			&cli.StringFlag{Name: "plan", Usage: "run the plan saved in `FILE`"}),
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				limit := c.Int("max")
				if limit < 0 {
					return command.Usagef(c, "--max must not be negative")
				}
				steps, err := readPlan(c.String("plan"))
				if err != nil {
					return err
				}
				err = runPlan(ctx, e, c, planRun{
					cl: cl, name: "consolidation", emptyText: "no host can be freed",
					start: func(dry bool) (api.Operation, error) {
						r := planRequest(c, dry)
						r.Max = limit
						r.Steps = steps
						r.Park = c.Bool("park")
						return cl.Consolidate(ctx, r)
					},
				})
				if err == nil && c.Bool("dry-run") && steps == nil {
					showSavings(ctx, e, cl)
				}
				return err
			}),
	}
}

// showSavings says what reserving by demand would save. A failure is no error, because the plan has been shown.
func showSavings(ctx context.Context, e *command.Env, cl *client.Client) {
	savings, err := cl.Savings(ctx)
	if err != nil {
		e.Progressf("warning: failed to predict the savings of --reserve-by demand: %v", err)
	} else if text := view.Savings(savings); text != "" {
		e.Progressf("%s", text)
	}
}
