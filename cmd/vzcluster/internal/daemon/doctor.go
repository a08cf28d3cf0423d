package daemon

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/livecheck"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/criu"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/disk/writemap"
	"github.com/vzcluster/vzcluster/runtime/host/cpu"
	"github.com/vzcluster/vzcluster/runtime/host/doctor"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

func doctorCommand() *cli.Command {
	return &cli.Command{
		Name: "doctor", Usage: "check this host for missing requirements and suggest fixes",
		Description: `The command checks the local machine and needs no agent. With -H, VZCLUSTER_HOST or
--context, the selected agent checks its own host instead.

The exit code is 1 if a requirement for containers or live migration is missing. Warnings do
not affect the exit code.

With --live, the command checks the cluster instead. It starts a small container on each
host, and checks DNS, connections and full-sized packets between the hosts, and a published
port. It migrates another container through the hosts under a TCP client, and prints each
downtime. It needs no template and no internet, and removes what it has created.

The exit code is then 1 if a check fails or a host is down, and 4 if no host can take a
container. Skipped checks, such as those of a cordoned host, are listed with the reason.`,
		Flags: append([]cli.Flag{
			&cli.StringFlag{
				Name: "config", Aliases: []string{"c"}, Value: defaultConfig,
				Usage: "check against the configuration in `FILE` (the default file is optional)",
			},
			&cli.BoolFlag{Name: "witness", Usage: "check only what a witness needs (the default on a witness)"},
		}, livecheck.Flags()...),
		Action: command.WithEnv(0, 0, func(e *command.Env, c *cli.Context) error {
			if err := checkDoctorFlags(c); err != nil {
				return err
			}
			if c.Bool("live") {
				return command.WithClient(0, 0, livecheck.Run)(c)
			}
			found, err := diagnose(e, c)
			if err != nil {
				return err
			}
			if err := e.Show(c, found, doctorView(found)); err != nil {
				return err
			}
			for _, f := range found {
				if !f.OK && !f.Warning {
					return command.ExitCode(api.CodeFailed.Exit())
				}
			}
			return nil
		}),
	}
}

// checkDoctorFlags refuses a flag that the chosen kind of check would ignore.
func checkDoctorFlags(c *cli.Context) error {
	for _, name := range []string{"network", "port"} {
		if c.IsSet(name) && !c.Bool("live") {
			return command.Usagef(c, "--%s needs --live", name)
		}
	}
	for _, name := range []string{"config", "witness"} {
		if c.IsSet(name) && c.Bool("live") {
			return command.Usagef(c, "--%s cannot be combined with --live", name)
		}
	}
	return nil
}

// diagnose runs the checks on the selected agent, or locally if none is selected.
func diagnose(e *command.Env, c *cli.Context) ([]api.Finding, error) {
	if c.IsSet("host") || c.IsSet("context") {
		cl, err := e.Client(c)
		if err != nil {
			return nil, err
		}
		defer cl.Close()
		return cl.Doctor(c.Context)
	}
	cfg, err := agentConfig(c)
	if err != nil {
		file := api.Finding{
			Name: "configuration", Found: err.Error(),
			Impact: "the agent cannot start; the checks below assume the default configuration",
			Remedy: "correct " + c.String("config"),
		}
		cfg, _ = config.Default().Resolve()
		return append([]api.Finding{file}, hostDoctor(cfg, c.String("config"), c.Bool("witness"))(c.Context)...), nil
	}
	found := hostDoctor(cfg, c.String("config"), c.Bool("witness"))(c.Context)
	found = append(found, localFirewall(c.Context, cfg)...)
	if err := agent.CheckFormats(cfg); errors.Is(err, formatversion.ErrNewer) {
		found = append(found, api.Finding{
			Name: "stored data", Found: err.Error(), Impact: "the agent does not start",
			Remedy: "upgrade vzcluster on this host",
		})
	}
	return found, nil
}

// hostDoctor returns a function that checks this host against a resolved configuration. If witness is set or the
// host is a witness, it omits what only containers need.
func hostDoctor(cfg config.Config, file string, witness bool) func(context.Context) []api.Finding {
	c := doctor.Config{
		File: file, DataDir: cfg.DataDir, Runc: cfg.Runtime.Runc, CRIU: cfg.Runtime.CRIU, Restic: cfg.Runtime.Restic,
		Storage: doctor.Storage{
			Programs: storage.Programs(), Thin: cfg.Storage.Thin, SharedKernel: cfg.Storage.DeviceNumbers == 0,
			Shortfall: func() runtime.Shortfall { return storage.Shortfall(cfg.ContainersDir()) },
			Sharing:   func() string { return storage.Sharing(cfg.ContainersDir()) },
			Tracing:   checkTracing,
			Pools:     func() (doctor.Pool, []doctor.Pool) { return tryPools(cfg) },
		},
		Inspect: func() error { _, err := taskinfo.Open(); return err },
		NAT:     cfg.Network.NAT, Group: cfg.Group, Tunnel: tunnel(cfg), WireGuardPort: cluster.WireGuardPort,

		NoTracking: !cfg.TrackWrites, HasExtension: (&criu.Criu{Binary: cfg.Runtime.CRIU}).HasExtension,
	}
	c.CPU, _ = cpu.Class(cfg.CPUTag) // the finding reports a class that is unknown
	return func(ctx context.Context) []api.Finding {
		c := c
		at, lan := agent.Connection(cfg)
		c.Bridge = at.Bridge
		c.Uplink = at.Uplink
		c.SysinfoFailed = sysinfoFailed(cfg)
		c.NoLAN = !lan
		found := []api.Finding{}
		evaluate := doctor.Evaluate
		if witness || agent.IsWitness(cfg) {
			evaluate = doctor.EvaluateWitness
		}
		for _, f := range evaluate(c, doctor.Probe(ctx, c)) {
			found = append(found, api.Finding(f))
		}
		return append(found, orphanFinding(ownership.Store{Dir: cfg.ContainersDir()}.OrphanIDs())...)
	}
}

// doctorView prints one line per finding, followed by the impact and fix of each problem.
func doctorView(found []api.Finding) view.View {
	v := view.View{}
	width := 0
	missing := 0
	warnings := 0
	for _, f := range found {
		width = max(width, len(f.Name))
	}
	var b strings.Builder
	for _, f := range found {
		v.Names = append(v.Names, f.Name)
		state := "ok"
		switch {
		case f.OK:
		case f.Warning:
			state = "warning"
			warnings++
		default:
			state = "MISSING"
			missing++
		}
		fmt.Fprintf(&b, "%-7s  %-*s  %s\n", state, width, f.Name, f.Found)
		if !f.OK {
			fmt.Fprintf(&b, "%*s  impact: %s\n%*s  fix:    %s\n", width+9, "", f.Impact, width+9, "", f.Remedy)
		}
	}
	fmt.Fprintf(&b, "\n%d missing, %d warnings, %d checks\n", missing, warnings, len(found))
	v.Text = b.String()
	return v
}

// orphanFinding returns the doctor's warning about a host's orphans. A user who may not list them gets none.
func orphanFinding(ids []string, err error) []api.Finding {
	if err != nil || len(ids) == 0 {
		return nil
	}
	return []api.Finding{{
		Name: "orphans", Warning: true, Found: fmt.Sprintf("%d: %s", len(ids), strings.Join(ids, ", ")),
		Impact: "disk space for data that no container or volume uses",
		Remedy: "list them with 'vzcluster orphan ls', then use 'orphan adopt' or 'orphan rm'",
	}}
}

// checkTracing returns why the kernel cannot report the writes during a copy, or those between two copies.
func checkTracing() error {
	if err := blocktrace.Supported(); err != nil {
		return err
	}
	return writemap.Supported()
}
