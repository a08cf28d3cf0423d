package operation

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func operationCommand() *cli.Command {
	return &cli.Command{
		Name: "operation", Aliases: []string{"op"},
		Usage: "inspect current and past operations, such as migrations and drains",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list operations by start time",
				Action: command.WithClient(0,
					0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						ops, err := cl.Operations(ctx)
						if err != nil {
							return err
						}
						return e.Show(c, ops, view.Operations(ops))
					}),
			},
			{
				Name: "show", Usage: "show an operation with its steps or phases", ArgsUsage: "ID",
				Action: command.WithClient(1, 1, Show),
			},
			{
				Name: "watch", Usage: "show the progress of an operation until it finishes", ArgsUsage: "ID",
				Action: command.WithClient(1, 1, Watch),
			},
			{
				Name: "log", Usage: "print the CRIU logs of a failed migration from both hosts", ArgsUsage: "ID",
				Action: command.WithClient(1, 1,
					func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						return cl.OperationLog(ctx, c.Args().First(), e.Stdout)
					}),
			},
			{
				Name: "stop", Usage: "stop a drain or consolidation", ArgsUsage: "ID",
				Description: "Migrations in progress are completed. No new migration is started.",
				Action: command.WithClient(1,
					1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						op, err := cl.StopOperation(ctx, c.Args().First())
						if err != nil {
							return err
						}
						return e.Show(c, op, view.Operation(op))
					}),
			},
		},
	}
}

// Show prints the operation that the first argument names.
func Show(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	op, err := cl.Watch(ctx, c.Args().First(), 0)
	if err != nil {
		return err
	}
	return e.Show(c, op, view.Operation(op))
}
