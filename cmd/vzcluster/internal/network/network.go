package network

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func networkCommand() *cli.Command {
	poolFlags := []cli.Flag{
		&cli.StringFlag{
			Name: "first",
			Usage: "first `ADDR` that containers may use (default: " +
				"the middle of the address pool, or its start in a routed network)",
		},
		&cli.StringFlag{Name: "last", Usage: "last `ADDR` for containers (default: the end of the address pool)"},
		&cli.StringFlag{Name: "gateway", Usage: "default gateway `ADDR` of containers"},
	}
	floating := &cli.StringFlag{
		Name:  "floating",
		Usage: "with NAT: the floating `ADDR` on the hosts' LAN, or one of each address family, separated by a comma",
	}
	return &cli.Command{
		Name: "network", Usage: "manage container networks and address pools",
		Subcommands: []*cli.Command{
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list networks",
				Action: command.WithClient(0, 0, listNetworks),
			},
			{Name: "show", Usage: "show a network", ArgsUsage: "NAME", Action: command.WithClient(1, 1, showNetwork)},
			{
				Name: "create", Usage: "create a network", ArgsUsage: "NAME",
				Flags: append([]cli.Flag{
					&cli.BoolFlag{Name: "overlay", Usage: "create a VXLAN overlay; the hosts do not need a shared LAN"},
					&cli.BoolFlag{
						Name: "nat",
						Usage: "give an overlay outbound access: " +
							"each host is the gateway for its containers and masquerades them",
					},
					&cli.BoolFlag{Name: "encrypt", Usage: "encrypt an overlay between the hosts with WireGuard"},
					&cli.IntFlag{Name: "vni", Usage: "VXLAN network identifier `NUMBER` (default: a free one)"},
					&cli.IntFlag{Name: "vlan", Usage: "use VLAN `NUMBER` on the hosts' uplinks"},
					&cli.StringFlag{Name: "bridge", Usage: "use the bridge `NAME`, which must exist on every host"},
					&cli.BoolFlag{
						Name:  "routed",
						Usage: "route individual addresses through each container's host, like OpenVZ venet",
					},
					&cli.StringFlag{
						Name: "pool", Usage: "assign addresses from `CIDR` (default: no address pool; see add-pool)",
					},
					floating,
				}, poolFlags...),
				Description: `Give exactly one of --overlay, --vlan, --bridge and --routed. --encrypt alone implies
--overlay. In a cluster that was created with --encrypt, every overlay is encrypted.

Example:
  vzcluster network create inner --overlay --nat --pool 10.9.0.0/24`,
				Action: command.WithClient(1, 1, createNetwork),
			},
			{
				Name: "set", Usage: "change the subnet, gateway or floating address of a network", ArgsUsage: "NAME",
				Flags: slices.Concat(renumberFlags(), poolFlags, []cli.Flag{floating}),
				Description: `With another address pool, each container keeps the host part of its address if that is free
in the new range. The command shows each address, and asks before it changes one.

Published ports answer at the floating address, and outgoing connections come from it.
It moves with its connections when its host is drained or fails. '--floating none' removes it.

Examples:
  vzcluster network set default --pool 192.168.9.0/24 --gateway 192.168.9.1
  vzcluster network set default --floating 192.168.1.50`,
				Action: command.WithClient(1, 1, setNetwork),
			},
			{
				Name: "rm", Usage: "remove an unused network", ArgsUsage: "NAME",
				Action: command.WithClient(1, 1, removeNetwork),
			},
			{
				Name: "add-pool", Usage: "add an IPv4 or IPv6 address pool to a network", ArgsUsage: "NAME CIDR",
				Flags: poolFlags,
				Description: `A network can have one pool per address family.

Example:
  vzcluster network add-pool default fd00:77::/64`,
				Action: command.WithClient(2, 2, addPool),
			},
		},
	}
}

func listNetworks(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ns, err := cl.Networks(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, ns, networkView(ns))
}

func showNetwork(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ns, err := cl.Networks(ctx)
	if err != nil {
		return err
	}
	name := c.Args().First()
	for _, n := range ns {
		isDefault := n.Name == name && name == cluster.DefaultNetwork
		if slices.Contains(cl.Refs(0, n.Project, n.Name)[1:], name) || isDefault {
			return e.Show(c, n, networkView([]api.Network{n}).AsFields())
		}
	}
	return api.Errorf(api.CodeNotFound, "see 'vzcluster network ls'", "network %q not found", name)
}

func createNetwork(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	n := api.Network{
		Name: c.Args().First(), VLAN: c.Int("vlan"), VNI: c.Int("vni"), Bridge: c.String("bridge"), NAT: c.Bool("nat"),
		Encrypted: c.Bool("encrypt"),
	}
	kinds := 0
	for kind, given := range map[cluster.NetworkKind]bool{
		cluster.NetworkOverlay: c.Bool("overlay") || c.IsSet("vni"), cluster.NetworkVLAN: c.IsSet("vlan"),
		cluster.NetworkBridge: c.IsSet("bridge"),
		cluster.NetworkRouted: c.Bool("routed"),
	} {
		if given {
			n.Kind = kind
			kinds++
		}
	}
	if kinds == 0 && n.Encrypted {
		n.Kind = cluster.NetworkOverlay
	} else if kinds != 1 {
		return command.Usagef(c,
			"give exactly one of --overlay, --vlan, --bridge and --routed, for example --overlay --pool 10.9.0.0/24")
	}
	if c.IsSet("pool") {
		n.Pools = []cluster.AddressPool{
			{Prefix: c.String("pool"), First: c.String("first"), Last: c.String("last"), Gateway: c.String("gateway")},
		}
	}
	if addresses := floatingAddresses(c); addresses != nil {
		n.Floating = &api.Floating{Addresses: addresses}
	}
	made, err := cl.CreateNetwork(ctx, n)
	if err != nil {
		return err
	}
	return e.Show(c, made, networkView([]api.Network{made}))
}

func setNetwork(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	changesPool := slices.ContainsFunc([]string{"pool", "first", "last", "gateway", "dry-run"}, c.IsSet)
	if changesPool == c.IsSet("floating") {
		return command.Usagef(c, "give either --floating, or some of --pool, --first, --last and --gateway")
	}
	if changesPool {
		return renumber(ctx, e, c, cl)
	}
	n, err := cl.SetFloating(ctx, c.Args().First(), floatingAddresses(c)...)
	if err != nil {
		return err
	}
	return e.Show(c, n, networkView([]api.Network{n}))
}

func floatingAddresses(c *cli.Context) []string {
	if !c.IsSet("floating") || c.String("floating") == "none" {
		return nil
	}
	return strings.Split(c.String("floating"), ",")
}

func removeNetwork(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DeleteNetwork(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Text: "removed " + name + "\n"})
}

func addPool(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	n, err := cl.AddPool(ctx, c.Args().First(), cluster.AddressPool{
		Prefix: c.Args().Get(1), First: c.String("first"), Last: c.String("last"), Gateway: c.String("gateway"),
	})
	if err != nil {
		return err
	}
	return e.Show(c, n, networkView([]api.Network{n}))
}

func networkView(ns []api.Network) view.View {
	v := view.View{
		Header: []string{"NAME", "KIND", "ID", "POOLS", "GATEWAYS", "NAT", "ADDRESSES"}, WideColumns: 1,
		Optional: []string{"ID", "GATEWAYS"},
	}
	encrypted := slices.ContainsFunc(ns, func(n api.Network) bool { return n.Encrypted })
	if encrypted {
		v.Header = slices.Insert(v.Header, len(v.Header)-1, "ENCRYPTED", "MTU")
	}
	floating := slices.ContainsFunc(ns, func(n api.Network) bool { return n.Floating != nil })
	if floating {
		v.Header = slices.Insert(v.Header, len(v.Header)-1, "FLOATING", "HOST", "STANDBY")
		v.WideColumns++
	}
	for _, n := range ns {
		var pools, ranges, gateways []string
		for _, p := range n.Pools {
			pools = append(pools, p.Prefix)
			ranges = append(ranges, p.First+"-"+p.Last)
			if p.Gateway != "" {
				gateways = append(gateways, p.Gateway)
			}
		}
		v.Names = append(v.Names, cluster.Qualify(n.Project, n.Name))
		row := []string{
			n.Name, string(n.Kind), networkID(n), view.Dash(strings.Join(pools, ",")),
			view.Dash(strings.Join(gateways, ",")), view.Dash(map[bool]string{true: "yes"}[n.NAT]),
		}
		if n.Encrypted {
			row = append(row, "yes", strconv.Itoa(n.MTU))
		} else if encrypted {
			row = append(row, "no", "-")
		}
		if f := cmp.Or(n.Floating, &api.Floating{}); floating {
			row = append(row, view.Dash(strings.Join(f.Addresses, ",")), view.Dash(f.Host), view.Dash(f.Standby))
		}
		v.Rows = append(v.Rows, append(row, view.Dash(strings.Join(ranges, ","))))
	}
	return v.WithProjects()
}

// networkID returns the VLAN ID, VNI or bridge name.
func networkID(n api.Network) string {
	switch {
	case n.VLAN != 0:
		return strconv.Itoa(n.VLAN)
	case n.VNI != 0:
		return strconv.Itoa(n.VNI)
	}
	return view.Dash(n.Bridge)
}
