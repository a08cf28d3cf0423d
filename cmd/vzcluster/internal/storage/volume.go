package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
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

func volumeCommand() *cli.Command {
	return &cli.Command{
		Name: "volume", Usage: "manage volumes: directories that outlive containers",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list volumes and the containers that use them",
				Action: command.WithClient(0, 0, listVolumes),
			},
			{Name: "show", Usage: "show a volume", ArgsUsage: "NAME", Action: command.WithClient(1, 1, showVolume)},
			{
				Name: "create", Usage: "create a volume", ArgsUsage: "NAME [DIR]",
				Flags: []cli.Flag{
					&cli.StringFlag{
						Name: "on", Usage: "DIR exists only on `HOST`; containers that use the volume stay there",
					},
					&cli.BoolFlag{
						Name: "shared", Usage: "DIR is shared storage that all hosts mount; migrations do not copy it",
					},
					&cli.StringFlag{
						Name: "size",
						Usage: "limit a volume without DIR to `SIZE` and reserve that space (default: " +
							"up to 1T, not reserved)",
					},
					&cli.StringFlag{
						Name:  "storage",
						Usage: "keep a volume without DIR in the storage pool `NAME` (default: the project's)",
					},
					&cli.BoolFlag{Name: "many", Usage: "allow several containers to write (default: only one)"},
				},
				Description: `Without DIR, vzcluster stores the files and migrates them with the container. With DIR, the
volume refers to an existing directory, which is never copied.

Examples:
  vzcluster volume create data
  vzcluster volume create data /srv/data --on host1
  vzcluster run db --volume data:/var/lib/postgresql`,
				Action: command.WithClient(1, 2, createVolume),
			},
			{
				Name: "resize", Usage: "resize a volume that was created without DIR", ArgsUsage: "NAME SIZE",
				Description: `The new size applies at once, also while the volume's container runs.

Examples:
  vzcluster volume resize data 40G
  vzcluster volume resize data +5G`,
				Action: command.WithClient(2, 2, resizeVolume),
			},
			{
				Name: "release", Usage: "unlock a volume that a container on a removed host may still write to",
				ArgsUsage: "NAME",
				Description: `After 'host leave HOST --force', the host's containers may still be running. Release their
volumes only when you are sure that the host is powered off, because two writers can corrupt
the files. If the host comes back, it stops its containers and releases the volumes
automatically.`,
				Action: command.WithClient(1, 1, releaseVolume),
			},
			{
				Name: "rm", Usage: "delete an unused volume (the files in a DIR that you gave are kept)",
				ArgsUsage: "NAME",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
				},
				Action: command.WithClient(1, 1, removeVolume),
			},
		},
	}
}

func createVolume(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	v := api.VolumeRequest{
		Name: c.Args().First(), Source: setting.CleanPath(c.Args().Get(1)), Host: c.String("on"),
		MultiWriter: c.Bool("many"), Storage: c.String("storage"),
	}
	hasLocation := v.Host != "" || c.Bool("shared")
	if v.Source == "" && hasLocation {
		return command.Usagef(c,
			"--on and --shared require DIR; a volume without DIR is stored on its container's host")
	}
	if v.Source != "" && (v.Host != "") == c.Bool("shared") {
		return command.Usagef(c, "with DIR, give exactly one of --on HOST and --shared")
	}
	if c.IsSet("size") {
		size, err := flags.Value(c, "size", cluster.ParseSize)
		if err != nil {
			return err
		}
		v.Size = size
	}
	made, err := cl.CreateVolume(ctx, v)
	if err != nil {
		return err
	}
	return e.Show(c, made, volumeView([]api.Volume{made}, nil))
}

func resizeVolume(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	size, delta, err := setting.ParseSizeChange(c.Args().Get(1), cluster.ParseSize)
	if err != nil {
		return command.Usagef(c, "%v", err)
	}
	name := c.Args().First()
	old, err := findVolume(ctx, cl, name)
	if err != nil {
		return err
	}
	v := old
	switch {
	case size != nil:
		v, err = cl.ResizeVolume(ctx, name, *size)
	case delta != 0:
		v, err = cl.ResizeVolumeBy(ctx, name, delta)
	}
	if err != nil {
		return err
	}
	for _, note := range v.Notes {
		fmt.Fprintln(e.Stderr, note)
	}
	sizes := func(v api.Volume) map[string]string { return map[string]string{"size": setting.ExactSize(v.Size)} }
	return e.Show(c, v, view.View{
		Names: []string{cluster.Qualify(v.Project, v.Name)}, Prose: view.Changes(name, sizes(old), sizes(v)),
	})
}

func findVolume(ctx context.Context, cl *client.Client, name string) (api.Volume, error) {
	vs, err := cl.Volumes(ctx)
	if err != nil {
		return api.Volume{}, err
	}
	for _, v := range vs {
		if slices.Contains(cl.Refs(0, v.Project, v.Name)[1:], name) {
			return v, nil
		}
	}
	return api.Volume{}, api.Errorf(api.CodeNotFound, "see 'vzcluster volume ls'", "volume %q not found", name)
}

func showVolume(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	v, err := findVolume(ctx, cl, c.Args().First())
	if err != nil {
		return err
	}
	cs, err := cl.Containers(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, v, volumeView([]api.Volume{v}, cs).AsFields())
}

func listVolumes(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	vs, err := cl.Volumes(ctx)
	if err != nil {
		return err
	}
	cs, err := cl.Containers(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, vs, volumeView(vs, cs))
}

func releaseVolume(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.ReleaseVolume(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"released": name},
		view.View{Names: []string{name}, Text: "released " + name + "\n"})
}

func removeVolume(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if !c.Bool("yes") {
		if err := confirmVolumeRemoval(ctx, e, c, cl, name); err != nil {
			return err
		}
	}
	if err := cl.DeleteVolume(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Text: "removed " + name + "\n"})
}

// confirmVolumeRemoval asks the user. The answer holds only for the volume that had the name at that time.
func confirmVolumeRemoval(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, name string) error {
	asked, err := findVolume(ctx, cl, name)
	if err == nil && asked.Managed() && asked.HasData {
		err = e.Confirm(c, "permanently delete volume %s and its files?", name)
	} else if err == nil && e.IsTerminal(e.Stdin) {
		err = e.Ask("delete volume %s? No files are lost.", name)
	}
	if err != nil {
		return err
	}
	now, err := findVolume(ctx, cl, name)
	if err != nil {
		return err
	}
	if now.Source != asked.Source || now.HasData != asked.HasData {
		return api.Errorf(api.CodeConflict, "run the command again", "volume %s has changed since the question", name)
	}
	return nil
}

func volumeView(vs []api.Volume, cs []api.Container) view.View {
	v := view.View{Header: []string{"NAME", "SIZE", "DIRECTORY", "HOST", "CONTAINERS"}}
	for _, vol := range vs {
		dir := vol.Source
		host := cmp.Or(vol.Host, "all")
		if vol.Managed() {
			dir = "migrates with its container"
			host = view.Dash(vol.Host)
		}
		if vol.LostWith != "" {
			host = "LOST with " + vol.LostWith
		}
		var users []string
		for _, ct := range cs {
			if ct.Project == vol.Project &&
				slices.ContainsFunc(ct.Mounts, func(m cluster.Mount) bool { return m.Volume == vol.Name }) {
				users = append(users, ct.Name)
			}
		}
		if vol.StaleWriter != (cluster.StaleWriter{}) {
			users = append(users, vol.StaleWriter.Container+" on removed host "+vol.StaleWriter.Host)
		}
		v.Names = append(v.Names, cluster.Qualify(vol.Project, vol.Name))
		v.Rows = append(v.Rows, []string{vol.Name, view.Size(vol.Size), dir, host, view.Dash(strings.Join(users, ","))})
	}
	return v.WithStorage(view.Strings(vs, storageOf)).WithProjects()
}

// storageOf returns the stored form of a volume's storage pool, or a dash for a directory of a host.
func storageOf(v api.Volume) string {
	if !v.Managed() {
		return "-"
	}
	return v.Storage
}
