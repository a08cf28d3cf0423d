package container

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// updateAction returns an action that sends the given request for one container.
func updateAction(least, most int, request func(c *cli.Context) (api.SetRequest, error)) cli.ActionFunc {
	return command.WithClient(least,
		most, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			r, err := request(c)
			if err != nil {
				return err
			}
			return change(ctx, e, c, cl, c.Args().Slice()[:1], nil,
				func(name string) (api.Container, error) { return cl.Set(ctx, name, r) })
		})
}

func renameCommand() *cli.Command {
	return &cli.Command{
		Name: "rename", Usage: "rename a container", ArgsUsage: "CT NAME",
		Description: `The hostname does not change; use 'set --hostname' for that.

Example:
  vzcluster rename web www`,
		Action: updateAction(2, 2, func(c *cli.Context) (api.SetRequest, error) {
			return api.SetRequest{"name": c.Args().Get(1)}, nil
		}),
	}
}

func labelCommand() *cli.Command {
	return &cli.Command{
		Name: "label", Usage: "set or remove a container's labels", ArgsUsage: "CT KEY=VALUE...",
		Description: `KEY= or KEY- removes a label.

Example:
  vzcluster label web tier=front zone=`,
		Action: updateAction(2, -1, func(c *cli.Context) (api.SetRequest, error) {
			labels, err := setting.ParseLabels(view.Strings(c.Args().Tail(), func(pair string) string {
				if key, remove := strings.CutSuffix(pair, "-"); remove && !strings.Contains(key, "=") {
					return key + "="
				}
				return pair
			}))
			if err != nil {
				return api.SetRequest{}, command.Usagef(c, "%v", err)
			}
			return api.SetRequest{"labels": labels}, nil
		}),
	}
}
