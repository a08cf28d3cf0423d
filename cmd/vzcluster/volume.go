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
		Name: "volume", Usage: "folders that outlive the containers that have them",
		Subcommands: []*cli.Command{
			{Name: "list", Aliases: []string{"ls"}, Usage: "list volumes, and who has them", Action: e.with(0, 0, e.listVolumes)},
			{
				Name: "create", Usage: "make a volume that moves with its container, or give a folder a name", ArgsUsage: "NAME [FOLDER]",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "on", Usage: "the folder is that of `HOST`: containers with the volume stay there"},
					&cli.BoolFlag{Name: "shared", Usage: "the folder is the same storage on every host: containers move without it"},
					&cli.StringFlag{Name: "size", Usage: "limit a volume without a folder to `SIZE` and reserve it on its host; default: at most 1T, not reserved"},
					&cli.BoolFlag{Name: "many", Usage: "several containers may write there; default: one"},
				},
				Description: "Without a folder the hosts keep the files, and a move of the container takes them along: vzcluster volume create data\n" +
					"A folder must exist, and is not copied: vzcluster volume create data /srv/data --on host1\nThen: vzcluster run db --volume data:/var/lib/postgresql",
				Action: e.with(1, 2, e.createVolume),
			},
			{
				Name: "resize", Usage: "change the size of a volume that moves with its container", ArgsUsage: "NAME SIZE",
				Description: "The new size applies at the next start of the volume's container. Example: vzcluster volume resize data 40G",
				Action:      e.with(2, 2, e.resizeVolume),
			},
			{
				Name: "release", Usage: "let others write to a volume that is kept for a container of a forgotten host", ArgsUsage: "NAME",
				Description: "`host leave HOST --force` forgets a host whose containers may still run. Say this only when it is off for sure: two that write\nto the same files can destroy them. A host that comes back stops its containers and releases their volumes by itself.",
				Action:      e.with(1, 1, e.releaseVolume),
			},
			{Name: "rm", Usage: "delete a volume that no container has; the files in a folder of yours stay", ArgsUsage: "NAME", Action: e.with(1, 1, e.dropVolume)},
		},
	}
}

func (e *env) createVolume(ctx context.Context, c *cli.Context, cl *client.Client) error {
	v := api.Volume{Name: c.Args().First(), Source: c.Args().Get(1), Host: c.String("on"), Many: c.Bool("many")}
	if v.Source == "" && (v.Host != "" || c.Bool("shared")) {
		return usagef(c, "--on and --shared are about a folder, and there is none: a volume without one is where its container is")
	}
	if v.Source != "" && (v.Host != "") == c.Bool("shared") {
		return usagef(c, "say either which host's folder it is (--on), or that every host has the same (--shared)")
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
	text := fmt.Sprintf("volume %s has %s from the next start of its container on\n", v.Name, cluster.Bytes(v.Size))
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
	v := view{head: []string{"NAME", "FOLDER", "HOST", "CONTAINERS"}}
	for _, vol := range vs {
		folder, host := vol.Source, cmp.Or(vol.Host, "all")
		if vol.Moves() {
			folder, host = "moves with its container", dash(vol.Host)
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
			users = append(users, vol.Kept.Container+" on the forgotten "+vol.Kept.Host)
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
			return nil, fmt.Errorf("%s is no volume and folder inside, write for example data:/srv or data:/srv:ro", orNothing(w))
		}
		out = append(out, cluster.Mount{Volume: name, Path: inside, ReadOnly: more})
	}
	return out, nil
}
