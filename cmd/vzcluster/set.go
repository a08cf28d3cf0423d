package main

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func setFlags() []cli.Flag {
	return append(slices.Concat(cliLimits(false), ruleFlags(), networkFlags(), insideFlags(), lifeFlags()),
		&cli.StringFlag{Name: "hostname", Usage: "set the hostname to `NAME`"},
		featureFlag(),
		&cli.StringSliceFlag{Name: "bind", Usage: "mount a host directory at the next start, as `DIR:PATH[:ro][:shared]` (repeatable)"},
		&cli.StringSliceFlag{Name: "volume", Usage: "mount a volume at the next start, as `NAME:PATH[:ro]` (repeatable)"},
		&cli.StringSliceFlag{Name: "unbind", Usage: "remove the directory or volume mounted at `PATH` (repeatable)"},
		nameServerFlag(), searchDomainFlag(), firewallFlag(),
		&cli.BoolFlag{Name: "disabled", Usage: "prevent a stopped container from starting; undo with --disabled=false"},
		&cli.StringFlag{Name: "name", Usage: "rename the container to `NAME`"},
		&cli.StringSliceFlag{Name: "label", Usage: "set the label `KEY=VALUE`, or remove it with KEY= (repeatable)"},
	)
}

// lifeFlags are about a container's life on its host.
func lifeFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "onboot", Usage: "start the container when its host boots; `MODE` is yes, no or as-before"},
		&cli.IntFlag{Name: "bootorder", Usage: "boot priority `N`; higher values start earlier and stop later"},
		&cli.StringFlag{Name: "description", Usage: "describe the container with `TEXT`"},
	}
}

// readBoot reads the first of them.
func readBoot(c *cli.Context) cluster.OnBoot {
	switch boot := cluster.OnBoot(c.String("onboot")); {
	case !c.IsSet("onboot"), boot == "as-before", boot == "auto":
		return cluster.BootAsBefore
	case boot == cluster.BootAsBefore:
		return "nothing"
	default:
		return boot
	}
}

func setCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "set", Usage: "change the settings of containers", ArgsUsage: "CT...",
		Flags: append(setFlags(), manyFlags()...),
		Description: `Most changes apply immediately, even to a running container. For each container, either all
changes are applied or none.

Example:
  vzcluster set -l tier=front --ram 2G`,
		Action: e.with(0, -1, e.set),
	}
}

// set changes one container, or several in the same way.
func (e *env) set(ctx context.Context, c *cli.Context, cl *client.Client) error {
	if !changes(c, manyFlags()) {
		return usagef(c, "nothing to change; give at least one flag, for example --ram 2G")
	}
	names, err := chosen(ctx, c, cl)
	if err != nil {
		return err
	}
	if len(names) > 1 && c.IsSet("name") {
		return usagef(c, "--name cannot be used with several containers")
	}
	r, err := setRequest(c)
	if err != nil {
		return err
	}
	inside, files, err := e.insideRequest(c)
	if err != nil {
		return err
	}
	done, failed := e.each(ctx, names, func(name string) (api.Container, error) {
		if !files {
			return setOne(ctx, c, cl, name, r)
		}
		first := inside
		first.Check = true // all or nothing: the rest may be refused too
		if err := cl.Inside(ctx, name, first); err != nil {
			return api.Container{}, err
		}
		ct, err := setOne(ctx, c, cl, name, r)
		if err != nil {
			return ct, err
		}
		return ct, cl.Inside(ctx, name, inside)
	})
	if c.Args().Len() == 1 && failed == nil {
		return e.showContainer(c, done[0])
	}
	if len(names) > 1 {
		e.progress("changed %d of %d containers", len(done), len(names))
	}
	if len(done) == 0 {
		return failed
	}
	e.notes(done...)
	if err := e.show(c, done, containerView(done)); err != nil {
		return err
	}
	return failed
}

// setOne changes what the cluster keeps of a container.
func setOne(ctx context.Context, c *cli.Context, cl *client.Client, name string, r api.SetRequest) (api.Container, error) {
	if !changes(c, manyFlags(), insideFlags()) {
		return cl.Container(ctx, name)
	}
	if ruled(c) {
		now, err := cl.Container(ctx, name)
		if err != nil {
			return now, err
		}
		rules, err := readRules(c, now.Rules)
		if err != nil {
			return now, err
		}
		r.Rules = &rules
	}
	return cl.Set(ctx, name, r)
}

// changes says whether something is said beside some flags.
func changes(c *cli.Context, but ...[]cli.Flag) bool {
	beside := slices.Concat(but...)
	return slices.ContainsFunc(c.LocalFlagNames(), func(name string) bool {
		return !slices.ContainsFunc(beside, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
	})
}

func setRequest(c *cli.Context) (r api.SetRequest, err error) {
	if err := readLimits(c, &r); err != nil {
		return r, err
	}
	if err := readNetwork(c, &r); err != nil {
		return r, err
	}
	for name, to := range map[string]**string{"hostname": &r.Hostname, "name": &r.Name} {
		if s := c.String(name); s != "" {
			*to = &s
		} else if c.IsSet(name) {
			return r, usagef(c, "--%s must not be empty", name)
		}
	}
	r.NameServers, r.SearchDomains = c.StringSlice("nameserver"), c.StringSlice("searchdomain")
	if r.Features, err = parseFeatures(c.StringSlice("feature")); err != nil {
		return r, usagef(c, "--feature: %v", err)
	}
	if r.MountAdd, err = parseBinds(c.StringSlice("bind")); err != nil {
		return r, usagef(c, "--bind: %v", err)
	}
	volumes, err := parseVolumes(c.StringSlice("volume"))
	if err != nil {
		return r, usagef(c, "--volume: %v", err)
	}
	r.MountAdd = append(r.MountAdd, volumes...)
	r.MountDel = c.StringSlice("unbind")
	if r.Firewall, err = readFirewall(c); err != nil {
		return r, err
	}
	if c.IsSet("onboot") {
		r.OnBoot = new(readBoot(c))
	}
	if c.IsSet("bootorder") {
		r.BootOrder = new(c.Int("bootorder"))
	}
	if c.IsSet("description") {
		r.Text = new(c.String("description"))
	}
	if c.IsSet("disabled") {
		off := c.Bool("disabled")
		r.Disabled = &off
	}
	if r.Labels, err = parseLabels(c.StringSlice("label")); err != nil {
		return r, usagef(c, "--label: %v", err)
	}
	return r, nil
}
