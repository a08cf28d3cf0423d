package network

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

func renumberFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "pool", Usage: "move the containers to the subnet `CIDR`"},
		&cli.BoolFlag{Name: "dry-run", Aliases: []string{"n"}, Usage: "show the new addresses, and change nothing"},
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
	}
}

func renumber(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	change := api.PoolChange{
		Prefix: c.String("pool"), First: c.String("first"), Last: c.String("last"), Gateway: c.String("gateway"),
		DryRun: true,
	}
	preview, err := cl.ChangePool(ctx, c.Args().First(), change)
	if err != nil {
		return err
	}
	for _, setting := range preview.Outdated {
		fmt.Fprintf(e.Stderr, "warning: %s; change it yourself\n", setting)
	}
	if c.Bool("dry-run") {
		return e.Show(c, preview, renumberingView(preview))
	}
	changed := slices.DeleteFunc(preview.Addresses, func(a api.AddressChange) bool { return a.Is == a.Was })
	if len(changed) > 0 && !c.Bool("yes") {
		for _, a := range changed {
			e.Progressf("%s, %s: %s -> %s", a.Container, a.NIC, a.Was, a.Is)
		}
		if err := e.Confirm(c, "Change these addresses? Their open connections end."); err != nil {
			return err
		}
	}
	change.DryRun = false
	done, err := cl.ChangePool(ctx, c.Args().First(), change)
	if err != nil {
		return err
	}
	return e.Show(c, done, renumberingView(done))
}

func renumberingView(r api.Renumbering) view.View {
	network := networkView([]api.Network{r.Network})
	if len(r.Addresses) == 0 {
		return network
	}
	addresses := view.View{Header: []string{"CONTAINER", "NIC", "FROM", "TO"}}
	for _, a := range r.Addresses {
		addresses.Rows = append(addresses.Rows, []string{a.Container, a.NIC, a.Was, a.Is})
	}
	return view.View{Names: network.Names, Parts: []view.View{network, addresses}}
}
