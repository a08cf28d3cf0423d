package container

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func mountCommand() *cli.Command {
	return &cli.Command{
		Name: "mount", Usage: "mount a stopped container's root file system on its host", ArgsUsage: "CT",
		Description: `The command prints the mount point. Files have the same owners as inside the container.
Other operations on the container's files are refused until you run 'umount'. Starting the
container unmounts it automatically, unless the mount is busy.

Example:
  vzcluster mount web`,
		Action: command.WithClient(1, 1,
			func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				return mount(ctx, e, c, cl, "")
			}),
	}
}

func umountCommand() *cli.Command {
	return &cli.Command{
		Name: "umount", Aliases: []string{"unmount"}, Usage: "unmount a container's root file system from its host",
		ArgsUsage: "CT",
		Action: command.WithClient(1, 1,
			func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				return cl.Unmount(ctx, c.Args().First(), "")
			}),
	}
}

func snapshotMountCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "mount", Usage: "mount a snapshot read-only on the container's host", ArgsUsage: "CT NAME",
			Description: `The container may be running.

Example:
  vzcluster snapshot mount web before-upgrade`,
			Action: command.WithClient(2, 2,
				func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
					return mount(ctx, e, c, cl, c.Args().Get(1))
				}),
		},
		{
			Name: "umount", Aliases: []string{"unmount"}, Usage: "unmount a snapshot", ArgsUsage: "CT NAME",
			Action: command.WithClient(2, 2,
				func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
					return cl.Unmount(ctx, c.Args().First(), c.Args().Get(1))
				}),
		},
	}
}

func mount(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, snapshot string) error {
	r, err := cl.Mount(ctx, c.Args().First(), snapshot)
	if err != nil {
		return err
	}
	e.Progressf("mounted on host %s", r.Host)
	return e.Show(c, r, view.View{Names: []string{r.Path}, Text: r.Path + "\n"})
}
