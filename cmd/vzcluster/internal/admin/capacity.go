package admin

import (
	"context"
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func capacityCommand() *cli.Command {
	return &cli.Command{
		Name: "capacity", Usage: "show how many more containers of a given size fit in the cluster", ArgsUsage: " ",
		Description: `Describe the container with the same flags as for 'create'. The output shows how many fit
now, how many fit after any one host fails, and which host's failure costs the most.

Example:
  vzcluster capacity --ram 2G --cpus 1 --group web --max-per-zone 10`,
		Flags: append(flags.Limits(true), flags.Rules()...),
		Action: command.WithClient(0, 0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			var r api.CreateRequest
			var err error
			if r.Rules, err = flags.ReadRules(c, cluster.Rules{}); err != nil {
				return err
			}
			if r.Limits, err = flags.ReadLimits(c); err != nil {
				return err
			}
			capacity, err := cl.Capacity(ctx, r)
			if err != nil {
				return err
			}
			v := view.View{
				Header: []string{"FIT NOW", "AFTER A HOST FAILURE", "WORST HOST TO LOSE"},
				Rows:   [][]string{{strconv.Itoa(capacity.Now), strconv.Itoa(capacity.AfterLoss), view.Dash(capacity.Worst)}},
				Names:  []string{strconv.Itoa(capacity.Now)},
			}
			return e.Show(c, capacity, v)
		}),
	}
}

func whatIfCommand() *cli.Command {
	return &cli.Command{
		Name: "whatif", Usage: "predict the effect of a failure without changing anything",
		Subcommands: []*cli.Command{{
			Name: "host-dies", Usage: "show where a host's containers would fit if the host failed", ArgsUsage: "HOST",
			Description: `The exit code is 4 if a container would not fit on any host. Containers with a negative
priority are ignored.

Example:
  vzcluster whatif host-dies host2`,
			Action: command.WithClient(1, 1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				w, err := cl.WhatIf(ctx, c.Args().First())
				if err != nil {
					return err
				}
				if w.Homes == nil {
					w.Homes = []cluster.Move{}
				}
				if err := e.Show(c, w, whatIfView(w)); err != nil {
					return err
				}
				if len(w.Unplaced) > 0 {
					return api.Errorf(api.CodeNoFit, "", "%s", w.Why)
				}
				e.Progressf("%s", w.Why)
				return nil
			}),
		}},
	}
}

func whatIfView(w api.WhatIfReply) view.View {
	v := view.View{Header: []string{"CONTAINER", "WOULD FIT ON", "REASON"}}
	for _, m := range w.Homes {
		v.Rows = append(v.Rows, []string{fmt.Sprintf("%s (%d)", m.Name, m.Container), m.To, "-"})
		v.Names = append(v.Names, m.Name)
	}
	for _, u := range w.Unplaced {
		v.Rows = append(v.Rows, []string{fmt.Sprintf("%s (%d)", u.Name, u.Container), "-", u.Why})
		v.Names = append(v.Names, u.Name)
	}
	return v
}
