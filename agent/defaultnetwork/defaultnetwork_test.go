package defaultnetwork

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func prefixes(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

// host returns a host without agent.yaml, whose second interface has a static address and the default route.
func host(change func(h *Host, eth0 *runtime.Interface)) Host {
	h := Host{Config: config.Default().Network}
	h.Used = prefixes("0.0.0.0/0", "192.168.1.0/24")
	h.Interfaces = []runtime.Interface{
		{Name: "eth1", Addresses: prefixes("172.20.0.5/24")},
		{
			Name: "eth0", Addresses: prefixes("192.168.1.11/24"),
			Gateways: []netip.Addr{netip.MustParseAddr("192.168.1.1")},
		},
	}
	if change != nil {
		change(&h, &h.Interfaces[1])
	}
	return h
}

type change = func(h *Host, eth0 *runtime.Interface)

func uses(texts ...string) change {
	return func(h *Host, _ *runtime.Interface) { h.Used = append(h.Used, prefixes(texts...)...) }
}

func dhcp(_ *Host, eth0 *runtime.Interface) { eth0.Manager = "a DHCP client" }

func TestInit(t *testing.T) {
	const nat = "nat 10.77.0.0/16 10.77.0.2-10.77.255.254 via 10.77.0.1 {vzbr0 }"
	const lan = "lan 192.168.1.0/24 192.168.1.100-192.168.1.199 via 192.168.1.1 "
	free := api.InitRequest{PoolFirst: "192.168.1.100", PoolLast: "192.168.1.199"}
	for name, c := range map[string]struct {
		host change
		req  api.InitRequest
		want string // the proposal, or a part of the error
	}{
		"nothing is known":   {want: nat},
		"DHCP":               {host: dhcp, want: nat},
		"a VPN's two halves": {host: uses("0.0.0.0/1", "128.0.0.0/1"), want: nat},
		"a route":            {host: uses("10.76.0.0/14"), want: "nat 10.80.0.0/16"},
		"an ssh client":      {host: uses("10.77.3.4/32"), want: "nat 10.78.0.0/16"},
		"a name server": {
			host: func(h *Host, _ *runtime.Interface) { h.Config.DNS = []string{"10.77.0.53"} },
			want: "nat 10.78.0.0/16",
		},
		"an address": {
			host: func(_ *Host, i *runtime.Interface) { i.Addresses = prefixes("10.77.9.9/32") },
			want: "nat 10.78.0.0/16",
		},
		"all of 10":          {host: uses("10.0.0.0/8"), want: "nat 172.31.0.0/16"},
		"all of 10 and 172":  {host: uses("10.0.0.0/8", "172.16.0.0/12"), want: "nat 192.168.255.0/24"},
		"all private ranges": {host: uses("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"), want: "--nat --pool"},
		"a subnet for NAT": {
			req:  api.InitRequest{NAT: true, Pool: "10.5.0.9/24"},
			want: "nat 10.5.0.0/24 10.5.0.2-10.5.0.254 via 10.5.0.1",
		},
		"NAT on the LAN": {req: api.InitRequest{NAT: true, Pool: "192.168.0.0/16"}, want: "overlaps 192.168.1.0/24"},
		"a range":        {req: free, want: lan + "{vzbr0 eth0}"},
		"the LAN's subnet": {
			req:  api.InitRequest{Pool: "192.168.1.0/24"},
			want: "lan 192.168.1.0/24 192.168.1.129-192.168.1.254 via 192.168.1.1",
		},
		"a part of the LAN": {
			req:  api.InitRequest{Pool: "192.168.1.64/26"},
			want: "lan 192.168.1.0/24 192.168.1.64-192.168.1.126 via 192.168.1.1",
		},
		"another interface": {req: api.InitRequest{Pool: "172.20.0.0/24"}, want: "172.20.0.254 via  {vzbr0 eth1}"},
		"a foreign subnet": {
			req: api.InitRequest{Pool: "10.5.0.0/24"}, want: "no address in the containers' subnet 10.5.0.0/24",
		},
		"with its uplink":   {req: api.InitRequest{Pool: "10.5.0.0/24", Uplink: "eth1"}, want: "{vzbr0 eth1}"},
		"without an uplink": {req: api.InitRequest{Pool: "10.5.0.0/24", Uplink: NoUplink}, want: "{vzbr0 }"},
		"an unknown uplink": {
			req: api.InitRequest{Pool: "10.5.0.0/24", Uplink: "eth9"}, want: `"eth9" is not an interface`,
		},
		"a foreign range": {req: api.InitRequest{PoolFirst: "10.5.0.1"}, want: "in no subnet of this host"},
		"a range in two LANs": {
			req:  api.InitRequest{PoolFirst: "192.168.1.100", PoolLast: "192.168.2.9"},
			want: "not in the address pool",
		},
		"no address":        {req: api.InitRequest{PoolFirst: "x"}, want: `"x" is not an address`},
		"the LAN with DHCP": {host: dhcp, req: free, want: "a DHCP client manages it"},
		"a firewall": {
			host: func(_ *Host, i *runtime.Interface) { i.Firewall = "filter" }, req: free,
			want: "add the same rules for vzbr0",
		},
		"a link-local session": {
			host: func(_ *Host, i *runtime.Interface) { i.LinkLocalPeer = netip.MustParseAddr("fe80::1") }, req: free,
			want: "fe80::1 is connected",
		},
		"a bridge with DHCP": {
			host: func(_ *Host, i *runtime.Interface) { i.Name, i.Bridge, i.Manager = "br0", true, "systemd-networkd" },
			req:  free, want: lan + "{br0 }",
		},
		"an earlier membership": {
			host: func(_ *Host, i *runtime.Interface) { i.Name, i.Bridge, i.Port = "vzbr0", true, "eth0" }, req: free,
			want: lan + "{vzbr0 eth0}",
		},
		"agent.yaml": {
			host: func(h *Host, _ *runtime.Interface) {
				h.Config.Pool, h.Config.PoolFirst, h.Config.PoolLast, h.Config.Bridge =
					"192.168.1.0/24", free.PoolFirst, free.PoolLast, "br7"
			},
			want: lan + "{br7 }",
		},
		"agent.yaml with DHCP": {
			host: func(h *Host, i *runtime.Interface) { h.Config.Uplink, i.Manager = "eth0", "NetworkManager" },
			req:  free, want: "set network.bridge",
		},
		"--nat against agent.yaml": {
			host: func(h *Host, _ *runtime.Interface) { h.Config.Pool = "192.168.1.0/24" },
			req:  api.InitRequest{NAT: true}, want: nat,
		},
	} {
		p, err := host(c.host).Init(c.req)
		kind := map[bool]string{true: "nat", false: "lan"}[p.NAT]
		got := fmt.Sprintf("%s %s %s-%s via %s %v", kind, p.Pool.Prefix, p.Pool.First, p.Pool.Last, p.Pool.Gateway,
			p.Attachment)
		if e, ok := err.(*api.Error); ok {
			got = e.Message + "; " + e.Hint
		} else if again, err := host(c.host).Init(api.InitRequest{
			NAT: p.NAT, Pool: p.Pool.Prefix, PoolFirst: p.Pool.First, PoolLast: p.Pool.Last, Gateway: p.Pool.Gateway,
			Uplink: c.req.Uplink,
		}); again != p {
			t.Errorf("%s: accepting %+v gives %+v, %v", name, p, again, err)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAttach(t *testing.T) {
	nat := api.Network{NAT: true, Pools: []cluster.AddressPool{{Prefix: "10.77.0.0/16"}}}
	lan := api.Network{Pools: []cluster.AddressPool{{Prefix: "fd00::/64"}, {Prefix: "192.168.1.0/24"}}}
	for name, c := range map[string]struct {
		host    change
		network api.Network
		want    string
	}{
		"NAT":                {dhcp, nat, "{vzbr0 } <nil>"},
		"NAT hides a client": {uses("10.77.3.4/32"), nat, "overlaps 10.77.3.4/32"},
		"the LAN":            {nil, lan, "{vzbr0 eth0} <nil>"},
		"the LAN with DHCP":  {dhcp, lan, "a DHCP client manages it"},
	} {
		if got := fmt.Sprint(host(c.host).Attach(c.network, "")); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
