package firewall

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// newHost moves the test into a namespace with an uplink, an overlay with NAT, a routed network and a published port.
func newHost(t *testing.T) Host {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "ip", "nft")
	t.Parallel()
	goruntime.LockOSThread() // and never unlocked: the thread ends with its network
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	sh(t, `echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
		echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter; echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
		echo 'link set lo up
			link add eth0 up type veth peer name lan
			link set lan up
			link add vzo1 up address 02:76:79:00:00:01 mtu 1430 type bridge
			link add vz101 up mtu 1430 master vzo1 type veth peer name inner
			link set inner up
			link add vzr0 up address 02:76:79:00:00:01 type bridge
			address add 10.0.0.11/24 dev eth0
			address add fd00::11/64 dev eth0 nodad
			address add 10.9.0.1/24 dev vzo1
			address add fd09::1/64 dev vzo1 nodad
			route add default via 10.0.0.1
			route add 203.0.113.5 dev vzr0
			route add local 169.254.1.53 dev lo
			route add local fd76:7a63::53 dev lo' | ip -batch -
		nft 'table inet vzcluster {
			chain in { type nat hook prerouting priority -100
				tcp dport 8080 dnat ip to 10.9.0.2:81; tcp dport 8080 dnat ip6 to [fd09::2]:81; }
			chain out { type nat hook postrouting priority 100; iifname vzo1 oifname eth0 masquerade; }; }'`)
	addr := netip.MustParseAddr
	ports := []runtime.Port{{Proto: tcp, Number: 7443}, {Proto: udp, Number: 4789}}
	h := Host{Address: addr("10.0.0.11"), Peers: []Peer{{Address: addr("10.0.0.12"), In: ports, Out: ports}}}
	for _, text := range []string{"10.9.0.2/24", "fd09::2/64"} {
		p := netip.MustParsePrefix(text)
		h.Networks = append(h.Networks, Network{
			Bridge: "vzo1", Pool: p.Masked(), Container: p.Addr(), Other: p.Addr().Next(),
			Resolver: runtime.Resolver(p.Addr().Is4()), Overlay: true, NAT: true,
		})
		h.Forwards = append(h.Forwards, runtime.Forward{Proto: tcp, Port: 8080, To: netip.AddrPortFrom(p.Addr(), 81)})
	}
	h.Networks = append(h.Networks, Network{
		Bridge: "vzr0", Pool: netip.MustParsePrefix("203.0.113.0/28"), Container: addr("203.0.113.5"), Routed: true,
	})
	return h
}

// blocks probes the host. Its advice is for s, so that it never changes the files of the machine that runs the test.
func blocks(t *testing.T, h Host, s system) []Block {
	t.Helper()
	r, err := runOnce(t.Context(), h, s)
	if err != nil || len(r.Lost)+len(r.Untested) > 0 {
		t.Fatalf("%v, %+v", err, r)
	}
	return r.Blocks
}

func siteChain(family, hook, rules string) string {
	return "nft 'table " + family + " site { chain rules { type filter hook " + hook + " priority 10; " +
		rules + "; }; }'"
}

func TestDroppedARPIsFound(t *testing.T) {
	const bridged, own = "between the ports of vzo1", "for the host's address 10.9.0.1 on vzo1"
	for change, want := range map[string]string{
		"true": "",
		siteChain("bridge", "forward", "ether type arp drop"): bridged,
		siteChain("bridge", "input", "ether type arp drop"):   own,
		"ip link set vzo1 arp off":                            own,
		"echo 8 >/proc/sys/net/ipv4/conf/all/arp_ignore":      own,
		"echo 2 >/proc/sys/net/ipv4/conf/all/arp_ignore":      "",
	} {
		t.Run(change, func(t *testing.T) {
			h := newHost(t)
			sh(t, change)
			if r, err := runOnce(t.Context(), h, system{}); err != nil || strings.Join(r.NoARP, ", ") != want {
				t.Errorf("got %q, %v; want %q", r.NoARP, err, want)
			}
		})
	}
}

func TestAdviceSuffices(t *testing.T) {
	const outbound, published, dns = "outbound traffic of vzo1", "published ports", "DNS queries from vzo1"
	const replies = "ct state established,related accept; "
	for name, c := range map[string]struct{ firewall, want, unaffected string }{
		"final reject": {siteChain("inet", "forward", replies+"ct status dnat accept; reject"), outbound, published},
		"replies":      {siteChain("inet", "forward", "policy drop; ct state new accept"), outbound, dns},
		"one port":     {siteChain("ip", "forward", "tcp dport 81 drop"), published, outbound},
		"IPv6":         {siteChain("ip6", "forward", "policy drop"), outbound, "traffic to routed addresses"},
		"routed":       {siteChain("ip", "forward", "oifname vzr0 drop"), "traffic to routed addresses", outbound},
		"input":        {siteChain("inet", "input", "policy drop"), dns, outbound},
		"output":       {siteChain("inet", "output", "policy drop"), "tcp/7443 to other hosts", outbound},
		"prerouting":   {siteChain("inet", "prerouting", "iifname vzo1 drop"), outbound, "tcp/7443 to other hosts"},
		"postrouting":  {siteChain("inet", "postrouting", "oifname eth0 drop"), outbound, dns},
		"bridge":       {siteChain("bridge", "forward", "policy drop"), "bridged traffic in vzo1", outbound},
		"ingress": {
			siteChain("netdev", "ingress device eth0", "udp dport 4789 drop"), "udp/4789 from other hosts", outbound,
		},
		"iptables": {
			"iptables-nft -N site; iptables-nft -A site -j REJECT; iptables-nft -A FORWARD -j site", outbound, dns,
		},
		"legacy":     {"iptables-legacy -w -P FORWARD DROP; ip6tables-legacy -w -A INPUT -j REJECT", dns, ""},
		"legacy raw": {"iptables-legacy -w -t raw -A PREROUTING -p tcp --dport 8080 -j DROP", published, outbound},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			testenv.NeedPrograms(t, strings.Fields(c.firewall)[0])
			sh(t, c.firewall)
			found := blocks(t, h, system{iptables: true})
			if len(found) != 1 {
				t.Fatalf("want one firewall, got %+v", found)
			}
			if !slices.Contains(found[0].Traffic, c.want) || slices.Contains(found[0].Traffic, c.unaffected) {
				t.Errorf("want %q without %q, got %q", c.want, c.unaffected, found[0].Traffic)
			}
			sh(t, "export XTABLES_LOCKFILE="+t.TempDir()+"/lock; "+found[0].Remedy)
			if left := blocks(t, h, system{}); len(left) > 0 {
				t.Errorf("after %s: %+v", found[0].Remedy, left)
			}
		})
	}
}

func TestSufficientRulesRaiseNoAlarm(t *testing.T) {
	h := newHost(t)
	sh(t, siteChain("inet", "forward", `policy drop; ct state invalid drop; ct state established accept
		ct status dnat accept; ip saddr 10.9.0.0/24 accept; ip6 saddr fd09::/64 accept
		iif vzr0 oif eth0 accept; iif eth0 oif vzr0 accept`))
	if found := blocks(t, h, system{}); len(found) > 0 {
		t.Errorf("%+v", found)
	}
}

func TestAdviceSurvivesReload(t *testing.T) {
	h := newHost(t)
	s := system{
		nftFile:  filepath.Join(t.TempDir(), "nftables.conf"),
		nftRules: "table inet site { chain in { type filter hook input priority 0; policy drop; }; }",
	}
	if err := os.WriteFile(s.nftFile, []byte(s.nftRules+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	sh(t, "nft -f "+s.nftFile)
	sh(t, blocks(t, h, s)[0].Remedy+"; nft delete table inet site; nft -f "+s.nftFile)

	// The advice has opened the ports only for the known hosts.
	h.Peers[0].Address = netip.MustParseAddr("10.0.0.13")
	left := blocks(t, h, s)
	if len(left) != 1 || !slices.Equal(left[0].Traffic,
		[]string{"tcp/7443 from other hosts", "udp/4789 from other hosts", "tcp/7443 to other hosts"}) {
		t.Errorf("%+v", left)
	}
}

func TestLossWithoutFirewall(t *testing.T) {
	h := newHost(t)
	sh(t, "echo 0 >/proc/sys/net/ipv4/ip_forward")
	r, err := runOnce(t.Context(), h, system{})
	want := "published ports (last seen in the prerouting hook; a foreign route or address can cause that)"
	if err != nil || len(r.Blocks) > 0 || !slices.Contains(r.Lost, want) {
		t.Errorf("%v, %+v", err, r)
	}
}

func TestDivertedTraffic(t *testing.T) {
	nat := func(rule string) string {
		return "nft 'table inet site { chain in { type nat hook prerouting priority -101; " + rule + "; }; }'"
	}
	const policy = "ip route add default via 10.0.0.1 table 7; ip rule add lookup 7 to "
	const second = "ip link add br1 up type bridge; ip address add 10.9.0.100/25 dev br1"
	for name, c := range map[string]struct{ change, want string }{
		"route":         {"ip route add 10.9.0.3 via 10.0.0.1", "outbound traffic of vzo1 (routed to eth0 instead"},
		"routed":        {policy + "203.0.113.5", "routed addresses (routed to eth0 instead of vzr0"},
		"second bridge": {second, "published ports (routed to br1 instead of vzo1"},
		"DNAT":          {nat("tcp dport 8080 dnat ip to 172.17.0.2:80"), "to 172.17.0.2:80 instead of 10.9.0.2:81"},
		"IPv6 DNAT":     {nat("tcp dport 8080 dnat ip6 to [fd09::7]:81"), "to [fd09::7]:81 instead of [fd09::2]:81"},
		"redirect":      {nat("udp dport 53 redirect to 5353"), "DNS queries from vzo1 (sent to 10.9.0.1:5353"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			sh(t, "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done; "+c.change)
			r, err := runOnce(t.Context(), h, system{})
			if err != nil || !strings.Contains(strings.Join(r.Lost, "\n"), c.want) {
				t.Errorf("want %q, got %v, %+v", c.want, err, r)
			}
		})
	}
}

// A probe or a rejection that left the host would need a neighbour. Nothing is removed by name, so the state after a
// run is also the state after a kill, apart from the conntrack entries.
func TestProbesLeaveNothing(t *testing.T) {
	h := newHost(t)
	sh(t, siteChain("inet", "forward", "tcp dport 80 reject with tcp reset; tcp sport 80 reject with tcp reset; "+
		"udp dport 123 reject"))
	const state = `ip -o link | grep -oE '^[^<]*|mtu [0-9]+|ether \S+'; ip neighbour; nft list ruleset`
	before := sh(t, state)
	blocks(t, h, system{})
	if after := sh(t, state); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	if left, err := flows.List(); err != nil || len(left) > 0 {
		t.Errorf("conntrack has the flows %v: %v", left, err)
	}
}
