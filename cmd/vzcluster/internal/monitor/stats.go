package monitor

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func statsCommand() *cli.Command {
	return &cli.Command{
		Name: "stats", Usage: "show the resource usage of running containers", ArgsUsage: "[CT...]",
		Description: `CPU % is relative to one core and is measured over the interval. Containers on unreachable
hosts are omitted.

-o wide adds disk and network rates, pressure, the average CPU usage of the last minutes,
the 95th percentiles of CPU and memory usage, and the demand, which is what a container
reserves with 'vzcluster settings set --reserve-by demand'.

--net shows the traffic since the container was created. LOCAL counts the networks in
network.near in agent.yaml, and OUTSIDE counts all others.

Example:
  vzcluster stats --watch web db`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "net", Usage: "show network traffic"},
			&cli.StringFlag{Name: "interval", Value: "1s", Usage: "measure CPU usage over `DURATION`"},
			&cli.BoolFlag{Name: "watch", Usage: "repeat until interrupted"},
			&cli.BoolFlag{
				Name: "history", Usage: "show one container's usage over the last day (the last hour per minute)",
			},
		},
		Action: command.WithClient(0,
			-1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				if c.Bool("history") {
					return showHistory(ctx, e, c, cl)
				}
				interval, err := flags.Value(c, "interval", cluster.ParseDuration)
				if err != nil {
					return err
				}
				if interval < 100*time.Millisecond {
					return command.Usagef(c, "--interval must be at least 100ms")
				}
				before, err := fetchStats(ctx, cl, c.Args().Slice())
				if err != nil {
					return err
				}
				if c.Bool("net") && !c.Bool("watch") {
					return e.Show(c, before, trafficView(before))
				}
				for {
					if err := e.Sleep(ctx, interval); err != nil {
						return err
					}
					now, err := fetchStats(ctx, cl, c.Args().Slice())
					if err != nil {
						return err
					}
					v := statsView(before, now)
					if c.Bool("net") {
						v = trafficView(now)
					}
					if err := e.Show(c, now, v); err != nil || !c.Bool("watch") {
						return err
					}
					before = now
				}
			}),
	}
}

// fetchStats returns the usage of the named containers, or of all. It fails if a named one is not running.
func fetchStats(ctx context.Context, cl *client.Client, names []string) ([]api.Stats, error) {
	all, err := cl.Stats(ctx)
	if err != nil || len(names) == 0 {
		return all, err
	}
	out := []api.Stats{}
	for _, name := range names {
		i := slices.IndexFunc(all,
			func(s api.Stats) bool { return slices.Contains(cl.Refs(s.ID, s.Project, s.Name), name) })
		if i < 0 {
			return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster ls'",
				"container %s is stopped or sleeping, or its host is not reachable", name)
		}
		out = append(out, all[i])
	}
	return out, nil
}

func statsView(before, now []api.Stats) view.View {
	v := view.View{Header: []string{
		"CTID", "NAME", "HOST", "CPU %", "CPUS", "RAM", "LIMIT", "PIDS", "OOM KILLS",
		"READ/S", "WRITTEN/S", "RECEIVED/S", "SENT/S", "PRESSURE", "AVG CPU %", "P95 CPU %", "P95 RAM",
		"DEMAND CPUS", "DEMAND RAM",
	}, WideColumns: 10, Optional: []string{"OOM KILLS", "PIDS", "CPUS", "HOST"}}
	for _, s := range now {
		v.Names = append(v.Names, cluster.Qualify(s.Project, s.Name))
		v.Rows = append(v.Rows, append([]string{
			strconv.Itoa(s.ID), s.Name, s.Host, cpuPercent(before, s), view.Cores(s.MilliCPU), cluster.Bytes(s.RAM),
			view.Size(s.RAMLimit),
			strconv.FormatInt(s.PIDs, 10), strconv.FormatInt(s.OOMKills, 10),
		}, wideColumns(before, s)...))
	}
	return v.WithProjects()
}

func trafficView(now []api.Stats) view.View {
	v := view.View{
		Header:   []string{"CTID", "NAME", "HOST", "LOCAL IN", "LOCAL OUT", "OUTSIDE IN", "OUTSIDE OUT"},
		Optional: []string{"HOST", "CTID"},
	}
	for _, s := range now {
		t := s.Traffic
		v.Names = append(v.Names, cluster.Qualify(s.Project, s.Name))
		v.Rows = append(v.Rows, []string{
			strconv.Itoa(s.ID), s.Name, s.Host, cluster.Bytes(t.LocalIn), cluster.Bytes(t.LocalOut),
			cluster.Bytes(t.OutsideIn), cluster.Bytes(t.OutsideOut),
		})
	}
	return v.WithProjects()
}

// wideColumns returns the I/O rates, pressure and long-term usage for -o wide.
func wideColumns(before []api.Stats, now api.Stats) []string {
	out := []string{"-", "-", "-", "-", "-", percent(now.UsualCPU), percent(now.PeakCPU), view.Size(now.PeakRAM)}
	out = append(out, view.Cores(now.Demand.MilliCPU), view.Size(now.Demand.RAM))
	if was, took := previousSample(before, now); took > 0 {
		for i, n := range []int64{
			now.Read - was.Read, now.Written - was.Written, now.Received - was.Received, now.Sent - was.Sent,
		} {
			out[i] = cluster.Bytes(int64(float64(max(n, 0)) / took.Seconds()))
		}
		out[4] = view.Pressure(api.PressureOver(took, was.Waited, now.Waited))
	}
	return out
}

func percent(milli int64) string { return fmt.Sprintf("%.1f", float64(milli)/10) }

// previousSample returns a container's previous sample and its age. The age is 0 if there is none or the container has
// migrated.
func previousSample(before []api.Stats, now api.Stats) (was api.Stats, took time.Duration) {
	for _, b := range before {
		if b.ID == now.ID && b.Host == now.Host && now.CPUUsec >= b.CPUUsec {
			return b, max(now.At.Sub(b.At), 0)
		}
	}
	return was, 0
}

// cpuPercent formats the CPU usage since the previous sample in percent of one core, or "-".
func cpuPercent(before []api.Stats, now api.Stats) string {
	was, took := previousSample(before, now)
	if took <= 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f", 100*float64(now.CPUUsec-was.CPUUsec)/float64(took.Microseconds()))
}

// showHistory shows what one container used during the last day.
func showHistory(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if c.NArg() != 1 {
		return command.Usagef(c, "--history takes exactly one container")
	}
	h, err := cl.UsageHistory(ctx, c.Args().First())
	if err != nil {
		return err
	}
	return e.Show(c, h, historyView(h))
}

// historyView shows the last hour per minute and the day before it per quarter hour.
func historyView(h api.UsageHistory) view.View {
	v := view.View{
		Header: []string{
			"UNTIL", "PERIOD", "CPU %", "RAM", "READ/S", "WRITTEN/S", "RECEIVED/S", "SENT/S", "PRESSURE",
		},
		WideColumns: 1, Optional: []string{"PERIOD"},
	}
	points := h.Minutes
	if len(h.Minutes) > 0 {
		first := h.Minutes[0].End
		older := slices.DeleteFunc(slices.Clone(h.Day), func(p api.UsagePoint) bool { return !p.End.Before(first) })
		points = append(older, h.Minutes...)
	}
	for _, p := range points {
		v.Rows = append(v.Rows, []string{
			view.Time(p.End), (time.Duration(p.Seconds) * time.Second).String(), percent(p.MilliCPU),
			cluster.Bytes(p.RAM),
			cluster.Bytes(p.Read), cluster.Bytes(p.Written), cluster.Bytes(p.Received), cluster.Bytes(p.Sent),
			view.Pressure(p.Pressure),
		})
	}
	if len(v.Rows) == 0 {
		v.Text = "no history yet; usage is sampled once a minute while the container runs\n"
	}
	return v
}
