package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

func lsCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "ls", Aliases: []string{"list", "ps"}, Usage: "list containers", ArgsUsage: "[CT...]",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only CTIDs"},
			&cli.StringSliceFlag{Name: "selector", Aliases: []string{"l"}, Usage: "filter by label, as `KEY[=VALUE]`; if repeated, all must match"},
			&cli.StringFlag{Name: "on", Usage: "list only the containers on `HOST`"},
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "no effect: stopped containers are always listed"},
		},
		Action: e.with(0, -1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			names, labels, host := c.Args().Slice(), c.StringSlice("selector"), c.String("on")
			if len(names)+len(labels) == 0 && host == "" && !slices.Contains([]string{"json", "yaml", "wide"}, c.String("output")) {
				list, err := cl.List(ctx)
				if err != nil {
					return err
				}
				return e.showList(c, list, listView(list))
			}
			cs, err := cl.Containers(ctx)
			if err == nil && len(names) > 0 {
				cs, err = pick(cs, names)
			}
			if err != nil {
				return err
			}
			cs = slices.DeleteFunc(cs, func(ct api.Container) bool { return !selected(ct, labels) || host != "" && ct.Host != host })
			return e.showList(c, cs, containerView(cs))
		}),
	}
}

// showList shows containers, or only their CTIDs.
func (e *env) showList(c *cli.Context, value any, v view) error {
	if !c.Bool("quiet") {
		return e.show(c, value, v)
	}
	for _, row := range v.rows {
		fmt.Fprintln(e.stdout, row[0])
	}
	return nil
}

func showCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "show", Usage: "show the details of a container", ArgsUsage: "CT",
		Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			ct, err := cl.Container(ctx, c.Args().First())
			if err != nil {
				return err
			}
			return e.show(c, ct, containerRecord(ct))
		}),
	}
}
