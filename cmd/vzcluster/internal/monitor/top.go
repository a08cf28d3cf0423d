package monitor

import (
	"cmp"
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
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// clearScreen is the ANSI sequence that clears a terminal.
const clearScreen = "\x1b[H\x1b[2J"

func topCommand() *cli.Command {
	return &cli.Command{
		Name: "top", Usage: "show the busiest containers, or the processes of one container", ArgsUsage: "[CT]",
		Description: `On a terminal, the display refreshes until you press Ctrl-C. PID is the process ID on the
host, and CT PID is the ID in the container. CPU% is relative to one core and is measured
since the last refresh.

Example:
  vzcluster top web --once -o json`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "once", Usage: "print once and exit (the default without a terminal)"},
			&cli.DurationFlag{
				Name: "delay", Aliases: []string{"d"}, Value: 2 * time.Second, Usage: "refresh every `DURATION`",
			},
		},
		Action: command.WithClient(0,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				delay := c.Duration("delay")
				if delay <= 0 {
					return command.Usagef(c, "--delay must be greater than 0")
				}
				if c.NArg() == 0 {
					return topContainers(ctx, e, c, cl, delay)
				}
				before, err := cl.Processes(ctx, c.Args().First())
				if err != nil {
					return err
				}
				began := time.Now()
				live := command.HumanOutput(c) && e.IsTerminal(e.Stdout) && !c.Bool("once")
				if !command.HumanOutput(c) {
					return e.Show(c, before, topView(before, nil, 0))
				}
				for {
					if err := e.Sleep(ctx, delay); err != nil {
						return nil
					}
					now, err := cl.Processes(ctx, c.Args().First())
					if err != nil {
						return err
					}
					if live {
						fmt.Fprint(e.Stdout, clearScreen)
					}
					at := time.Now()
					if err := e.Show(c, now, topView(now, before, at.Sub(began))); err != nil || !live {
						return err
					}
					before = now
					began = at
				}
			}),
	}
}

// topContainers lists the containers of all hosts by CPU usage since the last refresh.
func topContainers(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, delay time.Duration) error {
	live := command.HumanOutput(c) && e.IsTerminal(e.Stdout) && !c.Bool("once")
	before, err := cl.Stats(ctx)
	if err != nil {
		return err
	}
	for {
		if err := e.Sleep(ctx, delay); err != nil {
			return nil
		}
		now, err := cl.Stats(ctx)
		if err != nil {
			return err
		}
		used := func(s api.Stats) int64 {
			was, took := previousSample(before, s)
			if took <= 0 {
				return 0
			}
			return s.CPUUsec - was.CPUUsec
		}
		slices.SortStableFunc(now,
			func(a, b api.Stats) int { return cmp.Or(cmp.Compare(used(b), used(a)), cmp.Compare(b.RAM, a.RAM)) })
		if live {
			fmt.Fprint(e.Stdout, clearScreen)
		}
		if err := e.Show(c, now, statsView(before, now)); err != nil || !live {
			return err
		}
		before = now
	}
}

// topView lists processes by CPU usage since the last refresh.
func topView(now, before []api.Process, took time.Duration) view.View {
	used := map[int]time.Duration{}
	for _, p := range before {
		used[p.PID] = time.Duration(p.CPU)
	}
	share := func(p api.Process) float64 {
		was, known := used[p.PID]
		if !known || took <= 0 || time.Duration(p.CPU) < was {
			return 0
		}
		return 100 * float64(time.Duration(p.CPU)-was) / float64(took)
	}
	list := slices.Clone(now)
	slices.SortStableFunc(list, func(a, b api.Process) int {
		return cmp.Or(cmp.Compare(share(b), share(a)), cmp.Compare(b.RAM, a.RAM), cmp.Compare(a.Inside, b.Inside))
	})
	v := view.View{Header: []string{"PID", "CT PID", "S", "CPU%", "TIME", "RAM", "THREADS", "COMMAND"}, CutLast: true}
	for _, p := range list {
		v.Names = append(v.Names, strconv.Itoa(p.PID))
		v.Rows = append(v.Rows, []string{
			strconv.Itoa(p.PID), strconv.Itoa(p.Inside), p.State, fmt.Sprintf("%.1f", share(p)), p.CPU.String(),
			cluster.Bytes(p.RAM), strconv.Itoa(p.Threads), p.Command,
		})
	}
	return v
}

func pidCommand() *cli.Command {
	return &cli.Command{
		Name: "pid", Aliases: []string{"which"}, Usage: "find the container that a host process belongs to",
		ArgsUsage: "PID",
		Description: `PID is a process ID on the agent's host: this host, or the one that -H selects.

Example:
  vzcluster pid 4711`,
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				pid, err := strconv.Atoi(c.Args().First())
				if err != nil || pid <= 0 {
					return command.Usagef(c, "invalid PID %q", c.Args().First())
				}
				w, err := cl.ProcessOwner(ctx, pid)
				if err != nil {
					return err
				}
				return e.Show(c, w, view.View{
					Header: []string{"PID", "CTID", "NAME", "CT PID", "COMMAND"}, Names: []string{w.Name},
					Rows: [][]string{{
						strconv.Itoa(pid), strconv.Itoa(w.Container), w.Name, strconv.Itoa(w.Process.Inside),
						w.Process.Command,
					}},
				})
			}),
	}
}
