package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func networkCommand(e *env) *cli.Command {
	poolFlags := []cli.Flag{
		&cli.StringFlag{Name: "first", Usage: "first `ADDR` that containers may use (default: the middle of the pool, or its start in a routed network)"},
		&cli.StringFlag{Name: "last", Usage: "last `ADDR` that containers may use (default: the end of the pool)"},
		&cli.StringFlag{Name: "gateway", Usage: "default gateway `ADDR` of containers"},
	}
	return &cli.Command{
		Name: "network", Usage: "manage container networks and address pools",
		Subcommands: []*cli.Command{
			{Name: "list", Aliases: []string{"ls"}, Usage: "list networks", Action: e.with(0, 0, e.listNetworks)},
			{
				Name: "create", Usage: "create a network", ArgsUsage: "NAME",
				Flags: append([]cli.Flag{
					&cli.BoolFlag{Name: "overlay", Usage: "create a VXLAN overlay; the hosts do not need a shared LAN"},
					&cli.BoolFlag{Name: "nat", Usage: "give an overlay outbound access: each host is the gateway for its containers and masquerades them"},
					&cli.IntFlag{Name: "vni", Usage: "VXLAN network identifier `NUMBER` (default: a free one)"},
					&cli.IntFlag{Name: "vlan", Usage: "use VLAN `NUMBER` on the hosts' uplinks"},
					&cli.StringFlag{Name: "bridge", Usage: "use the bridge `NAME`, which must exist on every host"},
					&cli.BoolFlag{Name: "routed", Usage: "route individual addresses through each container's host, like OpenVZ venet"},
					&cli.StringFlag{Name: "pool", Usage: "assign addresses from `CIDR` (default: no pool; see add-pool)"},
				}, poolFlags...),
				Description: `Give exactly one of --overlay, --vlan, --bridge and --routed.

Example:
  vzcluster network create inner --overlay --nat --pool 10.9.0.0/24`,
				Action: e.with(1, 1, e.createNetwork),
			},
			{Name: "rm", Usage: "remove an unused network", ArgsUsage: "NAME", Action: e.with(1, 1, e.dropNetwork)},
			{
				Name: "add-pool", Usage: "add an IPv4 or IPv6 address pool to a network", ArgsUsage: "NAME CIDR", Flags: poolFlags,
				Description: `A network can have one pool per address family. The hosts' LAN is the network 'default'.

Example:
  vzcluster network add-pool default fd00:77::/64`,
				Action: e.with(2, 2, e.addPool),
			},
		},
	}
}

func (e *env) listNetworks(ctx context.Context, c *cli.Context, cl *client.Client) error {
	ns, err := cl.Networks(ctx)
	if err != nil {
		return err
	}
	return e.show(c, ns, networkView(ns))
}

func (e *env) createNetwork(ctx context.Context, c *cli.Context, cl *client.Client) error {
	n := api.Network{Name: c.Args().First(), VLAN: c.Int("vlan"), VNI: c.Int("vni"), Bridge: c.String("bridge"), NAT: c.Bool("nat")}
	kinds := 0
	for kind, given := range map[cluster.NetworkKind]bool{
		cluster.NetworkOverlay: c.Bool("overlay") || c.IsSet("vni"), cluster.NetworkVLAN: c.IsSet("vlan"), cluster.NetworkBridge: c.IsSet("bridge"),
		cluster.NetworkRouted: c.Bool("routed"),
	} {
		if given {
			n.Kind = kind
			kinds++
		}
	}
	if kinds != 1 {
		return usagef(c, "give exactly one of --overlay, --vlan, --bridge and --routed, for example --overlay --pool 10.9.0.0/24")
	}
	if c.IsSet("pool") {
		n.Pools = []cluster.AddressPool{{Prefix: c.String("pool"), First: c.String("first"), Last: c.String("last"), Gateway: c.String("gateway")}}
	}
	made, err := cl.AddNetwork(ctx, n)
	if err != nil {
		return err
	}
	return e.show(c, made, networkView([]api.Network{made}))
}

func (e *env) dropNetwork(ctx context.Context, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DropNetwork(ctx, name); err != nil {
		return err
	}
	return e.show(c, map[string]string{"removed": name}, view{names: []string{name}, text: "removed " + name + "\n"})
}

func (e *env) addPool(ctx context.Context, c *cli.Context, cl *client.Client) error {
	n, err := cl.AddPool(ctx, c.Args().First(), cluster.AddressPool{
		Prefix: c.Args().Get(1), First: c.String("first"), Last: c.String("last"), Gateway: c.String("gateway"),
	})
	if err != nil {
		return err
	}
	return e.show(c, n, networkView([]api.Network{n}))
}

func networkView(ns []api.Network) view {
	v := view{head: []string{"NAME", "KIND", "ID", "POOLS", "ADDRESSES", "GATEWAYS", "NAT"}, most: lineMost}
	for _, n := range ns {
		var pools, ranges, gateways []string
		for _, p := range n.Pools {
			pools, ranges = append(pools, p.Prefix), append(ranges, p.First+"-"+p.Last)
			if p.Gateway != "" {
				gateways = append(gateways, p.Gateway)
			}
		}
		v.names = append(v.names, n.Name)
		v.rows = append(v.rows, []string{
			n.Name, string(n.Kind), networkNumber(n), dash(strings.Join(pools, ",")), dash(strings.Join(ranges, ",")), dash(strings.Join(gateways, ",")), dash(map[bool]string{true: "yes"}[n.NAT]),
		})
	}
	return v
}

// networkNumber is what tells a network apart from others of its kind.
func networkNumber(n api.Network) string {
	switch {
	case n.VLAN != 0:
		return strconv.Itoa(n.VLAN)
	case n.VNI != 0:
		return strconv.Itoa(n.VNI)
	}
	return dash(n.Bridge)
}

// networkFlags change a container's network.
func networkFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "ip", Usage: "replace the addresses of eth0 with comma-separated `ADDRS` from the pools, or auto (one per pool), auto4, auto6 or none"},
		&cli.StringSliceFlag{Name: "ip-add", Usage: "add the address `ADDR`, or auto, auto4 or auto6 (repeatable)"},
		&cli.StringSliceFlag{Name: "ip-del", Usage: "remove the address `ADDR` (repeatable)"},
		nicFlag(),
		&cli.StringSliceFlag{Name: "nic-del", Usage: "remove the network interface `NAME` (repeatable)"},
		publishFlag(),
		&cli.StringSliceFlag{Name: "unpublish", Usage: "stop publishing `HOSTPORT[/udp]` (repeatable)"},
	}
}

func nicFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "nic-add", Usage: "add a network interface, as `NAME[,network=NETWORK][,ip=ADDR]...` (repeatable)"}
}

// readNICs reads it.
func readNICs(c *cli.Context) (nics []cluster.NIC, err error) {
	for _, text := range c.StringSlice("nic-add") {
		n, err := parseNIC(text)
		if err != nil {
			return nil, usagef(c, "--nic-add: %v", err)
		}
		nics = append(nics, n)
	}
	return nics, nil
}

func publishFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "publish", Usage: "forward a port of every host to the container, as `HOSTPORT:CTPORT[/udp]` (repeatable)"}
}

// readPorts reads a flag with published ports.
func readPorts(c *cli.Context, name string) (ports []cluster.PublishedPort, err error) {
	for _, text := range c.StringSlice(name) {
		p, err := cluster.ParsePublishedPort(text)
		if err != nil {
			return nil, usagef(c, "--%s: %v", name, err)
		}
		ports = append(ports, p)
	}
	return ports, nil
}

func readNetwork(c *cli.Context, r *api.SetRequest) (err error) {
	if c.IsSet("ip") {
		ip, err := flagValue(c, "ip", parseIP)
		if err != nil {
			return err
		}
		r.IP = &ip
	}
	for name, to := range map[string]*[]string{"ip-add": &r.IPAdd, "ip-del": &r.IPDel} {
		for _, word := range c.StringSlice(name) {
			if _, err := parseIP(word); err != nil || word == "none" {
				return usagef(c, "--%s: invalid address %q; use for example 10.0.0.7", name, word)
			}
			*to = append(*to, word)
		}
	}
	if r.NICAdd, err = readNICs(c); err != nil {
		return err
	}
	r.NICDel = c.StringSlice("nic-del")
	if r.Publish, err = readPorts(c, "publish"); err != nil {
		return err
	}
	r.Unpublish, err = readPorts(c, "unpublish")
	return err
}

// parseNIC reads NAME[,network=NETWORK][,ip=ADDR]...
func parseNIC(text string) (cluster.NIC, error) {
	parts := strings.Split(text, ",")
	n := cluster.NIC{Name: parts[0]}
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(part, "=")
		switch key {
		case "network":
			n.Network = value
		case "ip":
			if _, err := parseIP(value); err != nil {
				return n, err
			}
			n.Addresses = append(n.Addresses, value)
		default:
			return n, fmt.Errorf("unknown option %q; use network= or ip=, for example eth1,network=inner,ip=auto", part)
		}
	}
	return n, nil
}

func nameServerFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "nameserver", Usage: "use the DNS server `ADDR`; repeat for up to three (default: the cluster's)"}
}

func searchDomainFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "searchdomain", Usage: "use the DNS search `DOMAIN`, or . for none (repeatable; default: the cluster's)"}
}
