package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

func timeoutFlag() cli.Flag {
	return &cli.StringFlag{Name: "timeout", Value: "60s", Usage: "wait at most `DURATION` for the result"}
}

func forceFlag() cli.Flag {
	return &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "kill the container instead of shutting it down"}
}

func graceFlag() cli.Flag {
	return &cli.StringFlag{Name: "grace", Value: "30s", Usage: "kill the container if it has not shut down after `DURATION`"}
}

// manyFlags choose the containers of a command that takes several.
func manyFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "selector", Aliases: []string{"l"}, Usage: "select containers by label, as `KEY[=VALUE]`; if repeated, all must match"},
		&cli.BoolFlag{Name: "all", Usage: "select all containers"},
	}
}

func selecting(c *cli.Context) bool { return c.IsSet("selector") || c.Bool("all") }

// forSelected is for commands of the form CT [WORD] whose CT was left out for a selector. It lists what the containers have become.
func (e *env) forSelected(ctx context.Context, c *cli.Context, cl *client.Client, do func(name string) (api.Container, error)) error {
	names, err := choose(ctx, c, cl, c.Args().Tail())
	if err != nil {
		return err
	}
	done, failed := e.each(ctx, names, do)
	if len(done) == 0 {
		return failed
	}
	return cmp.Or(e.show(c, done, containerView(done)), failed)
}

// chosen returns the names of the containers that a command is to act on: its arguments, or those that are selected.
func chosen(ctx context.Context, c *cli.Context, cl *client.Client) ([]string, error) {
	return choose(ctx, c, cl, c.Args().Slice())
}

func choose(ctx context.Context, c *cli.Context, cl *client.Client, names []string) ([]string, error) {
	labels := c.StringSlice("selector")
	switch {
	case len(names) > 0 && (len(labels) > 0 || c.Bool("all")):
		return nil, usagef(c, "container names cannot be combined with --selector or --all")
	case len(names) == 0 && len(labels) == 0 && !c.Bool("all"):
		return nil, usagef(c, "no container given; name one or use --selector or --all")
	case len(names) == 1:
		return names, nil
	}
	cs, err := cl.Containers(ctx)
	if err != nil {
		return nil, err
	}
	if len(names) > 0 {
		_, err = pick(cs, names)
		return names, err
	}
	for _, ct := range cs {
		if selected(ct, labels) {
			names = append(names, ct.Name)
		}
	}
	if len(names) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster ls'", "no containers match the selection")
	}
	return names, nil
}

func selected(ct api.Container, labels []string) bool {
	for _, l := range labels {
		k, v, valued := strings.Cut(l, "=")
		if got, ok := ct.Labels[k]; !ok || valued && got != v {
			return false
		}
	}
	return true
}

func startCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "start", Usage: "start stopped or suspended containers", ArgsUsage: "CT...", Flags: append(manyFlags(), waitFlag(), timeoutFlag()),
		Description: `With --wait, the command returns when the boot has finished: systemd reports running or
degraded, or sysvinit, OpenRC or Upstart has completed its runlevel.

Example:
  vzcluster start -l tier=web --wait`,
		Action: e.with(0, -1, e.start),
	}
}

func waitFlag() cli.Flag {
	return &cli.BoolFlag{Name: "wait", Aliases: []string{"w"}, Usage: "wait until the container has finished booting"}
}

func (e *env) start(ctx context.Context, c *cli.Context, cl *client.Client) error {
	if err := e.actOn(ctx, c, cl, "start"); err != nil || !c.Bool("wait") {
		return err
	}
	wait, err := flagValue(c, "timeout", parseDuration)
	if err != nil {
		return err
	}
	names, err := chosen(ctx, c, cl)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := e.waitBooted(ctx, cl, name, wait); err != nil {
			return err
		}
	}
	return nil
}

// otherInits says "starting" as long as OpenRC, sysvinit or Upstart start services: before the last runlevel, or with the script
// that goes through it still at work.
const otherInits = `starting() { echo starting; exit; }
if [ -x /sbin/openrc ]; then
	case $(cat /run/openrc/softlevel) in ''|sysinit|boot) starting;; esac
	[ -e /run/openrc/rc.starting ] && starting
elif [ -x /etc/init.d/rc ] || [ -x /etc/rc.d/rc ]; then
	case $(runlevel) in *[2-5]) ;; *) starting;; esac
	for comm in /proc/[0-9]*/comm; do
		read -r name <$comm && [ "$name" = rc ] && starting
	done
fi`

// waitBooted returns when the boot of a container that runs has ended.
func (e *env) waitBooted(ctx context.Context, cl *client.Client, name string, wait time.Duration) error {
	ct, err := cl.Container(ctx, name)
	if err != nil {
		return err
	}
	t, err := cl.Template(ctx, ct.Template)
	if err != nil {
		return err
	}
	ask := []string{"systemctl", "is-system-running"}
	if !t.Systemd {
		ask = []string{"/bin/sh", "-c", otherInits}
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		var said strings.Builder
		_, err := cl.Exec(waiting, name, api.Exec{Args: ask}, client.Streams{Stdout: &said, Stderr: io.Discard})
		switch state := strings.TrimSpace(said.String()); {
		case err == nil && (state == "running" || !t.Systemd && state != "starting"):
			return nil
		case err == nil && state == "degraded":
			e.progress("%s has booted, but some services failed; list them with 'vzcluster exec %s systemctl --failed'", name, name)
			return nil
		case waiting.Err() != nil && ctx.Err() == nil:
			return api.Errorf(api.CodeTimeout, "see 'vzcluster logs "+name+"'", "%s is still %s after %s", name, dash(state), wait)
		}
		if err := e.pause(waiting, 200*time.Millisecond); err != nil && ctx.Err() != nil {
			return err
		}
	}
}

func stopCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "stop", Usage: "shut down containers", ArgsUsage: "CT...", Flags: append(manyFlags(), forceFlag(), graceFlag(), timeoutFlag()),
		Description: `The container's init process is asked to shut down, and is killed after the grace period.
Stopping a suspended container requires --force and discards its saved memory.

Example:
  vzcluster stop web db --grace 2m`,
		Action: e.with(0, -1, e.act("stop")),
	}
}

func restartCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "restart", Usage: "restart containers", ArgsUsage: "CT...", Flags: append(manyFlags(), graceFlag(), timeoutFlag()),
		Action: e.with(0, -1, e.act("restart")),
	}
}

func suspendCommand(e *env) *cli.Command {
	force := &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "terminate exec sessions that block the checkpoint"}
	return &cli.Command{
		Name: "suspend", Aliases: []string{"chkpnt"}, Usage: "save the memory of containers to disk and stop them", ArgsUsage: "CT...",
		Flags: append(manyFlags(), force, timeoutFlag()),
		Description: `'resume' or 'start' continues the container where it stopped, even after the host reboots. A
container that cannot be suspended keeps running, and the command reports why.

Example:
  vzcluster suspend web`,
		Action: e.with(0, -1, e.act("suspend")),
	}
}

func resumeCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "resume", Usage: "resume suspended containers (same as start)", ArgsUsage: "CT...", Flags: append(manyFlags(), timeoutFlag()),
		Action: e.with(0, -1, e.act("resume")),
	}
}

func destroyCommand(e *env) *cli.Command {
	yes := &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}
	return &cli.Command{
		Name: "destroy", Aliases: []string{"rm"}, Usage: "destroy containers and their data", ArgsUsage: "CT...",
		Flags: append(manyFlags(), yes, forceFlag(), timeoutFlag(), &cli.BoolFlag{Name: "now", Usage: "delete permanently instead of moving to the trash"}),
		Description: `Destroyed containers stay in the trash for one day (trash.hours in agent.yaml). Use
'vzcluster trash ls' and 'vzcluster trash restore' to recover them.

Example:
  vzcluster destroy -y --now web`,
		Action: e.with(0, -1, e.destroy),
	}
}

// act does one thing to every container that is named and prints what they have become.
func (e *env) act(what string) action {
	return func(ctx context.Context, c *cli.Context, cl *client.Client) error {
		return e.actOn(ctx, c, cl, what)
	}
}

func (e *env) destroy(ctx context.Context, c *cli.Context, cl *client.Client) error {
	if !c.Bool("yes") {
		if !e.terminal(e.stdin) {
			return usagef(c, "cannot ask for confirmation without a terminal; use -y to confirm")
		}
		names, err := chosen(ctx, c, cl)
		if err != nil {
			return err
		}
		for _, name := range names {
			ct, err := cl.Container(ctx, name)
			if err != nil {
				return err
			}
			if err := e.ask("destroy %s (%d, %s on %s) and all its data?", ct.Name, ct.ID, ct.State, ct.Host); err != nil {
				return err
			}
		}
	}
	return e.actOn(ctx, c, cl, "destroy")
}

// actOn acts on one container after the other, also when it fails for some: those are reported as they come, and the
// first failure decides the exit code. A name that does not exist ends it before anything is done.
func (e *env) actOn(ctx context.Context, c *cli.Context, cl *client.Client, what string) error {
	wait, err := flagValue(c, "timeout", parseDuration)
	if err != nil {
		return err
	}
	wait = max(wait, time.Nanosecond) // 0 would be the agent's default
	r := api.ActionRequest{Wait: wait, Force: c.Bool("force"), Now: c.Bool("now")}
	if c.IsSet("grace") {
		if r.Grace, err = flagValue(c, "grace", parseDuration); err != nil {
			return err
		}
		r.Grace = max(r.Grace, time.Millisecond) // 0 would be the default
	}
	names, err := chosen(ctx, c, cl)
	if err != nil {
		return err
	}
	done, failed := e.each(ctx, names, func(name string) (api.Container, error) { return cl.Action(ctx, name, what, r) })
	if len(done) == 0 {
		return failed
	}
	e.notes(done...)
	v := containerView(done)
	if what == "destroy" {
		v.text = destroyed(done)
	}
	var value any = done
	if c.Args().Len() == 1 { // several that were selected are a list, even if they are one
		value = done[0]
	}
	if err := e.show(c, value, v); err != nil {
		return err
	}
	return failed
}

// each does something to one container after the other and returns what they have become. Of several, the failures are
// reported as they come, and the first decides the exit code.
func (e *env) each(ctx context.Context, names []string, do func(name string) (api.Container, error)) (done []api.Container, failed error) {
	for _, name := range names {
		ct, err := do(name)
		switch {
		case err == nil:
			done = append(done, ct)
		case len(names) == 1 || ctx.Err() != nil:
			return nil, err
		default:
			e.progress("vzcluster: %s: %v", name, err)
			if failed == nil {
				failed = exitCode(api.CodeOf(err).Exit())
			}
		}
	}
	return done, failed
}

// pick returns the containers with some names or CTIDs, in the order of the list.
func pick(cs []api.Container, names []string) ([]api.Container, error) {
	known := map[string]bool{}
	var picked []api.Container
	for _, c := range cs {
		id := strconv.Itoa(c.ID)
		known[id], known[c.Name] = true, true
		if slices.Contains(names, id) || slices.Contains(names, c.Name) {
			picked = append(picked, c)
		}
	}
	missing := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return known[n] })
	if len(missing) > 0 {
		return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster ls'", "container %s not found", strings.Join(missing, ", "))
	}
	return picked, nil
}

func destroyed(cs []api.Container) string {
	text := ""
	for _, c := range cs {
		text += "destroyed " + c.Name
		if c.InTrash() {
			text += fmt.Sprintf(" (%d); moved to the trash", c.ID)
		}
		text += "\n"
	}
	return text
}
