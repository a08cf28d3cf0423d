package admin

import (
	"context"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// hostSettingCommands returns the subcommands that configure, power and remove a host.
func hostSettingCommands() []*cli.Command {
	power := func(on bool) cli.ActionFunc {
		return command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				h, err := cl.Power(ctx, c.Args().First(), on)
				if err != nil {
					return err
				}
				return e.Show(c, h, view.Hosts([]api.Host{h}))
			})
	}
	return []*cli.Command{
		{
			Name: "set", Usage: "change a host's labels, reserved resources and power control", ArgsUsage: "HOST",
			Description: `--power selects how 'host park' and 'host wake' control the host:
  command  run a hook in the leader's hooks_dir as HOOK park|wake HOST
  ipmi     use ipmitool
  wol      let the host power itself off, and wake it with Wake-on-LAN
  none     no power control

Examples:
  vzcluster host set host2 --label zone=b --reserve-ram 2G
  vzcluster host set host2 --power ipmi --power-address 10.0.0.2 \
    --power-user admin --power-password bmc.secret`,
			Flags: []cli.Flag{
				&cli.StringSliceFlag{
					Name: "label",
					Usage: "set the label `KEY=VALUE`, or remove it with KEY=; " +
						"the label zone names the failure domain (repeatable)",
				},
				&cli.StringFlag{Name: "reserve-ram", Usage: "reserve `SIZE` of memory for the host itself"},
				&cli.StringFlag{Name: "reserve-cpus", Usage: "reserve `CORES` for the host itself"},
				&cli.StringFlag{Name: "reserve-disk", Usage: "reserve `SIZE` of disk space for the host itself"},
				&cli.IntFlag{Name: "max-containers", Usage: "allow at most `N` containers (0: unlimited)"},
				&cli.IntFlag{
					Name: "watts",
					Usage: "the host draws `N` watts while it is on; pack and consolidate minimize the sum (0: " +
						"not given)",
				},
				&cli.StringFlag{Name: "power", Usage: "power control `METHOD`: command, ipmi, wol or none"},
				&cli.StringFlag{Name: "power-hook", Usage: "`NAME` of the hook (for command)"},
				&cli.StringFlag{
					Name: "power-address", Usage: "`ADDR` of the BMC (for ipmi) or destination of the packet (for wol)",
				},
				&cli.StringFlag{Name: "power-user", Usage: "user `NAME` (for ipmi)"},
				&cli.StringFlag{
					Name: "power-password", Usage: "`FILE` in hooks_dir that contains the password (for ipmi)",
				},
				&cli.StringFlag{Name: "power-mac", Usage: "`MAC` address of the host's network interface (for wol)"},
			},
			Action: command.WithClient(1, 1, setHost),
		},
		{
			Name: "park", Usage: "power off an empty host", ArgsUsage: "HOST", Action: power(false),
			Description: `Configure power control with 'vzcluster host set --power', and empty the host with
'vzcluster host drain'. A host that is needed for the quorum cannot be parked.`,
		},
		{Name: "wake", Usage: "power on a parked host", ArgsUsage: "HOST", Action: power(true)},
		{
			Name: "leave", Aliases: []string{"remove", "rm"}, Usage: "remove a host from the cluster",
			ArgsUsage: "HOST",
			Description: `The command drains the host, removes it from the cluster and revokes its certificate. The
host can join again later. The cluster then replaces its CA, so users who pinned it must
log in again with the fingerprint that 'vzcluster cert status' shows.

Use --force for a host that is powered off. The command then lists the containers and
volumes that are removed with the host, and asks for confirmation.

Examples:
  vzcluster host leave host3
  vzcluster host leave host4 --force`,
			Flags: append(planFlags(),
				&cli.BoolFlag{
					Name: "force", Usage: "remove a host that is permanently down, together with its containers",
				}),
			Action: command.WithClient(1, 1, leave),
		},
	}
}

func leave(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	host := c.Args().First()
	if c.Bool("partial") {
		return command.Usagef(c, "--partial cannot be used here: a host must be empty before it is removed")
	}
	if !c.Bool("force") {
		err := runPlan(ctx, e, c, planRun{
			cl: cl, name: "removal of " + host, emptyText: host + " has no containers to migrate",
			question: "remove " + host + " from the cluster?",
			start: func(dry bool) (api.Operation, error) {
				return cl.Leave(ctx, host, planRequest(c, dry))
			},
			check: func(plan api.Operation) error { return checkDrainable(ctx, cl, host, plan) },
		})
		if err == nil && !c.Bool("dry-run") && !c.Bool("save") {
			reportRemoval(e, host)
		}
		return err
	}
	for _, flag := range []string{"save", "offline", "parallel"} {
		if c.IsSet(flag) {
			return command.Usagef(c,
				"--force cannot be used with --%s: it removes the host without migrating anything", flag)
		}
	}
	return removeHost(ctx, e, c, cl, host)
}

// removeHost lists what is lost with a host that is down, asks, and removes the host.
func removeHost(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, host string) error {
	loss, err := cl.PreviewRemoveHost(ctx, host)
	if err != nil {
		return err
	}
	if n := len(loss.Reassigned); n > 0 {
		e.Progressf("other hosts take %s on shared storage; %s must be off, or they would run twice",
			view.Count(n, "container"), host)
	}
	if c.Bool("dry-run") {
		return e.Show(c, loss, lossView(host, loss))
	}
	e.Preview(c, lossView(host, loss))
	err = e.Confirm(c, "remove %s with %s and %s?", host,
		view.Count(len(loss.Containers), "container"), view.Count(len(loss.Volumes), "volume"))
	if err != nil {
		return err
	}
	left, err := cl.RemoveHost(ctx, host)
	if err != nil {
		return err
	}
	reportRemoval(e, host)
	for _, ct := range left.Reassigned {
		e.Progressf("%s is now on %s", ct.Key(), ct.Host)
	}
	for _, v := range left.Kept {
		e.Progressf("volume %[2]s stays locked because %[1]s may still write to it; "+
			"once %[3]s is powered off, run 'vzcluster volume release %[2]s'", v.StaleWriter.Container, v.Name, host)
	}
	if command.HumanOutput(c) {
		return nil
	}
	return e.Show(c, left, view.View{Names: []string{host}})
}

// lossView describes what the forced removal of a host drops.
func lossView(host string, loss api.RemovedHost) view.View {
	if len(loss.Containers)+len(loss.Volumes) == 0 {
		return view.View{Names: []string{host}, Prose: host + " has no containers and no volumes\n"}
	}
	v := view.View{Header: []string{"KIND", "NAME", "CTID", "LAST STATE", "ADDRESSES"}}
	for _, ct := range loss.Containers {
		state := string(ct.State)
		if ct.InTrash() {
			state = "in the trash"
		}
		v.Rows = append(v.Rows,
			[]string{"container", ct.Name, strconv.Itoa(ct.ID), state, view.Dash(strings.Join(ct.Addresses, ","))})
	}
	for _, vol := range loss.Volumes {
		v.Rows = append(v.Rows, []string{"volume", vol.Name, "-", "-", "-"})
	}
	return view.View{Names: []string{host}, Parts: []view.View{
		{Prose: "The following will be removed together with " + host + ":\n"},
		v,
		{Prose: "Make sure that " + host +
			" is powered off. Containers keep running without an agent, and their addresses will be reused.\n" +
			"Their data stays on the host's disk. If the host joins again, 'vzcluster orphan adopt' recovers them.\n" +
			"A volume in a shared storage pool can be adopted at once.\n"},
	}}
}

func setHost(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if c.NumFlags() == 0 {
		return command.Usagef(c, "nothing to change; give at least one flag, for example --label zone=b")
	}
	r, err := hostRequest(c)
	if err != nil {
		return err
	}
	old, err := command.FindHost(ctx, cl, c.Args().First())
	if err != nil {
		return err
	}
	if err := readReserve(c, old.Reserve, &r); err != nil {
		return err
	}
	h, err := cl.SetHost(ctx, old.Name, r)
	if err != nil {
		return err
	}
	return e.Show(c, h, view.View{
		Names: []string{h.Name}, Prose: view.Changes(h.Name, hostSettings(old), hostSettings(h)),
	})
}

// hostSettings returns what 'host set' can change, by flag.
func hostSettings(h api.Host) map[string]string {
	m := map[string]string{
		"reserve-ram": setting.ExactSize(h.Reserve.RAM), "reserve-disk": setting.ExactSize(h.Reserve.Disk),
		"reserve-cpus":   cluster.Cores(h.Reserve.MilliCPU),
		"max-containers": strconv.FormatInt(h.MaxContainers, 10), "power": string(h.Power.Method),
		"power-hook":    h.Power.Hook,
		"power-address": h.Power.Address, "power-user": h.Power.User, "power-password": h.Power.Password,
		"power-mac": h.Power.MAC,
		"watts":     strconv.FormatInt(h.Watts, 10),
	}
	for key, value := range h.Labels {
		m["label "+key] = value
	}
	return m
}

func hostRequest(c *cli.Context) (r api.HostSetRequest, err error) {
	if r.Labels, err = setting.ParseLabels(c.StringSlice("label")); err != nil {
		return r, command.Usagef(c, "--label: %v", err)
	}
	if c.IsSet("max-containers") {
		n := int64(c.Int("max-containers"))
		r.MaxContainers = &n
	}
	if c.IsSet("watts") {
		r.Watts = new(int64(c.Int("watts")))
	}
	if m := c.String("power"); m != "" {
		r.Power = &cluster.Power{
			Method: cluster.PowerMethod(strings.TrimSpace(flags.EmptyIfNone(m))), Hook: c.String("power-hook"),
			Address: c.String("power-address"),
			User:    c.String("power-user"), Password: c.String("power-password"), MAC: c.String("power-mac"),
		}
	} else if c.IsSet("power-hook") || c.IsSet("power-address") || c.IsSet("power-mac") {
		return r, command.Usagef(c, "missing flag --power, which selects the power control method")
	}
	return r, nil
}

// readReserve reads the flags that change the reserved resources into r. reserve holds the current ones.
func readReserve(c *cli.Context, reserve cluster.Resources, r *api.HostSetRequest) (err error) {
	for name, to := range map[string]struct{ value, delta *int64 }{
		"reserve-ram": {&reserve.RAM, &r.ReserveRAMDelta}, "reserve-disk": {&reserve.Disk, &r.ReserveDiskDelta},
	} {
		var value *int64
		if value, *to.delta, err = flags.SizeChange(c, name); err != nil {
			return err
		}
		if value != nil {
			*to.value = *value
			r.Reserve = &reserve
		}
	}
	if c.IsSet("reserve-cpus") {
		r.Reserve = &reserve
		reserve.MilliCPU, err = flags.Value(c, "reserve-cpus", cluster.ParseCPUs)
	}
	return err
}
