package main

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
)

func volumeCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "volume", Usage: "manage volumes: directories that outlive containers",
		Subcommands: []*cli.Command{
			{Name: "list", Aliases: []string{"ls"}, Usage: "list volumes and the containers that use them", Action: e.with(0, 0, e.listVolumes)},
			{
				Name: "create", Usage: "create a volume", ArgsUsage: "NAME [DIR]",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "on", Usage: "DIR exists only on `HOST`; containers that use the volume stay there"},
					&cli.BoolFlag{Name: "shared", Usage: "DIR is shared storage that all hosts mount; migrations do not copy it"},
					&cli.StringFlag{Name: "size", Usage: "limit a volume without DIR to `SIZE` and reserve that space (default: up to 1T, not reserved)"},
					&cli.BoolFlag{Name: "many", Usage: "allow several containers to write (default: only one)"},
				},
				Description: `Without DIR, vzcluster stores the files and migrates them with the container. With DIR, the
volume refers to an existing directory, which is never copied.

Examples:
  vzcluster volume create data
  vzcluster volume create data /srv/data --on host1
  vzcluster run db --volume data:/var/lib/postgresql`,
				Action: e.with(1, 2, e.createVolume),
			},
			{
				Name: "resize", Usage: "resize a volume that was created without DIR", ArgsUsage: "NAME SIZE",
				Description: `The new size applies when the volume's container next starts.

Example:
  vzcluster volume resize data 40G`,
				Action: e.with(2, 2, e.resizeVolume),
			},
			{
				Name: "release", Usage: "unlock a volume that a container on a removed host may still write to", ArgsUsage: "NAME",
				Description: `After 'host leave HOST --force', the host's containers may still be running. Release their
volumes only when you are sure that the host is powered off, because two writers can corrupt
the files. If the host comes back, it stops its containers and releases the volumes
automatically.`,
				Action: e.with(1, 1, e.releaseVolume),
			},
			{Name: "rm", Usage: "delete an unused volume (the files in a DIR that you gave are kept)", ArgsUsage: "NAME", Action: e.with(1, 1, e.dropVolume)},
		},
	}
}

func (e *env) createVolume(ctx context.Context, c *cli.Context, cl *client.Client) error {
	v := api.Volume{Name: c.Args().First(), Source: c.Args().Get(1), Host: c.String("on"), Many: c.Bool("many")}
	if v.Source == "" && (v.Host != "" || c.Bool("shared")) {
		return usagef(c, "--on and --shared require DIR; a volume without DIR is stored on its container's host")
	}
	if v.Source != "" && (v.Host != "") == c.Bool("shared") {
		return usagef(c, "with DIR, give exactly one of --on HOST and --shared")
	}
	if c.IsSet("size") {
		size, err := flagValue(c, "size", cluster.ParseBytes)
		if err != nil {
			return err
		}
		v.Size = size
	}
	made, err := cl.AddVolume(ctx, v)
	if err != nil {
		return err
	}
	return e.show(c, made, volumeView([]api.Volume{made}, nil))
}

func (e *env) resizeVolume(ctx context.Context, c *cli.Context, cl *client.Client) error {
	size, err := cluster.ParseBytes(c.Args().Get(1))
	if err != nil {
		return usagef(c, "%v", err)
	}
	v, err := cl.ResizeVolume(ctx, c.Args().First(), size)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("resized volume %s to %s; the change applies when its container next starts\n", v.Name, cluster.Bytes(v.Size))
	return e.show(c, v, view{names: []string{v.Name}, text: text})
}

func (e *env) listVolumes(ctx context.Context, c *cli.Context, cl *client.Client) error {
	vs, err := cl.Volumes(ctx)
	if err != nil {
		return err
	}
	cs, err := cl.Containers(ctx)
	if err != nil {
		return err
	}
	return e.show(c, vs, volumeView(vs, cs))
}

func (e *env) releaseVolume(ctx context.Context, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.ReleaseVolume(ctx, name); err != nil {
		return err
	}
	return e.show(c, map[string]string{"released": name}, view{names: []string{name}, text: "released " + name + "\n"})
}

func (e *env) dropVolume(ctx context.Context, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DropVolume(ctx, name); err != nil {
		return err
	}
	return e.show(c, map[string]string{"removed": name}, view{names: []string{name}, text: "removed " + name + "\n"})
}

func volumeView(vs []api.Volume, cs []api.Container) view {
	v := view{head: []string{"NAME", "DIRECTORY", "HOST", "CONTAINERS"}}
	for _, vol := range vs {
		folder, host := vol.Source, cmp.Or(vol.Host, "all")
		if vol.Moves() {
			folder, host = "migrates with its container", dash(vol.Host)
		}
		if vol.LostWith != "" {
			host = "LOST with " + vol.LostWith
		}
		var users []string
		for _, ct := range cs {
			if slices.ContainsFunc(ct.Mounts, func(m cluster.Mount) bool { return m.Volume == vol.Name }) {
				users = append(users, ct.Name)
			}
		}
		if vol.Kept != (cluster.Keeper{}) {
			users = append(users, vol.Kept.Container+" on removed host "+vol.Kept.Host)
		}
		v.names = append(v.names, vol.Name)
		v.rows = append(v.rows, []string{vol.Name, folder, host, dash(strings.Join(users, ","))})
	}
	return v
}

// parseVolumes reads NAME:PATH[:ro]; what a volume is the cluster knows.
func parseVolumes(words []string) (out []cluster.Mount, err error) {
	for _, w := range words {
		name, rest, _ := strings.Cut(w, ":")
		inside, option, more := strings.Cut(rest, ":")
		if name == "" || strings.Contains(name, "/") || inside == "" || more && option != "ro" {
			return nil, fmt.Errorf("invalid volume mount %q; use NAME:PATH[:ro], for example data:/srv", w)
		}
		out = append(out, cluster.Mount{Volume: name, Path: inside, ReadOnly: more})
	}
	return out, nil
}
