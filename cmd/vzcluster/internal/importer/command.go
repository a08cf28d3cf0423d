package importer

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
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

// Commands returns the commands of this package.
func Commands() []*cli.Command {
	shared := slices.DeleteFunc(flags.Create(), func(f cli.Flag) bool {
		return !slices.Contains([]string{"hostname", "host", "feature", "label", "storage"}, f.Names()[0])
	})
	return []*cli.Command{{
		Name: "import", Usage: "create a container from an archive of Incus, LXD, Proxmox, OpenVZ or a server",
		ArgsUsage: "FILE|- [CTID|NAME]",
		Description: `FILE is the output of 'incus export', 'lxc export' or vzdump. The container gets its files,
name, limits and addresses; flags override them. The command lists every setting and all
data that it could not import. FILE can also be a tar archive or a directory with the files
of a physical or virtual server, or with the private area of an OpenVZ container. Only an
administrator of the cluster can import a ploop image (root.hdd), as root on Linux.

Examples:
  vzcluster import web.tar.gz --start
  vzcluster import vzdump-lxc-105.tar.zst --name db --ip auto`,
		Flags: slices.Concat(flags.For(false, setting.In(cluster.Limits{})...), shared, []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "container `NAME` (default: its old name)"},
			&cli.StringFlag{
				Name:  "ip",
				Usage: "comma-separated `ADDRS`, or auto, dhcp or none (default: its old addresses, if available)",
			},
			&cli.StringFlag{
				Name:  "mac",
				Usage: "give eth0 the address `MAC`; auto gives all interfaces new ones (default: the old ones)",
			},
			&cli.StringFlag{
				Name: "network", Usage: "connect eth0 to the network `NAME` (default: the one that has its address)",
			},
			&cli.StringFlag{Name: "config", Usage: "read the settings from the OpenVZ or Proxmox configuration `FILE`"},
			&cli.StringSliceFlag{
				Name: "acl-id",
				Usage: "give the ID of an account of the old host in ACLs, as `user:NAME=ID` or group:NAME=ID " +
					"(repeatable)",
			},
			&cli.StringFlag{
				Name: "snapshot", Usage: "import the snapshot `GUID` of a ploop image (default: its current state)",
			},
			&cli.BoolFlag{
				Name:  "repair",
				Usage: "accept a ploop image that was not closed, and repair the file system in a copy of it",
			},
			&cli.BoolFlag{Name: "start", Usage: "start the container"},
			&cli.BoolFlag{Name: "dry-run", Usage: "check the archive and show its settings, but change nothing"},
		}),
		Action: command.WithClient(1, 2, runImport),
	}}
}

func runImport(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	o := Options{
		Source: c.Args().First(), Config: c.String("config"), Network: c.String("network"), Progressf: e.Progressf,
		Change: func(r *api.CreateRequest) error { return applyFlags(c, r) }, Unlimited: c.IsSet,
		Snapshot: c.String("snapshot"), Repair: c.Bool("repair"),
	}
	if err := o.Change(&api.CreateRequest{}); err != nil { // before the archive is read
		return err
	}
	o.ACLIDs = map[string]string{}
	for _, pair := range c.StringSlice("acl-id") {
		m := regexp.MustCompile(`^((?:user|group):[^=]+)=(\d{1,5})$`).FindStringSubmatch(pair)
		if m == nil {
			return command.Usagef(c, "invalid --acl-id %q; use for example user:ann=1000", pair)
		}
		o.ACLIDs[m[1]] = m[2]
	}
	if o.Source == "-" {
		f, err := os.CreateTemp("", "vzcluster-import-")
		if err == nil {
			defer os.Remove(f.Name())
			defer f.Close()
			_, err = io.Copy(f, e.Stdin)
		}
		if err != nil {
			return fmt.Errorf("failed to store standard input (set TMPDIR to use another directory): %w", err)
		}
		o.Source = f.Name()
	}
	p, err := newPlan(ctx, cl, o)
	if err != nil {
		return err
	}
	defer p.dump.close()
	if c.Bool("dry-run") {
		return showPlan(e, c, p)
	}
	ct, err := p.run(ctx, cl)
	if err != nil {
		return err
	}
	if c.Bool("start") {
		started, err := cl.Action(ctx, strconv.Itoa(ct.ID), "start", api.ActionRequest{})
		if err != nil {
			e.PrintNotes(ct)
			e.Progressf("%s (%d) was imported, but did not start", ct.Name, ct.ID)
			return err
		}
		started.Notes = ct.Notes
		ct = started
	}
	return e.ShowContainer(c, ct)
}

// applyFlags overrides the imported settings.
func applyFlags(c *cli.Context, r *api.CreateRequest) error {
	id, name, err := flags.IDOrName(c, c.Args().Get(1))
	if err != nil {
		return err
	}
	r.ID = id
	r.Name = cmp.Or(name, r.Name)
	r.Hostname = cmp.Or(c.String("hostname"), r.Hostname)
	r.Host = c.String("host")
	if c.String("mac") == "auto" {
		r.Spec = r.WithoutMACs()
	}
	r.Spec, err = flags.Spec(c, r.Spec, append(setting.In(cluster.Limits{}),
		setting.Find("ip"), setting.Find("mac"), setting.Find("feature"), setting.Find("labels"),
		setting.Find("storage"))...)
	r.Chosen = flags.Chosen(c)
	return err
}

func showPlan(e *command.Env, c *cli.Context, p *plan) error {
	for _, note := range p.allNotes() {
		e.Progressf("%s", note)
	}
	r := p.request
	l := p.request.Limits
	return e.Show(c, map[string]any{"container": r, "notes": p.allNotes()},
		view.View{Names: []string{r.Name}, Fields: []string{
			"name", r.Name, "hostname", r.Hostname, "ram", cluster.Bytes(l.RAM), "swap", cluster.Bytes(l.Swap), "cpus",
			cluster.Cores(int64(l.MilliCPU)),
			"disk", cluster.Bytes(l.Disk), "data", cluster.Bytes(p.dump.bytes), "network",
			cmp.Or(r.Network, cluster.DefaultNetwork),
			"ip", cmp.Or(r.IP(), "auto"), "mac", r.MAC, "features", strings.Join(r.Features, ", "),
		}})
}
