package container

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
)

func cloneCommand() *cli.Command {
	return &cli.Command{
		Name: "clone", Usage: "create a copy of a running or stopped container", ArgsUsage: "CT [CTID|NAME]",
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
			&cli.BoolFlag{Name: "start", Usage: "start the clone"}, taskTimeoutFlag(),
		},
		Description: `The clone is created on the same host with the same limits. It gets its own address, machine
ID and SSH host keys. A running original is frozen only for the final changes.

The clone gets a copy of each managed volume that the original writes to, named CLONE-VOLUME.
It shares the original's other mounts. --volume replaces a mount, and --unbind omits it.

Examples:
  vzcluster clone web web2 --start
  vzcluster clone db db2 --volume empty:/var/lib/postgresql
  vzcluster clone db db2 --unbind /var/lib/postgresql`,
		Action: command.WithClient(1,
			2, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				r, err := cloneRequest(c)
				if err != nil {
					return err
				}
				ct, err := cl.Clone(ctx, c.Args().First(), r)
				if err != nil {
					return err
				}
				return e.ShowContainer(c, ct)
			}),
	}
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
	r.TaskRequest, err = taskRequest(c)
	return r, err
}

func reinstallCommand() *cli.Command {
	return &cli.Command{
		Name: "reinstall", Usage: "reset a container's files to its template or another one", ArgsUsage: "CT",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name: "template", Usage: "use the template `NAME` (default: the newest version of its own template)",
			},
			&cli.StringSliceFlag{Name: "keep", Usage: "keep the file or directory `PATH` (repeatable)"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}, taskTimeoutFlag(),
		},
		Description: `The container keeps its CTID, name, limits, addresses and snapshots. In a kept directory,
only the files that the container itself wrote are preserved.

Example:
  vzcluster reinstall -y web --keep /var/www --keep /etc/nginx`,
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				task, err := taskRequest(c)
				if err != nil {
					return err
				}
				keep := flags.Paths(c, "keep")
				what := "all its files"
				if len(keep) > 0 {
					what = "all its files except " + strings.Join(keep, ", ")
				}
				if err := e.Confirm(c, "reinstall %s and delete %s?", c.Args().First(), what); err != nil {
					return err
				}
				ct, err := cl.Reinstall(ctx, c.Args().First(),
					api.ReinstallRequest{
						TaskRequest: task, Template: flags.TemplateName(c.String("template")), Keep: keep,
					})
				if err != nil {
					return err
				}
				return e.ShowContainer(c, ct)
			}),
	}
}
