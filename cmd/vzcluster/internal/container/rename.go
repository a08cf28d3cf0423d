package container

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
)

// updateAction returns an action that sends the given request for one container.
func updateAction(least, most int, request func(c *cli.Context) (api.SetRequest, error)) cli.ActionFunc {
	return command.WithClient(least, most, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
		r, err := request(c)
		if err != nil {
			return err
		}
		ct, err := cl.Set(ctx, c.Args().First(), r)
		if err != nil {
			return err
		}
		return e.ShowContainer(c, ct)
	})
}

func renameCommand() *cli.Command {
	return &cli.Command{
		Name: "rename", Usage: "rename a container", ArgsUsage: "CT NAME",
		Description: `The hostname does not change; use 'set --hostname' for that.

Example:
  vzcluster rename web www`,
		Action: updateAction(2, 2, func(c *cli.Context) (api.SetRequest, error) {
			name := c.Args().Get(1)
			return api.SetRequest{Name: &name}, nil
		}),
	}
}

func describeCommand() *cli.Command {
	return &cli.Command{
		Name: "describe", Usage: "set a container's description", ArgsUsage: "CT TEXT",
		Description: `An empty TEXT removes the description.

Example:
  vzcluster describe web "online shop; ask before restarting"`,
		Action: updateAction(2, 2, func(c *cli.Context) (api.SetRequest, error) {
			text := c.Args().Get(1)
			return api.SetRequest{Text: &text}, nil
		}),
	}
}

func labelCommand() *cli.Command {
	return &cli.Command{
		Name: "label", Usage: "set or remove a container's labels", ArgsUsage: "CT KEY=VALUE...",
		Description: `KEY= removes a label.

Example:
  vzcluster label web tier=front zone=`,
		Action: updateAction(2, -1, func(c *cli.Context) (api.SetRequest, error) {
			labels, err := flags.ParseLabels(c.Args().Slice()[1:])
			if err != nil {
				return api.SetRequest{}, command.Usagef(c, "%v", err)
			}
			return api.SetRequest{Labels: labels}, nil
		}),
	}
}
