package container

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func setCommand() *cli.Command {
	return &cli.Command{
		Name: "set", Usage: "change the settings of containers", ArgsUsage: "CT...",
		Flags: slices.Concat(flags.Set(), command.SelectorFlags(),
			[]cli.Flag{&cli.StringFlag{Name: "storage", Hidden: true}}),
		Description: `Most changes apply immediately, even to a running container. For each container, either all
changes are applied or none. A size with a sign is added or subtracted.

Examples:
  vzcluster set web --disk +5G
  vzcluster set -l tier=front --ram 2G`,
		Action: command.WithClient(0, -1, set),
	}
}

// set changes one container, or several in the same way.
func set(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if !hasFlagsExcept(c, command.SelectorFlags()) {
		return command.Usagef(c, "nothing to change; give at least one flag, for example --ram 2G")
	}
	if c.IsSet("storage") {
		return command.Usagef(c, "set cannot move a disk; use 'vzcluster migrate CT --storage NAME'")
	}
	names, err := command.SelectArgs(ctx, c, cl)
	if err != nil {
		return err
	}
	if len(names) > 1 && c.IsSet("name") {
		return command.Usagef(c, "--name cannot be used with several containers")
	}
	patch, err := flags.Patch(c, setting.Where((*setting.Setting).ForSet)...)
	if err != nil {
		return err
	}
	if err := flags.CheckNames(patch); err != nil {
		return command.Usagef(c, "--%v", err)
	}
	update := func(name string) (api.Container, error) {
		if len(patch) == 0 {
			return cl.Container(ctx, name)
		}
		return cl.Set(ctx, name, api.SetRequest(patch))
	}
	inside, files, err := flags.ProvisionRequest(e, c)
	if err != nil {
		return err
	}
	return change(ctx, e, c, cl, names, provisioned(inside), func(name string) (api.Container, error) {
		if !files {
			return update(name)
		}
		first := inside
		first.Check = true // check first, because update may still fail
		if err := cl.Customize(ctx, name, first); err != nil {
			return api.Container{}, err
		}
		ct, err := update(name)
		if err != nil {
			return ct, err
		}
		return ct, cl.Customize(ctx, strconv.Itoa(ct.ID), inside) // update may have renamed it
	})
}

// change calls update for each container and prints what it changed. also describes changes to the containers' files.
func change(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, names, also []string,
	update func(name string) (api.Container, error),
) error {
	var v view.View
	done, failed := forEach(ctx, e, names, func(name string) (before api.Container, err error) {
		if command.HumanOutput(c) {
			if before, err = cl.Container(ctx, name); err != nil {
				return before, err
			}
		}
		after, err := update(name)
		if err == nil {
			v.Names = append(v.Names, after.Key())
			v.Prose += view.ContainerChanges(cl.NameOf(before.Project, before.Name), before, after, also...)
		}
		return after, err
	})
	if len(names) > 1 && failed != nil {
		e.Progressf("changed %d of %d containers", len(done), len(names))
	}
	if len(done) == 0 {
		return failed
	}
	e.PrintNotes(done...)
	if len(names) == 1 && !command.HasSelector(c) { // a selector always yields a list, even of one
		return e.Show(c, done[0], v)
	}
	return cmp.Or(e.Show(c, done, v), failed)
}

// provisioned describes what a request writes to a container's files.
func provisioned(r api.CustomizeRequest) (done []string) {
	for _, user := range slices.Sorted(maps.Keys(r.Passwords)) {
		done = append(done, "set the password of "+user)
	}
	for _, user := range slices.Sorted(maps.Keys(r.Keys)) {
		done = append(done, "added the SSH keys of "+user)
	}
	if r.TimeZone != "" {
		done = append(done, "set the time zone to "+r.TimeZone)
	}
	return done
}

// hasFlagsExcept reports whether any flag is set other than those that are ignored.
func hasFlagsExcept(c *cli.Context, ignored []cli.Flag) bool {
	return slices.ContainsFunc(c.LocalFlagNames(), func(name string) bool {
		return !slices.ContainsFunc(ignored, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
	})
}
