package monitor

import (
	"context"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func ubcCommand() *cli.Command {
	return &cli.Command{
		Name: "ubc", Usage: "show a container's usage and limit failures as OpenVZ user beancounters", ArgsUsage: "CT",
		Description: `Memory is counted in pages of 4096 bytes. The counters are reset when the container starts
or migrates.

Example:
  vzcluster ubc web`,
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				beans, err := cl.Beancounters(ctx, c.Args().First())
				if err != nil {
					return err
				}
				return e.Show(c, beans, beancountersView(beans))
			}),
	}
}

func beancountersView(beans []api.Beancounter) view.View {
	v := view.View{
		Header:   []string{"RESOURCE", "HELD", "MAXHELD", "BARRIER", "LIMIT", "FAILCNT", "LAST"},
		Optional: []string{"LAST"},
	}
	bound := func(n int64) string {
		if n < 0 {
			return "unlimited"
		}
		return strconv.FormatInt(n, 10)
	}
	for _, b := range beans {
		v.Names = append(v.Names, b.Name)
		v.Rows = append(v.Rows, []string{
			b.Name, strconv.FormatInt(b.Held, 10), strconv.FormatInt(b.MaxHeld, 10), bound(b.Barrier), bound(b.Limit),
			strconv.FormatInt(b.Failures, 10), view.Time(b.Last),
		})
	}
	return v
}
