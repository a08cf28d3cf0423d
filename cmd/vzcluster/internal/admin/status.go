package admin

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func statusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", Usage: "show an overview of the cluster",
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				st, err := cl.Status(ctx)
				if err != nil {
					return err
				}
				return showStatus(e, c, st)
			}),
	}
}

func showStatus(e *command.Env, c *cli.Context, st api.Status) error {
	return e.Show(c, st, view.Status(st))
}
