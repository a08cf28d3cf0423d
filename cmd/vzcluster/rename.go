package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// changing makes the action of a command that changes one container.
func (e *env) changing(least, most int, request func(c *cli.Context) (api.SetRequest, error)) cli.ActionFunc {
	return e.with(least, most, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
		r, err := request(c)
		if err != nil {
			return err
		}
		ct, err := cl.Set(ctx, c.Args().First(), r)
		if err != nil {
			return err
		}
		return e.showContainer(c, ct)
	})
}

func renameCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "rename", Usage: "rename a container", ArgsUsage: "CT NAME",
		Description: `The hostname does not change; use 'set --hostname' for that.

Example:
  vzcluster rename web www`,
		Action: e.changing(2, 2, func(c *cli.Context) (api.SetRequest, error) {
			name := c.Args().Get(1)
			return api.SetRequest{Name: &name}, nil
		}),
	}
}

func describeCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "describe", Usage: "set a container's description", ArgsUsage: "CT TEXT",
		Description: `An empty TEXT removes the description.

Example:
  vzcluster describe web "online shop; ask before restarting"`,
		Action: e.changing(2, 2, func(c *cli.Context) (api.SetRequest, error) {
			text := c.Args().Get(1)
			return api.SetRequest{Text: &text}, nil
		}),
	}
}

func labelCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "label", Usage: "set or remove a container's labels", ArgsUsage: "CT KEY=VALUE...",
		Description: `KEY= removes a label.

Example:
  vzcluster label web tier=front zone=`,
		Action: e.changing(2, -1, func(c *cli.Context) (api.SetRequest, error) {
			labels, err := parseLabels(c.Args().Slice()[1:])
			if err != nil {
				return api.SetRequest{}, usagef(c, "%v", err)
			}
			return api.SetRequest{Labels: labels}, nil
		}),
	}
}
