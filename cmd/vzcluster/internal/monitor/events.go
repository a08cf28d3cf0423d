package monitor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func eventsCommand() *cli.Command {
	return &cli.Command{
		Name: "events", Usage: "show what happened in the cluster, and who changed what", ArgsUsage: "[CT]",
		Description: `CT may be a container that was destroyed. A type is a value of the TYPE column, or one of the
groups container, task, migration, failover, standby, plan, host, limit and request.
With --follow, -o json prints one event per line.

Examples:
  vzcluster events --since 1d
  vzcluster events --type request --user alice
  vzcluster events -f web`,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name: "since", Usage: "show only events since `TIME`, such as 30m, 1d or 2026-03-01T12:00:00Z",
			},
			&cli.StringSliceFlag{Name: "type", Usage: "show only events of this `TYPE` or group (repeatable)"},
			&cli.StringFlag{Name: "user", Usage: "show only the requests of the user `NAME`"},
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "keep printing new events"},
		},
		Action: command.WithClient(0, 1, runEvents),
	}
}

func runEvents(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) (err error) {
	q := api.EventQuery{Container: c.Args().First(), Types: c.StringSlice("type"), User: c.String("user")}
	if c.IsSet("since") {
		if q.Since, err = api.ParseSince(c.String("since"), time.Now()); err != nil {
			return err
		}
	}
	if !c.Bool("follow") {
		events, err := cl.Events(ctx, q)
		if err != nil {
			return err
		}
		return e.Show(c, events, eventsView(events))
	}
	return cl.FollowEvents(ctx, q, client.EventHandler{
		Event: func(ev api.Event) error { return printEvent(e, c, ev) },
		Missed: func() {
			fmt.Fprintln(e.Stderr, "warning: some events were deleted before they could be shown")
		},
		Interrupted: func(err error) { e.Progressf("warning: %v; reconnecting", err) },
	})
}

// printEvent prints one event of a stream.
func printEvent(e *command.Env, c *cli.Context, ev api.Event) error {
	v := eventsView([]api.Event{ev})
	switch c.String("output") {
	case "json":
		return json.NewEncoder(e.Stdout).Encode(ev)
	case "yaml", "name":
		return e.Show(c, []api.Event{ev}, v)
	case "table":
		v.Rows[0] = v.Rows[0][:len(v.Header)-v.WideColumns]
	}
	_, err := fmt.Fprintln(e.Stdout, api.Printable(strings.Join(v.Rows[0], "  ")))
	return err
}

// inOrder sorts events by time, because a request is recorded after the events that it has caused. No event passes a
// long gap, which may be the jump of a clock.
func inOrder(events []api.Event) []api.Event {
	const longGap = 24 * time.Hour
	events = slices.Clone(events)
	start := 0
	for i := range events {
		endsPart := i+1 == len(events) || events[i+1].Time.Sub(events[i].Time).Abs() > longGap
		if endsPart {
			slices.SortStableFunc(events[start:i+1], func(a, b api.Event) int { return a.Time.Compare(b.Time) })
			start = i + 1
		}
	}
	return events
}

func eventsView(events []api.Event) view.View {
	v := view.View{
		Header:      []string{"TIME", "TYPE", "PROJECT", "CONTAINER", "USER", "EVENT", "HOST", "REQUEST", "ID"},
		WideColumns: 3, Optional: []string{"PROJECT", "TYPE"},
	}
	for _, ev := range inOrder(events) {
		id := strconv.FormatUint(ev.ID, 10)
		container := "-"
		user := cmp.Or(ev.User, "-")
		if ev.Container != 0 {
			container = fmt.Sprintf("%s (%d)", ev.Name, ev.Container)
		}
		if ev.Address != "" {
			user += " (" + ev.Address + ")"
		}
		v.Names = append(v.Names, id)
		v.Rows = append(v.Rows, []string{
			view.Time(ev.Time), string(ev.Type), cmp.Or(ev.Project, "-"), container, user, eventText(ev),
			cmp.Or(ev.Host, "-"), cmp.Or(ev.Request, "-"), id,
		})
	}
	return v
}

func eventText(ev api.Event) string {
	text := ev.Text()
	if ev.Count > 1 {
		text += fmt.Sprintf(" (%d times)", ev.Count)
	}
	return text
}
