package admin

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func capacityCommand() *cli.Command {
	settings := append(setting.In(cluster.Limits{}), setting.In(cluster.Rules{})...)
	settings = append(settings, setting.Find("storage"))
	return &cli.Command{
		Name: "capacity", Usage: "show how many more containers of a given size fit in the cluster", ArgsUsage: " ",
		Description: `Describe the container with the same flags as for 'create'. The output shows how many fit
now, how many fit after any one host fails, and which host's failure costs the most.

Where memory or disk space is overcommitted, each new container is expected to use the same
share of its limit as the present ones do.

Example:
  vzcluster capacity --ram 2G --cpus 1 --group web --max-per-zone 10`,
		Flags: append(flags.For(true, settings...),
			&cli.BoolFlag{Name: "ha", Usage: "count a standby for each container"}),
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				spec, err := flags.Spec(c, setting.Defaults(), append(settings, setting.Find("ha"))...)
				if err != nil {
					return err
				}
				capacity, err := cl.Capacity(ctx, api.CreateRequest{Spec: spec})
				if err != nil {
					return err
				}
				v := view.View{
					Header: []string{"FIT NOW", "AFTER A HOST FAILURE", "WORST HOST TO LOSE"},
					Rows: [][]string{
						{strconv.Itoa(capacity.Now), strconv.Itoa(capacity.AfterLoss), view.Dash(capacity.Worst)},
					},
					Names: []string{strconv.Itoa(capacity.Now)},
				}
				if capacity.Idle > capacity.Now {
					e.Progressf("%s", describeExpectedUse(capacity))
				}
				for _, warning := range capacity.Warnings {
					e.Progressf("warning: %s", warning)
				}
				return e.Show(c, capacity, v)
			}),
	}
}

// describeExpectedUse explains why fewer containers fit than the reservations allow.
func describeExpectedUse(capacity api.CapacityReply) string {
	var uses []string
	if capacity.ExpectedRAM > 0 {
		uses = append(uses, cluster.Bytes(capacity.ExpectedRAM)+" of memory")
	}
	if capacity.ExpectedDisk > 0 {
		uses = append(uses, cluster.Bytes(capacity.ExpectedDisk)+" of disk space")
	}
	return fmt.Sprintf("going by the present containers, each will use %s; %d would fit if they used none",
		strings.Join(uses, " and "), capacity.Idle)
}

func whatIfCommand() *cli.Command {
	return &cli.Command{
		Name: "whatif", Usage: "predict the effect of a failure without changing anything",
		Subcommands: []*cli.Command{{
			Name: "host-dies", Usage: "show what would fail over, stay down or lose its standby if a host failed",
			ArgsUsage: "HOST",
			Description: `DATA LOST is the current lag of the standby. For a container without --ha, the reason names a
host with capacity to create it again. The exit code is 4 if there is no such host, unless the
container has a negative priority.

Example:
  vzcluster whatif host-dies host2`,
			Action: command.WithClient(1,
				1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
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
					e.Progressf("%s", whatIfSummary(w))
					for _, sentence := range w.Short {
						e.Progressf("warning: %s", sentence)
					}
					if len(w.Unplaced) > 0 {
						return api.Errorf(api.CodeNoFit, "", "%s", w.Why)
					}
					return nil
				}),
		}},
	}
}

func whatIfView(w api.WhatIfReply) view.View {
	capacity := map[int]string{}
	for _, m := range w.Homes {
		capacity[m.Container] = "; it would fit on " + m.To
	}
	for _, u := range w.Unplaced {
		capacity[u.Container] = "; " + u.Why
	}
	v := view.View{Header: []string{"CONTAINER", "OUTCOME", "HOST", "DATA LOST", "REASON"}}
	for _, o := range w.Outcomes {
		lost := view.Lag(o.LostMS)
		if o.LostMS == nil && o.What == api.FailsOver {
			lost = "unknown"
		}
		v.Rows = append(v.Rows,
			[]string{
				fmt.Sprintf("%s (%d)", o.Name, o.Container), o.What, view.Dash(o.Host), lost,
				view.Dash(o.Why + capacity[o.Container]),
			})
		v.Names = append(v.Names, o.Name)
	}
	return v
}

func whatIfSummary(w api.WhatIfReply) string {
	count := map[string]int{}
	for _, o := range w.Outcomes {
		count[o.What]++
	}
	quorum := "the quorum would survive"
	if !w.Quorum {
		quorum = "THE QUORUM WOULD BE LOST"
	}
	text := fmt.Sprintf("without %s %s; %s would fail over, and %d would stay down", w.Host, quorum,
		view.Count(count[api.FailsOver], "container"), count[api.StaysDown])
	if n := count[api.IsFenced]; n > 0 {
		text += fmt.Sprintf("; %d on other hosts would be fenced", n)
	}
	return text
}
