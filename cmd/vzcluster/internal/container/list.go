package container

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func lsCommand() *cli.Command {
	return &cli.Command{
		Name: "ls", Aliases: []string{"list", "ps"}, Usage: "list containers", ArgsUsage: "[CT...]",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only CTIDs"},
			&cli.StringSliceFlag{Name: "selector", Aliases: []string{"l"}, Usage: "filter by label, as `KEY[=VALUE]`; if repeated, all must match"},
			&cli.StringFlag{Name: "on", Usage: "list only the containers on `HOST`"},
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "no effect: stopped containers are always listed"},
		},
		Action: command.WithClient(0, -1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			names, labels, host := c.Args().Slice(), c.StringSlice("selector"), c.String("on")
			if len(names)+len(labels) == 0 && host == "" && !slices.Contains([]string{"json", "yaml", "wide"}, c.String("output")) {
				list, err := cl.List(ctx)
				if err != nil {
					return err
				}
				return showList(e, c, list, view.List(list))
			}
			cs, err := cl.Containers(ctx)
			if err == nil && len(names) > 0 {
				cs, err = command.Pick(cl, cs, names)
			}
			if err != nil {
				return err
			}
			cs = slices.DeleteFunc(cs, func(ct api.Container) bool { return !command.MatchLabels(ct, labels) || host != "" && ct.Host != host })
			return showList(e, c, cs, view.Containers(cs))
		}),
	}
}

// showList shows containers, or only their CTIDs.
func showList(e *command.Env, c *cli.Context, value any, v view.View) error {
	if !c.Bool("quiet") {
		return e.Show(c, value, v)
	}
	for _, row := range v.Rows {
		fmt.Fprintln(e.Stdout, row[0])
	}
	return nil
}

func showCommand() *cli.Command {
	return &cli.Command{
		Name: "show", Usage: "show the details of a container", ArgsUsage: "CT",
		Action: command.WithClient(1, 1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			ct, err := cl.Container(ctx, c.Args().First())
			if err != nil {
				return err
			}
			return e.Show(c, ct, view.Container(ct))
		}),
	}
}
