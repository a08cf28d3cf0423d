package operation

import (
	"context"
	"fmt"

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
				Name: "stop", Usage: "stop an operation before its commit, and undo it", ArgsUsage: "ID|CT",
				Flags: []cli.Flag{&cli.BoolFlag{Name: "now", Usage: "also stop the running migrations of a plan"}},
				Description: `This stops a migration, snapshot, switch, clone, reinstall, backup or restore. After its
commit, an operation only goes forward, and the command fails. With a container instead of
an ID, it stops the container's operation, or a suspend or sleep that is in progress.

A plan, such as a drain, starts no new migration. Without --now, its running migrations finish.

Example:
  vzcluster operation stop --now web`,
				Action: command.WithClient(1, 1, stop),
			},
		},
	}
}

func stop(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	request := cl.StopOperation
	if c.Bool("now") {
		request = cl.StopOperationNow
	}
	op, err := request(ctx, c.Args().First())
	if err != nil {
		return err
	}
	if op.ID == "" {
		fmt.Fprintf(e.Stderr, "Interrupted the suspend or sleep of %s. It keeps running unless its memory was saved "+
			"already.\n", c.Args().First())
		return nil
	}
	for _, warning := range op.Warnings {
		fmt.Fprintln(e.Stderr, "warning: "+warning)
	}
	return e.Show(c, op, view.Operation(op))
}

// Show prints the operation that the first argument names.
func Show(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	op, err := cl.Watch(ctx, c.Args().First(), 0)
	if err != nil {
		return err
	}
	return e.Show(c, op, view.Operation(op))
}
