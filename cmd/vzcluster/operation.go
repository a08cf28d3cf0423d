package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func operationCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "operation", Aliases: []string{"op"}, Usage: "inspect current and past operations, such as migrations and drains",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list operations by start time",
				Action: e.with(0, 0, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					ops, err := cl.Operations(ctx)
					if err != nil {
						return err
					}
					return e.show(c, ops, operationView(ops))
				}),
			},
			{
				Name: "show", Usage: "show an operation with its steps or phases", ArgsUsage: "ID",
				Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					op, err := cl.Watch(ctx, c.Args().First(), 0)
					if err != nil {
						return err
					}
					return e.show(c, op, operationRecord(op))
				}),
			},
			{
				Name: "watch", Usage: "show the progress of an operation until it finishes", ArgsUsage: "ID",
				Action: e.with(1, 1, e.watch),
			},
			{
				Name: "log", Usage: "print the CRIU logs of a failed migration from both hosts", ArgsUsage: "ID",
				Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					return cl.OperationLog(ctx, c.Args().First(), e.stdout)
				}),
			},
			{
				Name: "stop", Usage: "stop a drain or consolidation", ArgsUsage: "ID",
				Description: "Migrations in progress are completed. No new migration is started.",
				Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					op, err := cl.Stop(ctx, c.Args().First())
					if err != nil {
						return err
					}
					return e.show(c, op, operationRecord(op))
				}),
			},
		},
	}
}

func operationRecord(o api.Operation) view {
	text := record("id", o.ID, "kind", string(o.Kind), "status", string(o.Status), "target", about(o), "mode", o.Mode, "part of", o.Parent,
		"stage", stageNow(o), "started", moment(o.Started), "duration", took(o), "reason", o.Why, "current host", roundText(o), "frees", strings.Join(o.Freed, ", "), "error", o.Error)
	if len(o.Steps) > 0 {
		text += "\n" + explained(o).table() + keptText(o)
	}
	if r := o.Result; r != nil {
		text += fmt.Sprintf("\n%s\n%s", resultView(*r).table(), phaseView(*r).table())
	}
	return view{names: []string{o.ID}, text: text}
}

// stageNow is how far a migration is while it is under way.
func stageNow(op api.Operation) string {
	if op.Final() {
		return ""
	}
	return underWay(op.Progress)
}

func phaseView(r cluster.MoveResult) view {
	v := view{head: []string{"PHASE", "TIME"}}
	for _, p := range r.Phases {
		v.rows = append(v.rows, []string{p.Name, ms(p.MS)})
	}
	return v
}
