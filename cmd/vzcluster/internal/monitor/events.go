package monitor

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// eventsInterval is the polling interval of --follow.
const eventsInterval = time.Second

func eventsCommand() *cli.Command {
	return &cli.Command{
		Name: "events", Usage: "show when containers hit their resource limits, lagged or failed over", ArgsUsage: "[CT]",
		Description: `Each host keeps its last 500 events. An event that repeats within a minute is counted
instead of listed again. Lags and failovers come from the containers' histories.

Example:
  vzcluster events -f web`,
		Flags: []cli.Flag{&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "keep printing new events"}},
		Action: command.WithClient(0, 1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			events, err := cl.LimitEvents(ctx, c.Args().First())
			if err != nil {
				return err
			}
			if !c.Bool("follow") {
				return e.Show(c, events, eventsView(events))
			}
			return followEvents(ctx, e, c, cl, events)
		}),
	}
}

// followEvents prints the given events, then new and repeated ones until ctx is canceled.
func followEvents(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, events []api.LimitEvent) error {
	told := map[string]time.Time{}
	for {
		for _, ev := range events {
			key := fmt.Sprint(ev.Host, ev.Container, ev.Resource)
			if !ev.Last.After(told[key]) {
				continue
			}
			told[key] = ev.Last
			fmt.Fprintf(e.Stdout, "%s  %s  %s (%d): %s (%d times)\n", view.Time(ev.Last), ev.Host, ev.Name, ev.Container, ev.What, ev.Times)
		}
		if err := e.Sleep(ctx, eventsInterval); err != nil {
			return err
		}
		var err error
		if events, err = cl.LimitEvents(ctx, c.Args().First()); err != nil {
			return err
		}
	}
}

func eventsView(events []api.LimitEvent) view.View {
	v := view.View{Header: []string{"LAST", "CONTAINER", "COUNT", "EVENT", "FIRST", "HOST", "RESOURCE"}, WideColumns: 3}
	for _, ev := range events {
		v.Names = append(v.Names, ev.Name)
		v.Rows = append(v.Rows, []string{
			view.Time(ev.Last), fmt.Sprintf("%s (%d)", ev.Name, ev.Container), strconv.FormatInt(ev.Times, 10), ev.What, view.Time(ev.First), ev.Host, ev.Resource,
		})
	}
	return v
}

func ubcCommand() *cli.Command {
	return &cli.Command{
		Name: "ubc", Usage: "show a container's usage and limit failures as OpenVZ user beancounters", ArgsUsage: "CT",
		Description: `Memory is counted in pages of 4096 bytes. The counters are reset when the container starts
or migrates.

Example:
  vzcluster ubc web`,
		Action: command.WithClient(1, 1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			beans, err := cl.Beancounters(ctx, c.Args().First())
			if err != nil {
				return err
			}
			return e.Show(c, beans, beancountersView(beans))
		}),
	}
}

func beancountersView(beans []api.Beancounter) view.View {
	v := view.View{Header: []string{"RESOURCE", "HELD", "MAXHELD", "BARRIER", "LIMIT", "FAILCNT", "LAST"}}
	bound := func(n int64) string {
		if n < 0 {
			return "unlimited"
		}
		return strconv.FormatInt(n, 10)
	}
	for _, b := range beans {
		v.Names = append(v.Names, b.Name)
		v.Rows = append(v.Rows, []string{
			b.Name, strconv.FormatInt(b.Held, 10), strconv.FormatInt(b.MaxHeld, 10), bound(b.Barrier), bound(b.Limit), strconv.FormatInt(b.Failures, 10), view.Time(b.Last),
		})
	}
	return v
}
