package admin

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func settingsCommand() *cli.Command {
	show := command.WithClient(0,
		0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			s, err := cl.Settings(ctx)
			if err != nil {
				return err
			}
			return e.Show(c, s, settingsView(s))
		})
	return &cli.Command{
		Name: "settings", Usage: "show and change the cluster's placement, automation and isolation settings",
		Action: show,
		Subcommands: []*cli.Command{
			{Name: "show", Usage: "show the settings (the default)", Action: show},
			{
				Name: "set", Usage: "change settings", ArgsUsage: " ",
				Description: `All automation is off by default. Relief is on as soon as memory is overcommitted.

Examples:
  vzcluster settings set --rebalance --imbalance 25 --window "22:00-04:00"
  vzcluster settings set --rebalance=false`,
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "placement", Usage: "default placement `POLICY`: spread, pack or balanced"},
					&cli.IntFlag{
						Name: "cpu-percent", DefaultText: "unchanged",
						Usage: "allocate up to `N` percent of each host's cores",
					},
					&cli.IntFlag{
						Name: "ram-percent", DefaultText: "unchanged",
						Usage: "allocate up to `N` percent of each host's memory",
					},
					&cli.IntFlag{
						Name: "disk-percent", DefaultText: "unchanged",
						Usage: "allocate up to `N` percent of each host's disk space",
					},
					&cli.IntFlag{
						Name: "sleep-percent", DefaultText: "unchanged",
						Usage: "let a sleeping container reserve only `N` percent of its memory and CPU",
					},
					&cli.StringFlag{
						Name: "reserve-by",
						Usage: "count the CPU and memory of each container by `WHAT`: limits, or demand, which is " +
							"its measured use with a margin",
					},
					&cli.BoolFlag{
						Name: "relief", DefaultText: "unchanged",
						Usage: "relieve a host with overcommitted memory that runs short of memory or CPU",
					},
					&cli.BoolFlag{
						Name: "survive", Usage: "keep enough spare capacity to survive the failure of any one host",
					},
					&cli.BoolFlag{Name: "rebalance", Usage: "rebalance hosts automatically"},
					&cli.BoolFlag{Name: "consolidate", Usage: "consolidate automatically, freeing one host at a time"},
					&cli.BoolFlag{
						Name: "park", Usage: "power off empty hosts, and power them on when capacity runs low",
					},
					&cli.BoolFlag{
						Name: "post-copy",
						Usage: "let 'migrate --max-downtime' choose post-copy, which puts the container's memory at " +
							"risk until it is transferred",
					},
					&cli.StringFlag{
						Name: "window",
						Usage: "start automatic plans only during `WINDOW` (UTC), such as \"sat,sun 22:00-04:00\" " +
							"(always: any time)",
					},
					&cli.IntFlag{
						Name: "imbalance", DefaultText: "unchanged",
						Usage: "rebalance when hosts differ by `N` percentage points",
					},
					&cli.IntFlag{
						Name: "spare", DefaultText: "unchanged",
						Usage: "keep `N` percent of the capacity free when powering off a host",
					},
					&cli.StringFlag{
						Name: "hold", Usage: "start an automatic plan only after its cause has lasted for `DURATION`",
					},
					&cli.IntFlag{
						Name: "migrations-per-host", DefaultText: "unchanged",
						Usage: "let plans run at most `N` concurrent migrations per host (0: unlimited)",
					},
					&cli.StringFlag{
						Name: "host-migration-rate",
						Usage: "limit migration traffic from each host, and plan traffic to each host, to `RATE`, " +
							"such as 500mbit (0: unlimited)",
					},
					&cli.StringFlag{
						Name: "migration-rate",
						Usage: "limit the total migration traffic of plans, and that of any single host, to `RATE` " +
							"(0: unlimited)",
					},
					&cli.IntFlag{
						Name: "min-gain", DefaultText: "unchanged",
						Usage: "migrate only if it improves the balance by `N` percentage points after subtracting " +
							"its cost",
					},
					&cli.StringFlag{
						Name:  "rest",
						Usage: "exclude newly arrived containers and hosts from automatic plans for `DURATION`",
					},
					&cli.StringFlag{Name: "cool-down", Usage: "wait `DURATION` between automatic plans"},
					&cli.StringFlag{Name: "idle", Usage: "power off a host after it has been empty for `DURATION`"},
					&cli.StringFlag{
						Name: "project-links",
						Usage: "let the containers of these `PAIRS` of projects reach each other, such as " +
							"\"shop:db,default:*\"; \"proxy>*\" works in one direction (none: no pairs)",
					},
					&cli.BoolFlag{
						Name: "container-api-access", Usage: "let containers reach the API port of the hosts",
					},
				},
				Action: command.WithClient(0, 0, setSettings),
			},
		},
	}
}

func setSettings(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if c.NumFlags() == 0 {
		return command.Usagef(c, "nothing to change; give at least one flag, for example --rebalance")
	}
	s, err := cl.Settings(ctx)
	if err != nil {
		return err
	}
	before := settingsByFlag(s)
	if err := readSettings(c, &s); err != nil {
		return err
	}
	if s, err = cl.UpdateSettings(ctx, s); err != nil {
		return err
	}
	if c.IsSet("project-links") {
		noteUnknownProjects(ctx, e, cl, s.Policy.ProjectLinks)
	}
	return e.Show(c, s, view.View{Prose: view.Changes("settings", before, settingsByFlag(s))})
}

// noteUnknownProjects points out a likely typing error. Such a link is valid, because the project may follow.
func noteUnknownProjects(ctx context.Context, e *command.Env, cl *client.Client, links cluster.ProjectLinks) {
	projects, err := cl.Projects(ctx)
	if err != nil {
		return // the settings have been changed
	}
	for _, name := range links.Projects() {
		if !slices.ContainsFunc(projects, func(p api.Project) bool { return p.Name == name }) {
			e.Progressf("note: there is no project %s; its link will apply to any project that gets this name", name)
		}
	}
}

func settingsByFlag(s api.Settings) map[string]string {
	m := map[string]string{}
	for field := range slices.Chunk(settingsView(s).Fields, 2) {
		m[strings.ReplaceAll(strings.ToLower(field[0]), " ", "-")] = field[1]
	}
	return m
}

// The values of --reserve-by.
const (
	byLimits = "limits"
	byDemand = "demand"
)

func readSettings(c *cli.Context, s *api.Settings) (err error) {
	p := &s.Policy
	a := &s.Automation
	if c.IsSet("placement") {
		p.Placement = cluster.Placement(c.String("placement"))
	}
	for name, to := range map[string]*int64{
		"cpu-percent": &p.CPUPercent, "ram-percent": &p.RAMPercent, "disk-percent": &p.DiskPercent,
		"sleep-percent": &p.SleepPercent,
	} {
		if c.IsSet(name) {
			*to = int64(c.Int(name))
		}
	}
	if c.IsSet("sleep-percent") && p.SleepPercent == 0 {
		return command.Usagef(c, "invalid --sleep-percent 0; use 1 to 100")
	}
	if c.IsSet("reserve-by") {
		by := c.String("reserve-by")
		if by != byLimits && by != byDemand {
			return command.Usagef(c, "invalid --reserve-by %q; use %s or %s", by, byLimits, byDemand)
		}
		p.ReserveByDemand = by == byDemand
	}
	if c.IsSet("relief") {
		a.NoRelief = !c.Bool("relief")
	}
	for name, to := range map[string]*bool{
		"survive": &p.Survive, "rebalance": &a.Rebalance, "consolidate": &a.Consolidate, "park": &a.Park,
		"post-copy":            &a.PostCopy,
		"container-api-access": &p.ContainerAPIAccess,
	} {
		if c.IsSet(name) {
			*to = c.Bool(name)
		}
	}
	for name, to := range map[string]*int{
		"imbalance": &a.Imbalance, "spare": &a.Spare, "min-gain": &a.MinGain, "migrations-per-host": &p.MovesPerHost,
	} {
		if c.IsSet(name) {
			*to = c.Int(name)
		}
	}
	for name, to := range map[string]*int64{
		"hold": &a.HoldMS, "cool-down": &a.CoolDownMS, "idle": &a.IdleMS, "rest": &a.RestMS,
	} {
		if c.IsSet(name) {
			d, err := flags.Value(c, name, cluster.ParseDuration)
			if err != nil {
				return err
			}
			*to = d.Milliseconds()
		}
	}
	for name, to := range map[string]*cluster.BitRate{
		"host-migration-rate": &p.HostMoveRate, "migration-rate": &p.MoveRate,
	} {
		if c.IsSet(name) {
			if *to, err = flags.Value(c, name, cluster.ParseRate); err != nil {
				return err
			}
		}
	}
	if c.IsSet("project-links") {
		if p.ProjectLinks = cluster.ProjectLinks(c.String("project-links")); p.ProjectLinks == "none" {
			p.ProjectLinks = ""
		}
	}
	if c.IsSet("window") {
		a.Window, err = flags.Value(c, "window", cluster.ParseWindow)
	}
	return err
}

func settingsView(s api.Settings) view.View {
	p := s.Policy
	a := s.Automation.WithDefaults()
	percent := func(n int64) string {
		if n == 0 {
			n = 100
		}
		return strconv.FormatInt(n, 10) + "%"
	}
	placement := string(p.Placement)
	if placement == "" {
		placement = string(cluster.Spread)
	}
	reserveBy := byLimits
	if p.ReserveByDemand {
		reserveBy = byDemand
	}
	return view.View{Fields: []string{
		"placement", placement, "cpu percent", percent(p.CPUPercent), "ram percent", percent(p.RAMPercent),
		"disk percent", percent(p.DiskPercent), "sleep percent", percent(p.SleepPercent),
		"reserve by", reserveBy, "relief", view.YesNo(!a.NoRelief),
		"survive", view.YesNo(p.Survive), "rebalance", view.YesNo(a.Rebalance), "consolidate",
		view.YesNo(a.Consolidate), "park", view.YesNo(a.Park), "post-copy", view.YesNo(a.PostCopy), "window",
		a.Window.String(),
		"imbalance", strconv.Itoa(a.Imbalance), "spare", strconv.Itoa(a.Spare),
		"hold", view.Duration(float64(a.HoldMS)), "cool-down", view.Duration(float64(a.CoolDownMS)), "idle",
		view.Duration(float64(a.IdleMS)), "rest", view.Duration(float64(a.RestMS)), "min gain", strconv.Itoa(a.MinGain),
		"migrations per host", orUnlimited(p.MovesPerHost, strconv.Itoa(p.MovesPerHost)), "host migration rate",
		orUnlimited(int(p.HostMoveRate), p.HostMoveRate.String()),
		"migration rate", orUnlimited(int(p.MoveRate), p.MoveRate.String()),
		"project links", cmp.Or(string(p.ProjectLinks), "none"), "container API access",
		view.YesNo(p.ContainerAPIAccess),
	}}
}

// orUnlimited returns text, or "unlimited" if n is 0.
func orUnlimited(n int, text string) string {
	if n == 0 {
		return "unlimited"
	}
	return text
}
