package flags

import (
	"cmp"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func Set() []cli.Flag {
	return append(slices.Concat(Limits(false), Rules(), networkFlags(), Provision(), bootFlags(), haFlags(), applicationFlags()),
		&cli.StringSliceFlag{Name: "unset-env", Usage: "remove the environment variable `KEY`; the image's value applies again (repeatable)"},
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

// bootFlags returns the flags for the boot behavior and the description.
func bootFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "onboot", Usage: "start the container when its host boots; `MODE` is yes, no or as-before"},
		&cli.IntFlag{Name: "bootorder", Usage: "boot priority `N`; higher values start earlier and stop later"},
		&cli.StringFlag{Name: "restart", Usage: "restart the container when its init exits; `POLICY` is no, on-failure (default) or always"},
		&cli.StringFlag{Name: "description", Usage: "describe the container with `TEXT`"},
	}
}

// readOnBoot parses --onboot. An empty value becomes one that the cluster rejects.
func readOnBoot(c *cli.Context) cluster.OnBoot {
	switch boot := cluster.OnBoot(c.String("onboot")); {
	case !c.IsSet("onboot"), boot == "as-before", boot == "auto":
		return cluster.BootAsBefore
	case boot == cluster.BootAsBefore:
		return "nothing"
	default:
		return boot
	}
}

// readRestart parses --restart. An empty value becomes one that the cluster rejects.
func readRestart(c *cli.Context) cluster.RestartPolicy {
	if c.IsSet("restart") && c.String("restart") == "" {
		return "nothing"
	}
	// These are the names that Docker and Kubernetes have for the same policies.
	own := map[string]string{"unless-stopped": "always", "Always": "always", "OnFailure": "on-failure", "Never": "no"}
	return cluster.RestartPolicy(cmp.Or(own[c.String("restart")], c.String("restart")))
}

func SetRequest(c *cli.Context) (r api.SetRequest, err error) {
	if err := readLimitChanges(c, &r); err != nil {
		return r, err
	}
	if _, r.Delta.Guarantee, err = SizeChange(c, "guarantee"); err != nil {
		return r, err
	}
	if err := readNetwork(c, &r); err != nil {
		return r, err
	}
	for name, to := range map[string]**string{"hostname": &r.Hostname, "name": &r.Name} {
		if s := c.String(name); s != "" {
			*to = &s
		} else if c.IsSet(name) {
			return r, command.Usagef(c, "--%s must not be empty", name)
		}
	}
	r.NameServers, r.SearchDomains = c.StringSlice("nameserver"), c.StringSlice("searchdomain")
	if r.Features, err = api.ParseFeatures(c.StringSlice("feature")); err != nil {
		return r, command.Usagef(c, "--feature: %v", err)
	}
	if r.ApplicationChange, err = readApplication(c); err != nil {
		return r, err
	}
	if r.MountAdd, err = api.ParseBinds(c.StringSlice("bind")); err != nil {
		return r, command.Usagef(c, "--bind: %v", err)
	}
	volumes, err := api.ParseVolumes(c.StringSlice("volume"))
	if err != nil {
		return r, command.Usagef(c, "--volume: %v", err)
	}
	r.MountAdd = append(r.MountAdd, volumes...)
	r.MountDel = Paths(c, "unbind")
	if r.Firewall, err = readFirewall(c); err != nil {
		return r, err
	}
	if c.IsSet("onboot") {
		r.OnBoot = new(readOnBoot(c))
	}
	if c.IsSet("restart") {
		r.Restart = new(readRestart(c))
	}
	if c.IsSet("bootorder") {
		r.BootOrder = new(c.Int("bootorder"))
	}
	if c.IsSet("description") {
		r.Text = new(c.String("description"))
	}
	if c.IsSet("ha") {
		r.HA = new(c.Bool("ha"))
	}
	if r.MaxLagMS, err = readMaxLag(c); err != nil {
		return r, err
	}
	if r.RPOMS, err = readRPO(c); err != nil {
		return r, err
	}
	if c.IsSet("disabled") {
		off := c.Bool("disabled")
		r.Disabled = &off
	}
	if r.Labels, err = ParseLabels(c.StringSlice("label")); err != nil {
		return r, command.Usagef(c, "--label: %v", err)
	}
	return r, nil
}
