package container

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
)

func cloneCommand() *cli.Command {
	return &cli.Command{
		Name: "clone", Usage: "create copies of a running or stopped container", ArgsUsage: "CT [CTID|NAME]",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the clone, unique in the cluster (default: ct<CTID>)"},
			&cli.StringFlag{Name: "hostname", Usage: "set the hostname to `NAME` (default: the clone's name)"},
			&cli.StringFlag{
				Name:  "ip",
				Usage: "`ADDR` from the address pool, auto, dhcp or none (default: auto, or dhcp like the original)",
			},
			&cli.StringSliceFlag{
				Name: "label", Usage: "add the label `KEY=VALUE` to the original's labels (repeatable)",
			},
			&cli.StringSliceFlag{
				Name:  "publish",
				Usage: "publish a port, as `HOSTPORT:CTPORT[/udp]`; auto:22 gives each clone its own (repeatable)",
			},
			&cli.StringFlag{Name: "snapshot", Usage: "clone the snapshot `NAME` instead of the current state"},
			&cli.StringSliceFlag{
				Name:  "volume",
				Usage: "mount a volume instead of the original's mount at PATH, as `NAME:PATH[:ro]` (repeatable)",
			},
			&cli.StringSliceFlag{Name: "unbind", Usage: "omit the original's mount at `PATH` (repeatable)"},
			&cli.StringFlag{
				Name:  "storage",
				Usage: "keep the clone and its new volumes in the storage pool `NAME` (default: like the original)",
			},
			&cli.IntFlag{Name: "count", Usage: "make `N` clones, named NAME-1 to NAME-N, on the hosts that fit best"},
			&cli.BoolFlag{Name: "memory", Usage: "continue the original's processes in the clones, instead of a boot"},
			&cli.StringSliceFlag{
				Name:  "restart",
				Usage: "with --memory, restart `SERVICE` in each clone before its ports open (repeatable)",
			},
			memoryDowntimeFlag(),
			&cli.StringFlag{Name: "host", Usage: "create the clones on `HOST`"},
			&cli.StringFlag{Name: "to-project", Usage: "create the clones in the project `NAME`"},
			&cli.BoolFlag{Name: "rm", Usage: setting.Find("rm").Help},
			&cli.StringFlag{Name: "expires", Usage: setting.Find("expires").Help},
			&cli.BoolFlag{Name: "start", Usage: "start the clone"}, taskTimeoutFlag(),
		},
		Description: `A clone has the same limits, and its own address, machine ID and SSH host keys. A running
original is frozen only for the final changes. A single clone is created on the same host if
it fits there. Several clones share their files, on disk and in memory.

The clone gets a copy of each managed volume that the original writes to, named CLONE-VOLUME.
It shares the original's other mounts. --volume replaces a mount, and --unbind omits it.

With --memory, the clones run at once, with the caches and the loaded data of the original. Their
connections with the outside are reset, and /etc/vzcluster/after-clone runs before their ports open.

Examples:
  vzcluster clone web web2 --start
  vzcluster clone web student --count 20 --label class=a --expires 5d --start
  vzcluster clone db test --memory --count 10 --expires 1h
  vzcluster clone db db2 --volume empty:/var/lib/postgresql
  vzcluster clone db db2 --unbind /var/lib/postgresql`,
		Action: command.WithClient(1,
			2, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				r, err := cloneRequest(c)
				if err != nil {
					return err
				}
				ofSeveral := []string{"count", "host", "to-project", "memory", "restart", "max-downtime"}
				if slices.ContainsFunc(ofSeveral, c.IsSet) {
					return cloneSeveral(ctx, e, c, cl, r)
				}
				ct, err := cl.Clone(ctx, c.Args().First(), r)
				if err != nil && api.CodeOf(err) == api.CodeNoFit {
					ct, err = cloneElsewhere(ctx, cl, c.Args().First(), r)
				}
				if err != nil {
					return err
				}
				return e.ShowContainer(c, ct)
			}),
	}
}

// cloneElsewhere makes a clone that does not fit beside its original.
func cloneElsewhere(ctx context.Context, cl *client.Client, ct string, r api.CloneRequest) (api.Container, error) {
	made, err := cl.Clones(ctx, ct, api.ClonesRequest{Clone: r})
	if err != nil {
		return api.Container{}, err
	}
	return cl.Container(ctx, strconv.Itoa(made[0].ID))
}

func cloneSeveral(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, r api.CloneRequest) error {
	if c.IsSet("count") && c.Int("count") < 1 {
		return command.Usagef(c, "--count must be at least 1")
	}
	limit, err := maxDowntimeMS(c)
	if err != nil {
		return err
	}
	made, err := cl.Clones(ctx, c.Args().First(), api.ClonesRequest{
		Clone: r, Count: c.Int("count"), Host: c.String("host"), Project: c.String("to-project"),
		Memory: c.Bool("memory"), Restart: c.StringSlice("restart"), MaxDowntimeMS: limit,
	})
	if errors.Is(err, context.Canceled) {
		e.Progressf("the cluster goes on making the clones; see 'vzcluster ls'")
	}
	if err != nil {
		return err
	}
	for _, note := range made[0].Notes { // the clones have the same ones
		e.Progressf("%s", note)
	}
	return e.Show(c, made, createdView(made))
}

func cloneRequest(c *cli.Context) (r api.CloneRequest, err error) {
	r = api.CloneRequest{
		Hostname: c.String("hostname"), Snapshot: c.String("snapshot"), Start: c.Bool("start"),
		MountDel: flags.Paths(c, "unbind"), Storage: c.String("storage"),
	}
	if r.Volume, err = setting.ParseVolumes(c.StringSlice("volume")); err != nil {
		return r, command.Usagef(c, "--volume: %v", err)
	}
	if r.ID, r.Name, err = flags.IDOrName(c, c.Args().Get(1)); err != nil {
		return r, err
	}
	if r.IP, err = flags.Value(c, "ip", setting.ParseIP); err != nil && c.IsSet("ip") {
		return r, err
	}
	if r.Labels, err = setting.ParseLabels(c.StringSlice("label")); err != nil {
		return r, command.Usagef(c, "--label: %v", err)
	}
	for _, word := range c.StringSlice("publish") {
		port, err := cluster.ParsePublishedPort(word)
		if err != nil {
			return r, command.Usagef(c, "--publish: %v", err)
		}
		r.Ports = append(r.Ports, port)
	}
	r.Remove = c.Bool("rm")
	if r.Expires, err = cluster.ParseMoment(c.String("expires"), time.Now()); err != nil {
		return r, command.Usagef(c, "--expires: %v", err)
	}
	r.TaskRequest, err = taskRequest(c)
	return r, err
}

func reinstallCommand() *cli.Command {
	return &cli.Command{
		Name: "reinstall", Usage: "reset a container's files to its template or another one", ArgsUsage: "CT",
		Flags: append(command.SelectorFlags(),
			&cli.StringFlag{
				Name: "template", Usage: "use the template `NAME` (default: the newest version of its own template)",
			},
			&cli.StringSliceFlag{Name: "keep", Usage: "keep the file or directory `PATH` (repeatable)"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}, taskTimeoutFlag(),
		),
		Description: `The container keeps its CTID, name, limits, addresses and snapshots. In a kept directory,
only the files that the container itself wrote are preserved.

Example:
  vzcluster reinstall -y web --keep /var/www --keep /etc/nginx`,
		Action: command.WithClient(0, 1, reinstall),
	}
}

func reinstall(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	task, err := taskRequest(c)
	if err != nil {
		return err
	}
	r := api.ReinstallRequest{
		TaskRequest: task, Template: flags.TemplateName(c.String("template")), Keep: flags.Paths(c, "keep"),
	}
	names, err := command.SelectArgs(ctx, c, cl)
	if err != nil {
		return err
	}
	what := "all its files"
	if len(names) > 1 {
		what = "all their files"
	}
	if len(r.Keep) > 0 {
		what += " except " + strings.Join(r.Keep, ", ")
	}
	question := fmt.Sprintf("reinstall %s and delete %s?", strings.Join(names, ", "), what)
	if names, err = confirmFor(ctx, e, c, cl, names, question); err != nil {
		return err
	}
	return forNamed(ctx, e, c, names, func(name string) (api.Container, error) { return cl.Reinstall(ctx, name, r) })
}
