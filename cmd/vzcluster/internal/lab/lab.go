package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func labCommand() *cli.Command {
	name := &cli.StringFlag{
		Name: "name", Value: lab.DefaultName, Usage: "`NAME` of the lab; several labs can run at once",
	}
	cmd := func(verb, usage, args string, do cli.ActionFunc, flags ...cli.Flag) *cli.Command {
		return &cli.Command{Name: verb, Usage: usage, ArgsUsage: args, Action: do, Flags: append(flags, name)}
	}
	return &cli.Command{
		Name: "lab", Usage: "run a test cluster of virtual hosts on this machine",
		Description: `The hosts are named host1 to hostN. The machine 'outside' is on the same LAN and can reach
the containers, but runs no agent.`,
		Subcommands: []*cli.Command{
			cmd("up", "create a lab and form its cluster", "", command.WithEnv(0, 0, up),
				&cli.IntFlag{Name: "hosts", Aliases: []string{"n"}, Value: 3, Usage: "create `N` hosts"},
				&cli.StringFlag{
					Name: "host-cpus", Value: "0",
					Usage: "`CORES` that each host offers (0: an equal share of this machine)",
				},
				&cli.StringFlag{
					Name: "host-ram", Value: "0", Usage: "memory `SIZE` that each host offers (0: an equal share)",
				},
				&cli.StringFlag{
					Name: "host-disk", Value: "0", Usage: "disk `SIZE` that each host offers (0: an equal share)",
				},
				&cli.BoolFlag{Name: "shared-storage", Usage: "create the shared storage pool 'shared', on an XFS"},
				&cli.BoolFlag{Name: "ceph", Usage: "start a real Ceph, and create the storage pool 'ceph' in it"},
				&cli.BoolFlag{
					Name:  "reserve-disk",
					Usage: "reserve each container's --disk on this machine's disk, as real hosts do",
				},
			),
			cmd("down", "remove the lab and everything in it", "", command.WithEnv(0, 0, down)),
			cmd("status", "show the state of the lab's machines", "", withLab(0, status)),
			vmCommand(),
			{Name: "list", Aliases: []string{"ls"}, Usage: "list running labs", Action: command.WithEnv(0, 0, list)},
			cmd("exec", "run a command on a lab machine (put --name before HOST)", "HOST [--] CMD...",
				withLab(-2, execute)),
			cmd("kill", "kill a host's agent with SIGKILL", "HOST",
				withLab(1, func(ctx context.Context, _ *command.Env, c *cli.Context, l *lab.Lab) error {
					return l.Kill(ctx, c.Args().First(), c.Bool("stay"))
				}), &cli.BoolFlag{Name: "stay", Usage: "do not restart the agent until 'lab start'"}),
			cmd("start", "power on a machine or restart its agent", "HOST",
				withLab(1, func(ctx context.Context, _ *command.Env, c *cli.Context, l *lab.Lab) error {
					return l.Start(ctx, c.Args().First())
				})),
			cmd("poweroff", "power off a machine abruptly", "HOST",
				withLab(1, func(ctx context.Context, _ *command.Env, c *cli.Context, l *lab.Lab) error {
					return l.PowerOff(ctx, c.Args().First())
				})),
			cmd("partition", "isolate a group of machines from the rest of the network", "HOST...",
				withLab(-1, func(_ context.Context, _ *command.Env, c *cli.Context, l *lab.Lab) error {
					return l.Partition(c.Args().Slice()...)
				})),
			cmd("heal", "remove the network partition", "",
				withLab(0, func(_ context.Context, _ *command.Env, _ *cli.Context, l *lab.Lab) error {
					return l.Heal()
				})),
			cmd("env", "print the shell command that connects vzcluster to the lab", "[HOST]",
				command.WithEnv(0, 1, printEnv)),
			cmd("logs", "print a host's agent log", "HOST", withLab(1, logs),
				&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "keep printing new log lines"}),
		},
	}
}

// labInitCommand is the init process of a lab machine. It must run on the main goroutine.
func labInitCommand() *cli.Command {
	return &cli.Command{
		Name: "lab-init", Hidden: true, Action: func(c *cli.Context) error { return lab.Init(c.Args().Slice()) },
	}
}

// withLab checks the number of arguments (-n: n or more), finds the lab and acts.
func withLab(args int, do func(context.Context, *command.Env, *cli.Context, *lab.Lab) error) cli.ActionFunc {
	return command.WithEnv(max(args, -args), args, func(e *command.Env, c *cli.Context) error {
		name, err := labName(c)
		if err != nil {
			return err
		}
		l, err := lab.Open(name)
		if err == nil {
			err = do(c.Context, e, c, l)
		}
		return labError(err)
	})
}

func labName(c *cli.Context) (string, error) {
	name := c.String("name")
	if err := lab.CheckName(name); err != nil {
		return "", command.Usagef(c, "--name: %v", err)
	}
	return name, nil
}

func labError(err error) error {
	if errors.Is(err, lab.ErrNotUp) || errors.Is(err, lab.ErrNoMachine) || errors.Is(err, lab.ErrNoAgent) {
		return api.Errorf(api.CodeNotFound, "", "%v", err)
	}
	return err
}

func up(e *command.Env, c *cli.Context) error {
	name, err := labName(c)
	if err != nil {
		return err
	}
	o := lab.Options{Name: name, Hosts: c.Int("hosts"), Progress: func(step string) { e.Progressf("lab: %s", step) }}
	o.SharedStorage = c.Bool("shared-storage")
	o.Ceph = c.Bool("ceph")
	if o.Hosts < 1 || o.Hosts > lab.MaxHosts {
		return command.Usagef(c, "--hosts must be between 1 and %d", lab.MaxHosts)
	}
	milli, err := flags.Value(c, "host-cpus", cluster.ParseCPUs)
	if err != nil {
		return err
	}
	o.CPUs = float64(milli) / 1000
	if o.RAM, err = flags.Value(c, "host-ram", cluster.ParseMemory); err != nil {
		return err
	}
	if o.Disk, err = flags.Value(c, "host-disk", cluster.ParseSize); err != nil {
		return err
	}
	o.Reserve = c.Bool("reserve-disk")
	start := time.Now()
	l, err := lab.Up(c.Context, o)
	if err != nil {
		return err
	}
	e.Progressf("lab: dashboard at %s; 'vzcluster ui' prints a login link", l.DashboardURL(l.Hosts()[0]))
	e.Progressf("lab: ready in %.1f s; to use it, run: %s", time.Since(start).Seconds(), evalCommand(l.Name()))
	return nil
}

func evalCommand(name string) string {
	if name != lab.DefaultName {
		return `eval "$(vzcluster lab env --name ` + name + `)"`
	}
	return `eval "$(vzcluster lab env)"`
}

func down(e *command.Env, c *cli.Context) error {
	name, err := labName(c)
	if err != nil {
		return err
	}
	there, err := lab.Exists(lab.DefaultDir, name)
	if err != nil {
		return err
	}
	if !there {
		up := "no labs are running"
		if names := lab.List(lab.DefaultDir); len(names) > 0 {
			up = "running labs: " + strings.Join(names, ", ")
		}
		return api.Errorf(api.CodeNotFound, "", "lab %s not found; %s", name, up)
	}
	return lab.Down(c.Context, lab.DefaultDir, name)
}

func list(e *command.Env, c *cli.Context) error {
	type entry struct {
		Name  string   `json:"name"`
		Hosts []string `json:"hosts"`
	}
	all := []entry{}
	v := view.View{Header: []string{"NAME", "HOSTS"}}
	for _, name := range lab.List(lab.DefaultDir) {
		l, err := lab.Open(name)
		if err != nil {
			continue // taken down since
		}
		all = append(all, entry{name, l.Hosts()})
		v.Rows = append(v.Rows, []string{name, strconv.Itoa(len(l.Hosts()))})
		v.Names = append(v.Names, name)
	}
	return e.Show(c, all, v)
}

// Running returns the names of the labs that are running on this machine.
func Running() []string { return lab.List(lab.DefaultDir) }

// AddHint extends an error about an unreachable local agent with the command that selects a running lab. For a
// host of a lab, it names the command that starts the host.
func AddHint(err error, running func() []string) error {
	var a *api.Error
	if !errors.As(err, &a) || !strings.HasPrefix(a.Message, "no agent answers at ") ||
		strings.Contains(a.Message, "https://") {
		return err
	}
	if _, socket, ok := strings.Cut(a.Message, lab.DefaultDir+"/"); ok {
		name, host := path.Split(path.Dir(socket))
		return api.Errorf(a.Code, fmt.Sprintf("start it with `vzcluster lab start --name %s %s` or set VZCLUSTER_HOST",
			path.Clean(name), host), "%s", a.Message)
	}
	names := running()
	if len(names) == 0 {
		return err
	}
	return api.Errorf(a.Code, a.Hint+"; to use the running lab: "+evalCommand(names[0]), "%s", a.Message)
}

func status(_ context.Context, e *command.Env, c *cli.Context, l *lab.Lab) error {
	all, err := l.Status()
	if err != nil {
		return err
	}
	v := view.View{Header: []string{"MACHINE", "ADDRESS", "POWER", "AGENT", "LAN", "DASHBOARD", "INIT"}, WideColumns: 1}
	for _, m := range all {
		power := "off"
		agent := "-"
		lan := "-"
		if m.On {
			power = "on"
			lan = "connected"
			if m.Name != lab.Outside {
				agent = "down"
			}
			if m.Partitioned {
				lan = "partitioned"
			}
			if m.Agent != 0 {
				agent = "pid " + strconv.Itoa(m.Agent)
			}
		}
		v.Rows = append(v.Rows,
			[]string{m.Name, m.Address, power, agent, lan, cmp.Or(m.Dashboard, "-"), strconv.Itoa(m.Init)})
		v.Names = append(v.Names, m.Name)
	}
	return e.Show(c, all, v)
}

func execute(ctx context.Context, e *command.Env, c *cli.Context, l *lab.Lab) error {
	if e.IsTerminal(e.Stdin) {
		ctx = context.WithoutCancel(ctx) // ^C is for the command, which shares the terminal
	}
	code, err := l.Exec(ctx, c.Args().First(), c.Args().Tail(), e.Stdin, e.Stdout, e.Stderr)
	if err == nil && code != 0 {
		err = command.ExitCode(code)
	}
	return err
}

func printEnv(e *command.Env, c *cli.Context) error {
	name, err := labName(c)
	if err != nil {
		return err
	}
	l, err := lab.Open(name)
	if err != nil {
		return labError(err)
	}
	host := c.Args().First()
	if host == "" {
		host = l.Hosts()[0]
	}
	if l.Address(host) == "" || host == lab.Outside {
		return api.Errorf(api.CodeNotFound, "", "host %s not found in the lab; its hosts are %s", host,
			strings.Join(l.Hosts(), ", "))
	}
	_, err = fmt.Fprintf(e.Stdout, "export VZCLUSTER_HOST=%s\n", l.Endpoint(host))
	return err
}

func logs(ctx context.Context, e *command.Env, c *cli.Context, l *lab.Lab) error {
	host := c.Args().First()
	if l.Address(host) == "" {
		return fmt.Errorf("%s: %w; the hosts are %s", host, lab.ErrNoMachine, strings.Join(l.Hosts(), ", "))
	}
	if host == lab.Outside {
		return fmt.Errorf("%s: %w", host, lab.ErrNoAgent)
	}
	f, err := os.Open(l.Log(host))
	if errors.Is(err, os.ErrNotExist) {
		return nil // nothing was written yet
	}
	if err != nil {
		return err
	}
	defer f.Close()
	for {
		if _, err := io.Copy(e.Stdout, f); err != nil || !c.Bool("follow") {
			return err
		}
		if err := e.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}
