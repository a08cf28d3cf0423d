package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func mountCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "mount", Usage: "mount a stopped container's root file system on its host", ArgsUsage: "CT",
		Description: `The command prints the mount point. Files have the same owners as inside the container.
Other operations on the container's files are refused until you run 'umount'. Starting the
container unmounts it automatically, unless the mount is busy.

Example:
  vzcluster mount web`,
		Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			return e.mount(ctx, c, cl, "")
		}),
	}
}

func umountCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "umount", Aliases: []string{"unmount"}, Usage: "unmount a container's root file system from its host", ArgsUsage: "CT",
		Action: e.with(1, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			return cl.Umount(ctx, c.Args().First(), "")
		}),
	}
}

func snapshotMountCommands(e *env) []*cli.Command {
	return []*cli.Command{
		{
			Name: "mount", Usage: "mount a snapshot read-only on the container's host", ArgsUsage: "CT NAME",
			Description: `The container may be running.

Example:
  vzcluster snapshot mount web before-upgrade`,
			Action: e.with(2, 2, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
				return e.mount(ctx, c, cl, c.Args().Get(1))
			}),
		},
		{
			Name: "umount", Aliases: []string{"unmount"}, Usage: "unmount a snapshot", ArgsUsage: "CT NAME",
			Action: e.with(2, 2, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
				return cl.Umount(ctx, c.Args().First(), c.Args().Get(1))
			}),
		},
	}
}

func (e *env) mount(ctx context.Context, c *cli.Context, cl *client.Client, snapshot string) error {
	r, err := cl.Mount(ctx, c.Args().First(), snapshot)
	if err != nil {
		return err
	}
	e.progress("mounted on host %s", r.Host)
	return e.show(c, r, view{names: []string{r.Path}, text: r.Path + "\n"})
}

func dfCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "df", Usage: "show the disk usage of containers", ArgsUsage: "[CT]",
		Description: `LAYER is the data that the container has written, which counts against its limit. SNAPSHOTS
is the additional space that its snapshots use. VOLUMES counts the volumes that migrate with
it. Templates are shared between containers and are not counted.`,
		Action: e.with(0, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			all, err := cl.Disk(ctx, c.Args().First())
			if err != nil {
				return err
			}
			return e.show(c, all, diskView(all))
		}),
	}
}

func diskView(all []api.Disk) view {
	v := view{head: []string{"ID", "NAME", "HOST", "LIMIT", "LAYER", "USE", "FILES", "SNAPSHOTS", "MEMORY", "VOLUMES", "TOTAL"}}
	for _, d := range all {
		use := "-"
		if d.Limit > 0 {
			use = fmt.Sprintf("%d%%", (100*d.Layer+d.Limit-1)/d.Limit)
		}
		v.names = append(v.names, d.Name)
		v.rows = append(v.rows, []string{
			strconv.Itoa(d.ID), d.Name, d.Host, size(d.Limit), cluster.Bytes(d.Layer), use, strconv.FormatInt(d.Files, 10), size(d.Snapshots), size(d.Memory), size(d.Volumes), cluster.Bytes(d.Total),
		})
	}
	return v
}
