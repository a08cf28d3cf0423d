package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func projectCommand() *cli.Command {
	return &cli.Command{
		Name: "project", Usage: "manage projects with their quotas and rules",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list projects with their usage and quotas",
				Action: command.WithClient(0, 0, listProjects),
			},
			{
				Name: "show", Usage: "show the usage, quotas and rules of a project", ArgsUsage: "[NAME]",
				Action: command.WithClient(0, 1, showProject),
			},
			{
				Name: "create", Usage: "create a project", ArgsUsage: "NAME", Flags: quotaFlags(),
				Description: `A project has its own containers, volumes, templates and networks. Select it with --project.

Examples:
  vzcluster project create acme --containers 10 --cpus 8 --ram 16G --disk 200G
  vzcluster run web --project acme`,
				Action: command.WithClient(1, 1, createProject),
			},
			{
				Name: "set", Usage: "change the quotas and rules of a project", ArgsUsage: "NAME",
				Flags: quotaFlags(),
				Description: `A quota below the current usage stops nothing, but the usage cannot grow. A maximum for
bandwidth or I/O lowers existing containers at once. They keep their other limits.

Examples:
  vzcluster project set acme --ram 32G --addresses 0
  vzcluster project set acme --firewall "deny out tcp/25" --max net-out=100mbit
  vzcluster project set acme --default ram=1G --grant-network public=4`,
				Action: command.WithClient(1, 1, setProject),
			},
			{
				Name: "move", Usage: "move a stopped container to another project", ArgsUsage: "CT PROJECT",
				Flags: []cli.Flag{&cli.StringFlag{
					Name: "network", Usage: "connect eth0 to the network `NAME`, with new addresses",
				}},
				Description: `The container keeps its CTID, settings, addresses, ports and snapshots. The volumes that it
mounts move with it. No data is copied. Its earlier backups stay in the former project.

Examples:
  vzcluster project move web acme
  vzcluster project move acme/db default --network default`,
				Action: command.WithClient(2, 2, moveToProject),
			},
			{
				Name: "suspend", Usage: "stop a project's containers and lock its users out", ArgsUsage: "NAME",
				Flags: []cli.Flag{&cli.StringFlag{Name: "reason", Usage: "show `TEXT` to the project's users"}},
				Description: `No data is deleted. Nobody can start the containers until the project is resumed.

Example:
  vzcluster project suspend acme --reason "invoice 1042 is unpaid"`,
				Action: command.WithClient(1, 1, suspendProject),
			},
			{
				Name: "resume", Usage: "undo a suspension, and start the containers that ran", ArgsUsage: "NAME",
				Action: command.WithClient(1, 1, resumeProject),
			},
			{
				Name: "rm", Usage: "delete a project that has no objects and no users", ArgsUsage: "NAME",
				Action: command.WithClient(1, 1, removeProject),
			},
		},
	}
}

func moveToProject(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	request := api.ChangeProjectRequest{Project: c.Args().Get(1), Network: c.String("network")}
	ct, err := cl.ChangeProject(ctx, c.Args().First(), request)
	if err != nil {
		return err
	}
	return e.ShowContainer(c, ct)
}

func quotaFlags() []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "containers", Usage: "allow `N` containers (0: no quota)"},
		&cli.StringFlag{Name: "cpus", Usage: "allow CPU limits of `N` cores in total (0: no quota)"},
		&cli.StringFlag{Name: "ram", Usage: "allow memory and swap limits of `SIZE` in total (0: no quota)"},
		&cli.StringFlag{
			Name: "disk",
			Usage: "allow `SIZE` for disks, volumes, snapshots, suspended memory, templates and the trash (0: " +
				"no quota)",
		},
		&cli.StringFlag{
			Name:  "backups",
			Usage: "let the project's users make backups of `SIZE` in each target (0: three times --disk)",
		},
		&cli.StringFlag{Name: "addresses", Usage: "allow `N` IP addresses (0: no quota)"},
		&cli.StringFlag{
			Name:  "ports",
			Usage: "let the project's users publish the hosts' ports `FIRST-LAST` (empty: none, the default)",
		},
		&cli.BoolFlag{
			Name:  "nesting",
			Usage: "let the project's users enable the feature nesting, as for Docker; --nesting=false withdraws that",
		},
	}, ruleFlags()...)
}

func readQuota(c *cli.Context) (api.QuotaRequest, error) {
	var q cluster.QuotaChange
	var backups *int64
	for _, f := range []struct {
		name  string
		to    **int64
		parse func(string) (int64, error)
	}{
		{"containers", &q.Containers, parseQuotaCount},
		{"cpus", &q.MilliCPU, cluster.ParseCPUs},
		{"addresses", &q.Addresses, parseQuotaCount},
		{"backups", &backups, cluster.ParseSize},
	} {
		if !c.IsSet(f.name) {
			continue
		}
		n, err := flags.Value(c, f.name, f.parse)
		if err != nil {
			return api.QuotaRequest{}, err
		}
		*f.to = &n
	}
	req := api.NewQuotaRequest(q)
	req.Backups = backups
	if ports := cluster.HostPorts(c.String("ports")); c.IsSet("ports") {
		req.Ports = &ports
	}
	if c.IsSet("nesting") {
		req.Nesting = new(c.Bool("nesting"))
	}
	var err error
	if req.RAM, req.RAMDelta, err = flags.SizeChange(c, "ram"); err != nil {
		return req, err
	}
	if err := readRules(c, &req); err != nil {
		return req, err
	}
	req.Disk, req.DiskDelta, err = flags.SizeChange(c, "disk")
	return req, err
}

func parseQuotaCount(text string) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return 0, errors.New("use a whole number, or 0 for no quota")
	}
	return n, nil
}

func listProjects(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ps, err := cl.Projects(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, ps, projectsView(ps...))
}

func showProject(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if name == "" {
		if _, err := cl.Projects(ctx); err != nil { // the response names a user's project
			return err
		}
		name = cluster.ProjectName(cl.SelectedProject())
	}
	p, err := cl.Project(ctx, name)
	if err != nil {
		return err
	}
	row := projectsView(p).Rows[0]
	unlimited := func(n int64) string {
		if n == 0 {
			return ""
		}
		return fmt.Sprintf(", and %d without a limit", n)
	}
	backups := ""
	if n := (&cluster.Project{Quota: cluster.Quota{Disk: p.Disk}, Backups: p.Backups}).BackupQuota(); n > 0 {
		backups = "up to " + cluster.Bytes(n) + " in each target"
	}
	printWarnings(e, p)
	rules := ruleTexts(p)
	return e.Show(c, p, view.View{Names: []string{p.Name}, Fields: []string{
		"name", p.Name, "suspended", suspensionText(p),
		"containers", row[1], "cpus", row[2] + unlimited(p.Usage.NoCPULimit), "ram", row[3],
		"disk", row[4] + unlimited(p.Usage.NoDiskLimit), "addresses", row[5], "ports", cmp.Or(string(p.Ports), "none"),
		"nesting", quotas(p)["nesting"], "backups", backups, "networks", cmp.Or(rules["networks"], "none"),
		"firewall", rules["firewall"], "defaults", rules["defaults"], "maxima", rules["maxima"],
		"storage pool", rules["storage"], "allowed storage", rules["allowed-storage"],
		"storage quotas", rules["storage-quota"], "created", view.Time(p.Created),
	}})
}

func createProject(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	q, err := readQuota(c)
	if err != nil {
		return err
	}
	p, err := cl.CreateProject(ctx, api.ProjectRequest{Name: c.Args().First(), QuotaRequest: q})
	if err != nil {
		return err
	}
	return e.Show(c, p, projectsView(p))
}

func setProject(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	q, err := readQuota(c)
	if err != nil {
		return err
	}
	if reflect.ValueOf(q).IsZero() {
		return command.Usagef(c, "nothing to change; give at least one quota or rule")
	}
	old, err := cl.Project(ctx, c.Args().First())
	if err != nil {
		return err
	}
	p, err := cl.SetProject(ctx, c.Args().First(), q)
	if err != nil {
		return err
	}
	printWarnings(e, p)
	if p.Nesting && !old.Nesting {
		e.Progressf("warning: the users of %s can now enable nesting: %s", p.Name,
			cluster.FeatureWarning(cluster.FeatureNesting))
	}
	if n := p.Usage.NoCPULimit; n > 0 && p.MilliCPU > 0 {
		e.Progressf("warning: the CPU quota does not cover %s without a limit; "+
			"set one with 'vzcluster set CT --cpus N'", view.Count(int(n), "container"))
	}
	if n := p.Usage.NoDiskLimit; n > 0 && p.Disk > 0 {
		e.Progressf("warning: the disk quota does not cover %s without a limit; "+
			"set one with 'vzcluster set CT --disk SIZE' or 'vzcluster volume resize'", view.Count(int(n), "disk"))
	}
	return e.Show(c, p, view.View{Names: []string{p.Name}, Prose: view.Changes(p.Name, quotas(old), quotas(p))})
}

// quotas returns what 'project set' can change, by flag. It omits the quotas that are not set.
func quotas(p api.Project) map[string]string {
	m := map[string]string{
		"containers": strconv.FormatInt(p.Containers, 10), "cpus": cluster.Cores(int64(p.MilliCPU)),
		"ram":  setting.ExactSize(p.RAM),
		"disk": setting.ExactSize(p.Disk), "addresses": strconv.FormatInt(p.Addresses, 10),
		"backups": setting.ExactSize(p.Backups),
	}
	maps.DeleteFunc(m, func(_, quota string) bool { return quota == "0" })
	maps.Copy(m, ruleTexts(p))
	m["ports"] = string(p.Ports)
	if p.Nesting {
		m["nesting"] = "allowed"
	}
	return m
}

func removeProject(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DeleteProject(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Text: "removed " + name + "\n"})
}

// projectsView shows each usage, and after a slash its quota if there is one.
func projectsView(ps ...api.Project) view.View {
	count := func(n int64) string { return strconv.FormatInt(n, 10) }
	cell := func(format func(int64) string, used, quota int64) string {
		if quota == 0 {
			return format(used)
		}
		return format(used) + "/" + format(quota)
	}
	v := view.View{
		Header: []string{"NAME", "CONTAINERS", "CPUS", "RAM", "DISK", "ADDRESSES"}, Optional: []string{"ADDRESSES"},
	}
	for _, p := range ps {
		u := p.Usage
		q := p.Amounts
		v.Names = append(v.Names, p.Name)
		v.Rows = append(v.Rows, []string{
			p.Name, cell(count, u.Containers, q.Containers), cell(cluster.Cores, int64(u.MilliCPU), int64(q.MilliCPU)),
			cell(cluster.Bytes, u.RAM, q.RAM),
			cell(cluster.Bytes, u.Disk, q.Disk), cell(count, u.Addresses, q.Addresses),
		})
	}
	if slices.ContainsFunc(ps, func(p api.Project) bool { return p.Suspension != nil }) {
		v.Header = append(v.Header, "STATE")
		for i, p := range ps {
			v.Rows[i] = append(v.Rows[i], map[bool]string{false: "active", true: "suspended"}[p.Suspension != nil])
		}
	}
	return v
}
