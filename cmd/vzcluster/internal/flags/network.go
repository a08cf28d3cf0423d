package flags

import (
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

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
	return &cli.StringSliceFlag{Name: "nic-add", Aliases: []string{"nic"}, Usage: "add a network interface, as `NAME[,network=NETWORK][,ip=ADDR]...` (repeatable)"}
}

// readNICs parses --nic-add.
func readNICs(c *cli.Context) (nics []cluster.NIC, err error) {
	for _, text := range c.StringSlice("nic-add") {
		n, err := api.ParseNIC(text)
		if err != nil {
			return nil, command.Usagef(c, "--nic-add: %v", err)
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
			return nil, command.Usagef(c, "--%s: %v", name, err)
		}
		ports = append(ports, p)
	}
	return ports, nil
}

func readNetwork(c *cli.Context, r *api.SetRequest) (err error) {
	if c.IsSet("ip") {
		ip, err := Value(c, "ip", api.ParseIP)
		if err != nil {
			return err
		}
		r.IP = &ip
	}
	for name, to := range map[string]*[]string{"ip-add": &r.IPAdd, "ip-del": &r.IPDel} {
		for _, word := range c.StringSlice(name) {
			if _, err := api.ParseIP(word); err != nil || word == "none" {
				return command.Usagef(c, "--%s: invalid address %q; use for example 10.0.0.7", name, word)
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

func nameServerFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "nameserver", Usage: "use the DNS server `ADDR`; repeat for up to three (default: the cluster's)"}
}

func searchDomainFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "searchdomain", Usage: "use the DNS search `DOMAIN`, or . for none (repeatable; default: the cluster's)"}
}
