package container

import (
	"context"
	"fmt"
	"slices"
	"strings"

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
			&cli.StringSliceFlag{
				Name: "selector", Aliases: []string{"l"},
				Usage: "filter by label, as `KEY[=VALUE]`; if repeated, all must match",
			},
			&cli.StringFlag{Name: "on", Usage: "list only the containers on `HOST`"},
			&cli.StringFlag{
				Name: "sort", Usage: "sort by the comma-separated `COLUMNS`; a leading - reverses the order",
			},
			&cli.StringFlag{Name: "columns", Aliases: []string{"c"}, Usage: "show only the comma-separated `COLUMNS`"},
			&cli.BoolFlag{
				Name: "all", Aliases: []string{"a"}, Usage: "no effect: stopped containers are always listed",
			},
		},
		Description: view.View{Prose: "The columns are " + strings.Join(view.ContainerColumns(), ", ") + "."}.Render(view.Layout{Width: 76}) + `
Examples:
  vzcluster ls --sort -ram,name
  vzcluster ls --columns name,address,ports`,
		Action: command.WithClient(0, -1, list),
	}
}

func list(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	cs, err := fetchListed(ctx, c, cl)
	if err != nil {
		return err
	}
	if c.IsSet("sort") {
		order, err := view.ContainerOrder(strings.Split(c.String("sort"), ","))
		if err != nil {
			return command.Usagef(c, "--sort: %v", err)
		}
		slices.SortStableFunc(cs, order)
	}
	v := view.Containers(cs)
	if c.IsSet("columns") {
		if v, err = view.ContainerTable(cs, strings.Split(c.String("columns"), ",")); err != nil {
			return command.Usagef(c, "--columns: %v", err)
		}
	}
	if !c.Bool("quiet") {
		return e.Show(c, cs, v)
	}
	for i := range cs {
		fmt.Fprintln(e.Stdout, cs[i].ID)
	}
	return nil
}

// fetchListed returns the containers that ls selects. For the plain list it fetches only summaries, which is faster.
func fetchListed(ctx context.Context, c *cli.Context, cl *client.Client) ([]api.Container, error) {
	names := c.Args().Slice()
	labels := c.StringSlice("selector")
	host := c.String("on")
	if len(names) == 0 && !slices.ContainsFunc([]string{"selector", "on", "sort", "columns"}, c.IsSet) &&
		slices.Contains([]string{"table", "name"}, c.String("output")) {
		summaries, err := cl.List(ctx)
		cs := make([]api.Container, len(summaries))
		for i, s := range summaries {
			cs[i] = s.Container()
		}
		return cs, err
	}
	cs, err := cl.Containers(ctx)
	hostKnown := host != "" && slices.ContainsFunc(cs, func(ct api.Container) bool { return ct.Host == host })
	if err == nil && c.IsSet("on") && !hostKnown {
		_, err = command.FindHost(ctx, cl, host)
	}
	if err == nil && len(names) > 0 {
		cs, err = command.Pick(cl, cs, names)
	}
	return slices.DeleteFunc(cs, func(ct api.Container) bool {
		elsewhere := host != "" && ct.Host != host
		return elsewhere || !command.MatchLabels(ct, labels)
	}), err
}

func showCommand() *cli.Command {
	return &cli.Command{
		Name: "show", Usage: "show the details of a container", ArgsUsage: "CT",
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				ct, err := cl.ContainerWithDrops(ctx, c.Args().First())
				if err != nil {
					return err
				}
				return e.Show(c, ct, view.Container(ct, c.String("output") == "wide"))
			}),
	}
}
