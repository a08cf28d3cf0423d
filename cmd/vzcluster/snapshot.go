package main

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// taskTimeout is how long what copies a disk is waited for.
func taskTimeout() cli.Flag {
	return &cli.StringFlag{Name: "timeout", Value: "10m", Usage: "wait at most `DURATION`; the operation continues after a timeout"}
}

func taskRequest(c *cli.Context) (api.TaskRequest, error) {
	wait, err := flagValue(c, "timeout", parseDuration)
	return api.TaskRequest{Wait: wait}, err
}

func snapshotCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "snapshot", Aliases: []string{"snap"}, Usage: "create and restore snapshots",
		Subcommands: append(snapshotMountCommands(e), []*cli.Command{
			{
				Name: "create", Usage: "create a snapshot of a container", ArgsUsage: "CT [NAME]",
				Flags: append(manyFlags(),
					&cli.BoolFlag{Name: "memory", Usage: "include memory, so that a restore resumes the running processes"},
					&cli.StringFlag{Name: "description", Usage: "describe the snapshot with `TEXT`"}, taskTimeout(),
				),
				Description: `The private layer is copied while the container runs. The container is frozen only for the
final changes and, with --memory, while its memory is written. NAME defaults to the current
time.

Example:
  vzcluster snapshot create web before-upgrade --memory`,
				Action: e.with(0, 2, e.snapshotCreate),
			},
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list the snapshots of a container", ArgsUsage: "CT",
				Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					ct, err := cl.Container(ctx, c.Args().First())
					if err != nil {
						return err
					}
					return e.show(c, ct.Snapshots, snapshotView(ct.Snapshots))
				}),
			},
			{
				Name: "switch", Aliases: []string{"restore"}, Usage: "restore a container to a snapshot", ArgsUsage: "CT NAME",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
					&cli.BoolFlag{Name: "discard-memory", Usage: "restore only the files, even if the snapshot includes memory"}, taskTimeout(),
				},
				Description: `The container's current state is lost. If the snapshot includes memory, its processes resume
where they were. Otherwise the container boots if it was running.

Example:
  vzcluster snapshot switch -y web before-upgrade`,
				Action: e.with(2, 2, e.snapshotSwitch),
			},
			{
				Name: "delete", Aliases: []string{"rm"}, Usage: "delete a snapshot", ArgsUsage: "CT NAME",
				Action: e.with(2, 2, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					ct, err := cl.DropSnapshot(ctx, c.Args().First(), c.Args().Get(1))
					if err != nil {
						return err
					}
					return e.show(c, ct.Snapshots, snapshotView(ct.Snapshots))
				}),
			},
		}...),
	}
}

func (e *env) snapshotCreate(ctx context.Context, c *cli.Context, cl *client.Client) error {
	task, err := taskRequest(c)
	if err != nil {
		return err
	}
	r := api.SnapshotRequest{TaskRequest: task, Name: c.Args().Get(1), Memory: c.Bool("memory"), Text: c.String("description")}
	if selecting(c) {
		r.Name = c.Args().First()
		return e.forSelected(ctx, c, cl, func(name string) (api.Container, error) { return cl.Snapshot(ctx, name, r) })
	}
	if c.NArg() == 0 {
		return countArgs(c, 1, 2)
	}
	ct, err := cl.Snapshot(ctx, c.Args().First(), r)
	if err != nil {
		return err
	}
	return e.show(c, ct.Snapshots, snapshotView(ct.Snapshots))
}

func (e *env) snapshotSwitch(ctx context.Context, c *cli.Context, cl *client.Client) error {
	task, err := taskRequest(c)
	if err != nil {
		return err
	}
	name, snapshot := c.Args().First(), c.Args().Get(1)
	if err := e.sure(c, "restore %s to snapshot %s and discard its current state?", name, snapshot); err != nil {
		return err
	}
	ct, err := cl.Switch(ctx, name, snapshot, api.SwitchRequest{TaskRequest: task, DiscardMemory: c.Bool("discard-memory")})
	if err != nil {
		return err
	}
	return e.showContainer(c, ct)
}

// sure asks before something is lost, unless --yes was said.
func (e *env) sure(c *cli.Context, format string, args ...any) error {
	if c.Bool("yes") {
		return nil
	}
	if !e.terminal(e.stdin) {
		return usagef(c, "cannot ask for confirmation without a terminal; use -y to confirm")
	}
	return e.ask(format, args...)
}

func snapshotView(ss []cluster.Snapshot) view {
	v := view{head: []string{"NAME", "CREATED", "SIZE", "MEMORY", "DESCRIPTION"}}
	for _, s := range ss {
		v.names = append(v.names, s.Name)
		v.rows = append(v.rows, []string{s.Name, moment(s.Created), cluster.Bytes(s.Bytes), yes(s.Memory), dash(s.Text)})
	}
	return v
}

func cloneCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "clone", Usage: "create a copy of a running or stopped container", ArgsUsage: "CT [CTID|NAME]",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the clone, unique in the cluster (default: ct<CTID>)"},
			&cli.StringFlag{Name: "hostname", Usage: "set the hostname to `NAME` (default: the clone's name)"},
			&cli.StringFlag{Name: "ip", Value: "auto", Usage: "`ADDR` from the address pool, or auto or none"},
			&cli.StringSliceFlag{Name: "label", Usage: "add the label `KEY=VALUE` to the original's labels (repeatable)"},
			&cli.StringFlag{Name: "snapshot", Usage: "clone the snapshot `NAME` instead of the current state"},
			&cli.StringSliceFlag{Name: "volume", Usage: "mount a volume instead of the original's mount at PATH, as `NAME:PATH[:ro]` (repeatable)"},
			&cli.StringSliceFlag{Name: "unbind", Usage: "omit the original's mount at `PATH` (repeatable)"},
			&cli.BoolFlag{Name: "start", Usage: "start the clone"}, taskTimeout(),
		},
		Description: `The clone is created on the same host with the same limits. It gets its own address, machine
ID and SSH host keys. A running original is frozen only for the final changes.

The clone inherits the original's bind mounts and volumes. If the original writes to a
volume that allows only one writer, mount it read-only, replace it or omit it.

Examples:
  vzcluster clone web web2 --start
  vzcluster clone db db2 --volume data:/var/lib/postgresql:ro
  vzcluster clone db db2 --unbind /var/lib/postgresql`,
		Action: e.with(1, 2, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			r, err := cloneRequest(c)
			if err != nil {
				return err
			}
			ct, err := cl.Clone(ctx, c.Args().First(), r)
			if err != nil {
				return err
			}
			return e.showContainer(c, ct)
		}),
	}
}

func cloneRequest(c *cli.Context) (r api.CloneRequest, err error) {
	r = api.CloneRequest{Hostname: c.String("hostname"), Snapshot: c.String("snapshot"), Start: c.Bool("start"), MountDel: c.StringSlice("unbind")}
	if r.MountAdd, err = parseVolumes(c.StringSlice("volume")); err != nil {
		return r, usagef(c, "--volume: %v", err)
	}
	if r.ID, r.Name, err = idOrName(c, c.Args().Get(1)); err != nil {
		return r, err
	}
	if r.IP, err = flagValue(c, "ip", parseIP); err != nil {
		return r, err
	}
	if r.Labels, err = parseLabels(c.StringSlice("label")); err != nil {
		return r, usagef(c, "--label: %v", err)
	}
	r.TaskRequest, err = taskRequest(c)
	return r, err
}

func reinstallCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "reinstall", Usage: "reset a container's files to its template or another one", ArgsUsage: "CT",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "template", Usage: "use the template `NAME` (default: the current version of its own template)"},
			&cli.StringSliceFlag{Name: "keep", Usage: "keep the file or directory `PATH` (repeatable)"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}, taskTimeout(),
		},
		Description: `The container keeps its CTID, name, limits, addresses and snapshots. In a kept directory,
only the files that the container itself wrote are preserved.

Example:
  vzcluster reinstall -y web --keep /var/www --keep /etc/nginx`,
		Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			task, err := taskRequest(c)
			if err != nil {
				return err
			}
			keep := c.StringSlice("keep")
			what := "all its files"
			if len(keep) > 0 {
				what = "all its files except " + strings.Join(keep, ", ")
			}
			if err := e.sure(c, "reinstall %s and delete %s?", c.Args().First(), what); err != nil {
				return err
			}
			ct, err := cl.Reinstall(ctx, c.Args().First(), api.ReinstallRequest{TaskRequest: task, Template: c.String("template"), Keep: keep})
			if err != nil {
				return err
			}
			return e.showContainer(c, ct)
		}),
	}
}
