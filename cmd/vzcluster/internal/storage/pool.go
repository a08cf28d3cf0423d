package storage

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func poolCommand() *cli.Command {
	return &cli.Command{
		Name: "storage", Usage: "manage storage pools: the places that keep disks",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list storage pools with their space and faults",
				Action: command.WithClient(0, 0, listPools),
			},
			{
				Name: "show", Usage: "show a storage pool on each of its hosts", ArgsUsage: "NAME",
				Action: command.WithClient(1, 1, showPool),
			},
			{
				Name: "create", Usage: "create a storage pool, or add hosts to it", ArgsUsage: "NAME",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "dir", Usage: "keep disks as files in the directory `DIR`"},
					&cli.StringFlag{Name: "lvm", Usage: "keep disks as logical volumes in `VG[/THINPOOL]`"},
					&cli.BoolFlag{Name: "shared", Usage: "with --dir: all hosts see the same directory, as with NFS"},
					&cli.StringFlag{Name: "ceph", Usage: "keep disks as RBD images in the pool `[USER@]POOL` of Ceph"},
					&cli.StringSliceFlag{
						Name: "host", Usage: "add it only on `HOST` (repeatable; default: every host that has it)",
					},
				},
				Description: `Each host needs its own directory or volume group of that name. Mount the disk first. A host
that gets the disk later, or is down now, is added when you repeat the command.

With --shared or --ceph, all hosts use the same storage. A migration then copies no disks, and
a failover loses no synced writes.

Examples:
  vzcluster storage create fast --dir /mnt/nvme
  vzcluster storage create thin --lvm vg0/data --host host3
  vzcluster storage create nas --dir /mnt/nas --shared
  vzcluster run db --storage fast`,
				Action: command.WithClient(1, 1, createPool),
			},
			{
				Name: "rm", Usage: "remove a storage pool that has no disks", ArgsUsage: "NAME",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "host", Usage: "remove it only from `HOST`"},
					&cli.BoolFlag{Name: "force", Usage: "also remove it from hosts that are down or lack its disk"},
				},
				Description: `Cached copies in it are deleted. The directory or volume group stays.

Example:
  vzcluster storage rm fast --host host2`,
				Action: command.WithClient(1, 1, removePool),
			},
		},
	}
}

func createPool(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r := api.StoragePoolRequest{
		Name: c.Args().First(), Dir: setting.CleanPath(c.String("dir")), LVM: c.String("lvm"),
		Hosts: c.StringSlice("host"), Ceph: c.String("ceph"), Shared: c.Bool("shared"),
	}
	if !r.HasOneSource() {
		return command.Usagef(c, "give exactly one of --dir DIR, --lvm VG[/THINPOOL] and --ceph POOL")
	}
	p, err := cl.CreateStoragePool(ctx, r)
	if err != nil {
		return err
	}
	for _, l := range p.Lacking {
		e.Progressf("%s was left out: %s", l.Host, l.Error)
	}
	for _, note := range p.Notes {
		e.Progressf("warning: %s", note)
	}
	return e.Show(c, p, poolHostsView(p))
}

func listPools(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	all, err := cl.StoragePools(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, all, withProblems(all, poolsView(all)))
}

func showPool(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	all, err := cl.StoragePools(ctx)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(p api.StoragePool) bool { return p.Name != c.Args().First() })
	if len(all) == 0 {
		return api.Errorf(api.CodeNotFound, "see 'vzcluster storage ls'", "storage pool %q not found", c.Args().First())
	}
	return e.Show(c, all[0], withProblems(all, poolsView(all).AsFields(), poolHostsView(all[0])))
}

func removePool(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if c.IsSet("host") && c.String("host") == "" { // an unset shell variable must not select all hosts
		return command.Usagef(c, "--host needs a value")
	}
	if err := cl.DeleteStoragePool(ctx, name, c.String("host"), c.Bool("force")); err != nil {
		return err
	}
	text := strings.TrimSuffix("removed "+name+" from "+c.String("host"), " from ")
	return e.Show(c, map[string]string{"removed": name}, view.View{Names: []string{name}, Text: text + "\n"})
}

// poolsView sums each storage pool over its hosts. The users of a project see no hosts.
func poolsView(all []api.StoragePool) view.View {
	v := view.View{
		Header:   []string{"NAME", "KIND", "DEFAULT", "SOURCE", "HOSTS", "RESERVED", "FREE", "STATE"},
		Optional: []string{"DEFAULT", "KIND", "SOURCE"},
	}
	for _, p := range all {
		var sum api.StorageHost
		var hosts, faulty, warned []string
		for _, h := range p.Hosts {
			hosts = append(hosts, h.Host)
			if p.Shared && h.Alive && h.Fault == "" { // each host reports the same space
				sum.Available = 0
			}
			sum.Capacity += h.Capacity
			sum.Reserved += h.Reserved
			if h.Fault != "" {
				faulty = append(faulty, h.Host)
			} else if h.Alive {
				sum.Available += h.Available
			}
			if h.Warning != "" {
				warned = append(warned, h.Host)
			}
		}
		condition := "ok"
		if len(faulty) > 0 {
			condition = "fault on " + someHosts(faulty)
		} else if len(warned) > 0 {
			condition = "warning on " + someHosts(warned)
		}
		if p.Name == cluster.LocalStorage {
			p.Source = "the data directory"
		}
		row := []string{p.Name, string(p.Kind), yes(p.Default), view.Dash(p.Source), "-", "-", "-", "-"}
		if len(hosts) > 0 {
			copy(row[4:], []string{someHosts(hosts), reservation(sum), cluster.Bytes(sum.Available), condition})
		}
		if p.Shared { // it reserves nothing
			row[5] = "-"
		}
		if p.Shared && p.Kind == cluster.StorageDir {
			row[1] = "shared dir"
		}
		v.Names = append(v.Names, p.Name)
		v.Rows = append(v.Rows, row)
	}
	return v
}

func poolHostsView(p api.StoragePool) view.View {
	v := view.View{Names: []string{p.Name}}
	for _, h := range p.Hosts {
		v.Header = []string{"HOST", "RESERVED", "FREE", "RESERVES SPACE", "INSTANT SNAPSHOTS", "STATE"}
		condition := "ok"
		switch {
		case !h.Alive:
			condition = "host is down"
		case h.Fault != "":
			condition = "fault"
			h.Available = 0
		case h.Warning != "":
			condition = "warning"
		}
		abilities := []string{yes(h.Reserves), yes(h.Clones)}
		if p.Name == cluster.LocalStorage { // 'vzcluster doctor' tries them
			abilities = []string{"-", "-"}
		}
		v.Rows = append(v.Rows,
			slices.Concat([]string{h.Host, reservation(h), cluster.Bytes(h.Available)}, abilities, []string{condition}))
	}
	return v
}

// withProblems returns some views, followed by the faults and warnings of the storage pools.
func withProblems(all []api.StoragePool, parts ...view.View) view.View {
	var lines strings.Builder
	for _, p := range all {
		for _, h := range p.Hosts {
			own := cluster.HostStorage{Name: p.Name, Fault: h.Fault, Warning: h.Warning}
			if cmp.Or(h.Fault, h.Warning) != "" {
				lines.WriteString("warning: on " + h.Host + ", " + own.Problem() + "\n")
			}
		}
	}
	return view.View{Names: parts[0].Names, Parts: append(parts, view.View{Prose: lines.String()})}
}

func reservation(h api.StorageHost) string {
	return cluster.Bytes(h.Reserved) + "/" + cluster.Bytes(h.Capacity)
}

func someHosts(names []string) string {
	if len(names) > 3 {
		return view.Count(len(names), "host")
	}
	return strings.Join(names, ",")
}

func yes(is bool) string { return map[bool]string{true: "yes", false: "no"}[is] }
