package container

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/internal/boot"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func forceFlag() cli.Flag {
	return &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "kill the container instead of shutting it down"}
}

func graceFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "grace", Value: "30s", Usage: "kill the container if it has not shut down after `DURATION`",
	}
}

// forSelected calls do for each selected container and prints the results. It serves commands of the form CT [ARG],
// where a selector replaces CT.
func forSelected(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, do func(name string) (api.Container, error),
) error {
	names, err := command.Select(ctx, c, cl, c.Args().Tail())
	if err != nil {
		return err
	}
	return forNamed(ctx, e, c, names, do)
}

// forNamed calls do for each container and prints the results. A selector always yields a list, even of one.
func forNamed(
	ctx context.Context, e *command.Env, c *cli.Context, names []string, do func(name string) (api.Container, error),
) error {
	done, failed := forEach(ctx, e, names, do)
	switch {
	case len(done) == 0:
		return failed
	case !command.HasSelector(c):
		return e.ShowContainer(c, done[0])
	}
	return cmp.Or(e.Show(c, done, view.Containers(done)), failed)
}

func startCommand() *cli.Command {
	return &cli.Command{
		Name: "start", Usage: "start stopped or suspended containers", ArgsUsage: "CT...",
		Flags: append(command.SelectorFlags(), waitFlag(), flags.Timeout()),
		Description: `With --wait, the command returns when the boot has finished: systemd reports running or
degraded, or sysvinit, OpenRC or Upstart has completed its runlevel.

Example:
  vzcluster start -l tier=web --wait`,
		Action: command.WithClient(0, -1, start),
	}
}

func waitFlag() cli.Flag {
	return &cli.BoolFlag{Name: "wait", Aliases: []string{"w"}, Usage: "wait until the container has finished booting"}
}

func start(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if err := runAction(ctx, e, c, cl, "start", nil); err != nil || !c.Bool("wait") {
		return err
	}
	wait, err := flags.Value(c, "timeout", cluster.ParseDuration)
	if err != nil {
		return err
	}
	names, err := command.SelectArgs(ctx, c, cl)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := WaitBooted(ctx, e, cl, name, wait); err != nil {
			return err
		}
	}
	return nil
}

// WaitBooted waits at most wait for a running container to finish booting.
func WaitBooted(ctx context.Context, e *command.Env, cl *client.Client, name string, wait time.Duration) error {
	return boot.Waiter{Client: cl, Sleep: e.Sleep, Warnf: e.Progressf}.Booted(ctx, name, wait)
}

func stopCommand() *cli.Command {
	return &cli.Command{
		Name: "stop", Usage: "shut down containers", ArgsUsage: "CT...",
		Flags: append(command.SelectorFlags(), forceFlag(), graceFlag(), flags.Timeout()),
		Description: `The container's init process is asked to shut down, and is killed after the grace period.
Stopping a suspended container requires --force and discards its saved memory.
--force also ends an operation on the container, such as a migration or a snapshot.

Example:
  vzcluster stop web db --grace 2m`,
		Action: command.WithClient(0, -1, lifecycleAction("stop")),
	}
}

func restartCommand() *cli.Command {
	return &cli.Command{
		Name: "restart", Usage: "restart containers", ArgsUsage: "CT...",
		Flags:  append(command.SelectorFlags(), graceFlag(), flags.Timeout()),
		Action: command.WithClient(0, -1, lifecycleAction("restart")),
	}
}

func suspendCommand() *cli.Command {
	force := &cli.BoolFlag{
		Name: "force", Aliases: []string{"f"},
		Usage: "terminate processes that were started from outside, as by nsenter",
	}
	return &cli.Command{
		Name: "suspend", Aliases: []string{"chkpnt"}, Usage: "save the memory of containers to disk and stop them",
		ArgsUsage: "CT...",
		Flags:     append(command.SelectorFlags(), force, flags.Timeout()),
		Description: `'resume' or 'start' continues the container where it stopped, even after the host reboots. A
container that cannot be suspended keeps running, and the command reports why.

Example:
  vzcluster suspend web`,
		Action: command.WithClient(0, -1, lifecycleAction("suspend")),
	}
}

func resumeCommand() *cli.Command {
	return &cli.Command{
		Name: "resume", Usage: "resume suspended containers (same as start)", ArgsUsage: "CT...",
		Flags:  append(command.SelectorFlags(), flags.Timeout()),
		Action: command.WithClient(0, -1, lifecycleAction("resume")),
	}
}

func sleepCommand() *cli.Command {
	return &cli.Command{
		Name: "sleep", Usage: "free the memory of containers until a packet wakes them", ArgsUsage: "CT...",
		Flags: append(command.SelectorFlags(), flags.Timeout()),
		Description: `A sleeping container keeps its addresses. A packet for a port on which it listens wakes it, and so do
'exec', 'cp' and 'start'. With --sleep-after, a container falls asleep by itself whenever it is idle.

Examples:
  vzcluster sleep web
  vzcluster set web --sleep-after 10m`,
		Action: command.WithClient(0, -1, lifecycleAction("sleep")),
	}
}

func destroyCommand() *cli.Command {
	yes := &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}
	return &cli.Command{
		Name: "destroy", Aliases: []string{"rm"}, Usage: "destroy containers and their data", ArgsUsage: "CT...",
		Flags: append(command.SelectorFlags(), yes, forceFlag(), flags.Timeout(),
			&cli.BoolFlag{Name: "now", Usage: "delete permanently instead of moving to the trash"},
			&cli.BoolFlag{
				Name: "volumes", Aliases: []string{"v"},
				Usage: "also delete the volumes that a clone or a restore has made for the container",
			}),
		Description: `Destroyed containers stay in the trash for one day (trash.hours in agent.yaml). Use
'vzcluster trash ls' and 'vzcluster trash restore' to recover them.

Example:
  vzcluster destroy -y --now web`,
		Action: command.WithClient(0, -1, destroy),
	}
}

// lifecycleAction returns a command action that calls runAction.
func lifecycleAction(what string) command.Action {
	return func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
		return runAction(ctx, e, c, cl, what, nil)
	}
}

// confirmFor asks a question about containers, unless -y is given. It returns what to call them afterwards: a name can
// pass to another container during the question, so they are CTIDs then.
func confirmFor(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, names []string, question string,
) ([]string, error) {
	if asks := !c.Bool("yes") && e.IsTerminal(e.Stdin); !asks {
		return names, e.Confirm(c, "%s", question)
	}
	var ids []string
	for _, name := range names {
		ct, err := cl.Container(ctx, name)
		if err != nil {
			return nil, err
		}
		ids = append(ids, strconv.Itoa(ct.ID))
	}
	return ids, e.Ask("%s", question)
}

func destroy(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	var confirmed []string // CTIDs, because names and labels can change during the questions
	if !c.Bool("yes") {
		if !e.IsTerminal(e.Stdin) {
			return command.Usagef(c, "cannot ask for confirmation without a terminal; use -y to confirm")
		}
		names, err := command.SelectArgs(ctx, c, cl)
		if err != nil {
			return err
		}
		for _, name := range names {
			ct, err := cl.Container(ctx, name)
			if err != nil {
				return err
			}
			if err := e.Ask("destroy %s (%d, %s on %s) and all its data?", cl.NameOf(ct.Project, ct.Name), ct.ID,
				ct.State, ct.Host); err != nil {
				return err
			}
			confirmed = append(confirmed, strconv.Itoa(ct.ID))
		}
	}
	return runAction(ctx, e, c, cl, "destroy", confirmed)
}

// runAction applies an action such as "stop" to each selected container and prints the results. An unknown name fails
// the command before anything is changed. If names is nil, the command line selects the containers.
func runAction(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, what string, names []string,
) error {
	wait, err := flags.Value(c, "timeout", cluster.ParseDuration)
	if err != nil {
		return err
	}
	wait = max(wait, time.Nanosecond) // 0 would be the agent's default
	r := api.ActionRequest{Wait: api.Duration(wait), Force: c.Bool("force"), Now: c.Bool("now")}
	r.Volumes = c.Bool("volumes")
	if c.IsSet("grace") {
		grace, err := flags.Value(c, "grace", cluster.ParseDuration)
		if err != nil {
			return err
		}
		r.Grace = api.Duration(max(grace, time.Millisecond)) // 0 would be the default
	}
	if names == nil {
		if names, err = command.SelectArgs(ctx, c, cl); err != nil {
			return err
		}
	}
	done, failed := forEach(ctx, e, names,
		func(name string) (api.Container, error) { return cl.Action(ctx, name, what, r) })
	if len(done) == 0 {
		return failed
	}
	e.PrintNotes(done...)
	v := view.Containers(done)
	if what == "destroy" {
		v.Text = destroyedText(cl, done)
	}
	var value any = done
	if c.Args().Len() == 1 { // a selector always yields a list, even of one
		value = done[0]
	}
	if err := e.Show(c, value, v); err != nil {
		return err
	}
	return failed
}

// forEach calls do for each name in order. With several names it prints each failure and continues; the first failure
// determines the exit code.
func forEach(
	ctx context.Context, e *command.Env, names []string, do func(name string) (api.Container, error),
) (done []api.Container, failed error) {
	for _, name := range names {
		ct, err := do(name)
		switch {
		case err == nil:
			done = append(done, ct)
		case len(names) == 1 || ctx.Err() != nil:
			return nil, err
		default:
			e.PrintError(fmt.Errorf("%s: %w", name, err))
			if failed == nil {
				failed = command.ExitCode(api.CodeOf(err).Exit())
			}
		}
	}
	return done, failed
}

func destroyedText(cl *client.Client, cs []api.Container) string {
	text := ""
	for _, c := range cs {
		text += "destroyed " + cl.NameOf(c.Project, c.Name)
		if c.InTrash() {
			text += fmt.Sprintf(" (%d); moved to the trash", c.ID)
		}
		text += "\n"
	}
	return text
}
