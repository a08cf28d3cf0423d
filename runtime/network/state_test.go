package network

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// ruleset uses the features of typical container firewalls: timed bans as by fail2ban, conntrack, jumps, NAT and
// limits.
const ruleset = `
table inet filter {
	counter seen { }
	set banned { type ipv4_addr; flags timeout; elements = { 192.0.2.9 timeout 1h } }
	set seen4 { type ipv4_addr; flags dynamic; size 100; }
	set nets { type ipv4_addr . inet_service; flags interval; elements = { 10.0.0.0/8 . 80-90 } }
	map verdicts { type inet_service : verdict; elements = { 25 : drop, 110 : jump mail } }
	chain mail { counter reject with tcp reset; }
	chain input {
		type filter hook input priority filter; policy drop;
		ct state established,related accept
		add @seen4 { ip saddr }
		ip saddr @banned counter name seen drop
		ip saddr . tcp dport @nets accept
		tcp dport vmap @verdicts
		tcp dport { 22, 80, 443 } limit rate 10/second accept comment "web"
		iifname "lo" accept
	}
}
table ip off { flags dormant; chain in { type filter hook input priority filter; policy drop; }; }
table ip nat { chain out { type nat hook postrouting priority srcnat; ip saddr 10.9.0.0/16 oifname "eth0" masquerade; }; }
`

// inside runs a program in a container's network namespace.
func (m testContainer) inside(t *testing.T, input string, args ...string) string {
	t.Helper()
	var out []byte
	if err := InNamespace(m.pid, func() (err error) {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Stdin = strings.NewReader(input)
		out, err = cmd.CombinedOutput()
		return err
	}); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
	return string(out)
}

// sh runs a script as root in a container that has a user namespace.
func (m testContainer) sh(t *testing.T, script string) string {
	t.Helper()
	return m.inside(t, "", "nsenter", "--user", "--target", strconv.Itoa(m.pid), "env", "XTABLES_LOCKFILE=/dev/null",
		"sh", "-ec", script)
}

// migrationPair returns a network, a source container that has run a script, and a target container.
func migrationPair(t *testing.T, script string) (n *Network, a, b testContainer) {
	t.Helper()
	n = newNetwork(t, Config{Address: "10.77.0.1/16", RunDir: t.TempDir()})
	ids := []syscall.SysProcIDMap{{HostID: 1 << 20, Size: runtime.UIDs}}
	as := syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids,
		GidMappingsEnableSetgroups: true,
	}
	a, b = startContainer(t, 1, as), startContainer(t, 1, as)
	plug(t, n, 101, a, false)
	a.sh(t, script)
	return n, a, b
}

// checkpointed is what a checkpoint has of a container's network.
type checkpointed struct {
	runtime.NetworkState
	Firewall []byte
}

func (m testContainer) networkState(t *testing.T, n *Network) checkpointed {
	t.Helper()
	var firewall bytes.Buffer
	own, err := n.SaveState(101, m.pid, []runtime.NIC{m.nic})
	if err == nil {
		own.Settings, err = n.Settings(m.pid)
	}
	if err := errors.Join(err, n.SaveFirewall(m.pid, &firewall)); err != nil {
		t.Fatal(err)
	}
	return checkpointed{own, firewall.Bytes()}
}

func (m testContainer) restoreState(n *Network, own checkpointed, whole bool) error {
	nics := []runtime.NIC{m.nic}
	return errors.Join(n.Plug(101, m.pid, nics, true), n.RestoreState(101, m.pid, nics, own.NetworkState, whole),
		n.RestoreFirewall(101, m.pid, bytes.NewReader(own.Firewall), whole), n.Change(101, m.pid, nics))
}

const (
	withRuleset = "nft -f - <<'END'\n" + ruleset + "END\n"
	routing     = `ip -br address | awk '{ sub(/@if.*/, "", $1); $2 = ""; gsub(/fe80[^ ]*/, ""); $0 = $0; $1 = $1; print }' | sort
		for v in -4 -6; do ip $v route show table all | grep -v 'proto kernel' | sed 's/ linkdown//; s/expires [0-9]*/expires /'; ip $v rule; done
		ip neighbour show nud permanent; ip neighbour show proxy`
	sysctls    = "grep -r . /proc/sys/net 2>/dev/null | sort;"
	interfaces = `ip -d -o link | grep -oE '^[0-9]+: [a-z0-9.]+|,UP|mtu [0-9]+|master \w+|ether \S+|forward_delay ` +
		`[0-9]+|isolated \w+|macvlan mode \w+|Q id [0-9]+';`
)

// withoutTableHandles lists the rules. The kernel uses up the handle of a table whenever it repeats a transaction after
// loading a module.
const withoutTableHandles = "nft -a -s list ruleset | sed '/^table/s/ # handle.*//'"

// hasLegacyTables checks for modules that a container cannot load. A host with the package has loaded them.
const hasLegacyTables = "ipset list && cat /proc/net/ip_tables_names /proc/net/ip6_tables_names"

// The network state that a container has set is the same in its next namespace.
func TestNetworkStateIsRestored(t *testing.T) {
	testenv.NeedRoot(t)
	for name, c := range map[string]struct{ needs, set, show string }{
		"nothing":  {show: interfaces + sysctls + routing},
		"nftables": {set: withRuleset, show: "nft -s list ruleset"},
		"handles": {show: withoutTableHandles, set: withRuleset + `nft add chain inet filter gone; nft add rule inet filter gone drop; nft delete chain inet filter gone
			for i in 1 2 3; do nft insert rule inet filter input tcp dport { $i, 9 } drop; nft add rule inet filter input index $((7 - i)) udp dport $i drop; done
			nft add chain inet filter young; nft add element inet filter verdicts { 7 : jump young }; nft add rule inet filter input accept`},
		"replaced": {
			show: "nft list ruleset",
			set: "nft add table t; nft add chain t a; nft add rule t a drop; nft add chain t b; " +
				"nft replace rule t a handle 2 jump b",
		},
		"sysctls": {
			set: "sysctl -w net.ipv4.ip_unprivileged_port_start=80 net.ipv4.ip_forward=1 " +
				"net.ipv4.conf.eth0.forwarding=0 net.ipv6.conf.eth0.disable_ipv6=0",
			show: "sysctl net.ipv4.ip_unprivileged_port_start net.ipv6.conf.eth0.disable_ipv6 " +
				"net.ipv4.conf.eth0.forwarding",
		},
		"usual sysctls": {
			show: sysctls, set: "sysctl -w net.ipv4.conf.default.rp_filter=2 net.ipv4.conf.lo.rp_filter=0",
		},
		"sysctls back at their defaults": {
			show: sysctls, set: "sysctl -w net.ipv4.neigh.eth0.retrans_time_ms=1000 net.mptcp.enabled=1 || :",
		},
		"sysctls with side effects": {
			show: sysctls, set: "sysctl -w net.ipv6.conf.default.stable_secret=::7 net.ipv4.ip_forward=1 " +
				"net.ipv6.conf.lo.addr_gen_mode=0",
		},
		"sysctls of several interfaces": {show: sysctls + routing, set: `ip link set eth0 down; ip link set eth0 name wan0 up
			ip link add left up type veth peer right; cd /proc/sys/net
			for s in ipv6/conf/all/disable_ipv6=1 ipv6/conf/lo/disable_ipv6=0 ipv6/conf/default/stable_secret=::7 \
				ipv6/conf/left/addr_gen_mode=1 ipv6/conf/left/mtu=1300 ipv4/ip_forward=1 ipv4/conf/default/forwarding=0 \
				ipv4/conf/all/accept_redirects=1 ipv4/conf/default/arp_ignore=2 ipv4/conf/wan0/arp_ignore=0 \
				ipv6/conf/all/forwarding=1 ipv6/conf/lo/forwarding=0 ipv4/neigh/wan0/base_reachable_time_ms=77000 \
				ipv4/neigh/wan0/retrans_time_ms=1000 ipv4/neigh/left/unres_qlen=7 ipv4/ipfrag_low_thresh=7000 \
				ipv4/ipfrag_high_thresh=8000 ipv4/ip_local_reserved_ports=$(seq -s, 20000 2 20800)
			do echo ${s#*=} >${s%=*}; done`},
		"link settings": {show: `ip -d link | grep -oE 'alias.*|altname.*|DYNAMIC'
			ip -d link | grep -oE '(group|qlen|brd|gso_max_size|cost|flood|mcast_igmp_version) [^ ]*'
			ip maddress | grep static; bridge fdb | grep ^02:07 | sort`, set: `
			ip link set eth0 alias uplink group 7 txqueuelen 777 gso_max_size 30000 dynamic on
			ip link property add dev eth0 altname wan altname outside; ip maddress add 01:00:5e:07:07:07 dev eth0
			ip link add br0 up type bridge mcast_igmp_version 3; ip link add left txqueuelen 7 type veth peer right txqueuelen 8
			ip link set left master br0 up; bridge link set dev left cost 77 mcast_flood off
			bridge fdb add 02:07:00:00:00:01 dev left master static; bridge fdb add 02:07:00:00:00:02 dev left master permanent`},
		"next hops": {show: "ip nexthop | sed 's/unbalanced_time [0-9.]*//';" + routing, set: `
			sysctl -w net.ipv6.conf.eth0.disable_ipv6=0; ip nexthop add id 9 dev eth0 proto zebra
			ip route add 203.0.113.1 nhid 9 scope link; ip nexthop add id 7 via 203.0.113.1 dev eth0
			ip nexthop add id 8 via 192.0.2.1 dev eth0 onlink; ip nexthop add id 2 group 7/8,3; ip nexthop add id 4 blackhole
			ip nexthop add id 3 group 7/8 type resilient buckets 8; ip nexthop add id 6 via fe80::1 dev eth0
			for i in 2 3 4 6 8; do ip route add 198.51.100.$i nhid $i; done; ip route add fd02::/64 nhid 6`},
		"tables": {show: "ip addrlabel | sort; ip neighbour show nud all | grep ^192 | sort;" +
			"ip xfrm policy getdefault; ip maddress | grep 239;" +
			routing, set: `ip addrlabel add prefix 2001:db8:7::/48 dev eth0 label 77; ip addrlabel del prefix fc00::/7 label 5
			ip neighbour add 192.0.2.9 lladdr 02:00:00:00:00:09 dev eth0 nud noarp
			ip neighbour add 192.0.2.8 lladdr 02:00:00:00:00:08 dev eth0 nud stale extern_learn proto zebra
			ip address add 239.1.1.7/32 dev eth0 autojoin
			ip xfrm policy setdefault fwd block; ip rule add pref 78 uidrange 5-9 table 77
			ip rule add pref 79 ipproto tcp dport 80 table 77; ip address add 192.0.2.77/32 dev eth0 valid_lft 600 preferred_lft 0`},
		"routing": {show: routing, set: `sysctl -w net.ipv6.conf.eth0.disable_ipv6=0
			ip address add 192.0.2.1/32 dev lo; ip address add 10.77.3.3/16 dev eth0 label eth0:1; ip address add fd01::2/64 dev eth0 nodad
			ip route add 203.0.113.1 dev eth0; ip route replace default via 203.0.113.1 mtu 1400; ip route add blackhole 198.51.100.0/24
			ip route add 172.16.0.0/12 table 7000 nexthop via 10.77.0.8 weight 2 nexthop via 10.77.0.9
			ip route add fd02::/64 via fd01::1 expires 600; ip route add unreachable fd03::/64
			ip rule add not fwmark 5 table 7000; ip -6 rule add iif absent table 8; ip rule add pref 100 table local; ip rule del pref 0
			ip neighbour add 10.77.0.8 lladdr 02:00:00:00:00:08 dev eth0`},
		"as NetworkManager": {show: "ip route", set: `ip address flush eth0; ip address add 10.77.1.1/16 dev eth0 noprefixroute
			ip route add 10.77.0.0/16 dev eth0 proto kernel src 10.77.1.1 metric 100; ip route add default via 10.77.0.1 metric 100`},
		"order": {show: routing, set: `sysctl -w net.ipv6.conf.eth0.disable_ipv6=0; for a in 10 11 12; do ip address add fd01::$a/64 dev eth0 nodad; done
			ip route add 192.0.2.0/24 via 10.77.0.8; ip route append 192.0.2.0/24 dev eth0; ip neighbour add proxy fd01::99 dev eth0`},
		"renamed": {show: routing, set: "ip link set eth0 down; ip link set eth0 name wan0 up"},
		"interfaces": {show: interfaces + routing + "; sysctl net.ipv4.conf.br0.proxy_arp", set: `ip link set eth0 mtu 1400
			ip link add left type veth peer right; ip link add br0 index 40 type bridge forward_delay 300; ip link add more link eth0 type macvlan mode bridge
			ip link set left master br0 up; bridge link set dev left isolated on; ip link set br0 up; sysctl -w net.ipv4.conf.br0.proxy_arp=1
			ip address add 172.17.0.1/16 dev br0; ip route add 172.18.0.0/16 via 172.17.0.2`},
		"modules": {needs: "ip link add type dummy", show: interfaces + routing + "; nft -s list ruleset", set: `ip link add vip up type dummy
			ip address add 192.0.2.1/32 dev vip; ip link add eth0.5 link eth0 up type vlan id 5
			nft 'table inet f { flowtable fast { hook ingress priority 0; devices = { eth0, vip }; }; chain c { type filter hook forward priority 0; flow add @fast; }; }'`},
		"iptables": {needs: hasLegacyTables, show: "ipset save | sed 's/timeout [0-9]*/timeout/' | sort; iptables-nft -S; iptables-legacy -S; iptables-legacy -t nat -S; ip6tables-legacy -S", set: `
			ipset create gone hash:ip; ipset create all list:set; ipset create banned hash:ip timeout 600 comment counters; ipset create many hash:net hashsize 8192
			ipset create ports bitmap:port range 1-1024; ipset add ports 22; ipset destroy gone; ipset add all banned; ipset add banned 192.0.2.9 comment ssh
			for i in $(seq 20); do seq -f "add many 10.$i.%g.0/24" 250; done | ipset restore
			iptables-nft -A INPUT -m set --match-set banned src -j DROP; iptables-nft -A OUTPUT -p tcp --dport 25 -m owner --uid-owner 33 -j REJECT
			iptables-legacy -N ssh; iptables-legacy -A ssh -m set --match-set many src -j DROP; iptables-legacy -A INPUT -p tcp --dport 22 -m state --state NEW -j ssh
			iptables-legacy -t nat -A POSTROUTING -j MASQUERADE; ip6tables-legacy -P INPUT DROP`},
	} {
		t.Run(name, func(t *testing.T) {
			if out, err := exec.Command("unshare", "--net", "sh", "-c", c.needs).CombinedOutput(); err != nil {
				t.Skipf("%s: %s", c.needs, out)
			}
			n, a, b := migrationPair(t, c.set)
			if found, err := n.Immovable(101, a.pid); err != nil || len(found) > 0 {
				t.Errorf("blockers: %q, %v", found, err)
			}
			was := a.sh(t, c.show)
			if err := b.restoreState(n, a.networkState(t, n), true); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(was, b.sh(t, c.show)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestRestoreAppliesAChangeThatTheCheckpointHasOvertaken(t *testing.T) {
	testenv.NeedRoot(t)
	n, a, b := migrationPair(t, "true")
	a.nic.Gateways = []netip.Addr{netip.MustParseAddr("10.77.0.254")}
	b.nic = a.nic
	if err := b.restoreState(n, a.networkState(t, n), true); err != nil {
		t.Fatal(err)
	}
	if routes := b.sh(t, "ip route"); !strings.Contains(routes, "default via 10.77.0.254") {
		t.Errorf("the routes are:\n%s", routes)
	}
}

// A NIC that was added later has another index in the next namespace, possibly that of an interface created inside.
func TestInterfacesWithOtherIndexes(t *testing.T) {
	testenv.NeedRoot(t)
	n, a, b := migrationPair(t,
		"ip link del eth0; ip link add br0 index 2 up type bridge; ip address add 172.17.0.1/16 dev br0")
	plug(t, n, 101, a, false)
	was := a.sh(t, routing)
	if err := b.restoreState(n, a.networkState(t, n), true); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(was, b.sh(t, routing)); diff != "" {
		t.Error(diff)
	}
}

func TestUnmigratableStateIsReported(t *testing.T) {
	testenv.NeedRoot(t)
	for want, script := range map[string]string{
		"vx (vxlan)":  "ip link add vx type vxlan id 5 dstport 4789",
		"tc":          "tc qdisc add dev eth0 root tbf rate 1mbit burst 10k latency 1s",
		"IPsec":       "ip xfrm policy add dst 192.0.2.0/24 dir out action block",
		"ipsets":      "for i in 1 2 3 4 5; do ipset create s$i hash:ip hashsize 1048576; done",
		"association": "ip xfrm state allocspi src 192.0.2.1 dst 192.0.2.2 proto esp",
		"encap":       "ip route add 192.0.2.0/24 encap ip id 1 dst 192.0.2.1 dev lo",
		"down":        "ip link set eth0 down",
		"token":       "ip token set ::7 dev eth0",
		"multicast entry": "ip link add br0 up type bridge; ip link set eth0 master br0; " +
			"bridge mdb add dev br0 port eth0 grp 239.1.1.1 permanent",
		"-m owner": "iptables-legacy -A OUTPUT -m owner --uid-owner 33 -j DROP",
		"NFTSet": "nft 'add table inet t; add set inet t s { type cgroupsv2; }; add chain inet t c; " +
			"add rule inet t c socket cgroupv2 level 2 @s drop'",
	} {
		t.Run(want, func(t *testing.T) {
			n, a, _ := migrationPair(t, script)
			if found, err := n.Immovable(101, a.pid); err != nil || len(found) != 1 ||
				!strings.Contains(found[0], want) {
				t.Errorf("blockers: %q, %v", found, err)
			}
		})
	}
}

// A rejected table fails a migration. On a resume it does not affect the other tables, and the saved state does not
// replace addresses that were assigned since.
func TestRejectedTable(t *testing.T) {
	testenv.NeedRoot(t)
	for _, whole := range []bool{true, false} {
		t.Run(fmt.Sprint("whole ", whole), func(t *testing.T) {
			n, a, b := migrationPair(t, withRuleset+"sysctl -w net.ipv6.conf.all.disable_ipv6=1")
			own := a.networkState(t, n)
			var all keepnet.Firewall
			if err := json.Unmarshal(own.Firewall, &all); err != nil {
				t.Fatal(err)
			}
			for i, s := range slices.Backward(all.Rules) {
				if s.Type == unix.NFT_MSG_NEWSET { // rules of the first table refer to them
					all.Rules = slices.Delete(all.Rules, i, i+1)
				}
			}
			own.Firewall, _ = json.Marshal(all)
			b.nic.Addresses = []netip.Prefix{
				netip.MustParsePrefix("10.77.1.9/16"), netip.MustParsePrefix("fd00:77::5/64"),
			}
			if err := b.restoreState(n, own, whole); whole != (err != nil) ||
				whole && !strings.Contains(err.Error(), "table filter") {
				t.Fatalf("got %v", err)
			} else if whole {
				return
			}
			if got := b.sh(t, "nft list tables"); got != "table ip off\ntable ip nat\n" {
				t.Errorf("it has %s", got)
			}
			if got := b.sh(t, routing); !strings.Contains(got, "eth0 10.77.1.9/16 fd00:77::5/64\n") ||
				!strings.Contains(got, "default via") {
				t.Errorf("it has not its new addresses: %s", got)
			}
		})
	}
}

// A kernel ignores the attributes that it does not know, and lacks the sysctls of a newer one.
func TestStateOfAnotherKernel(t *testing.T) {
	testenv.NeedRoot(t)
	unknown := []byte{8, 0, 200, 0, 1, 0, 0, 0}
	for want, change := range map[string]func(*layout, keepnet.Sysctls){
		"":           func(_ *layout, s keepnet.Sysctls) { s["-ipv4/newer"] = "1" },
		"ipv4/newer": func(_ *layout, s keepnet.Sysctls) { s["ipv4/newer"] = "1" },
		"changed an entry that `ip route`": func(l *layout, _ keepnet.Sysctls) {
			l.Listed["route"][0] = append(l.Listed["route"][0], unknown...)
		},
	} {
		t.Run(want, func(t *testing.T) {
			n, a, b := migrationPair(t, "ip route add 1.0.0.0/8 dev eth0")
			own := a.networkState(t, n)
			var saved layout
			var set keepnet.Sysctls
			if err := errors.Join(json.Unmarshal(own.Layout, &saved), json.Unmarshal(own.Settings, &set)); err != nil {
				t.Fatal(err)
			}
			change(&saved, set)
			own.Layout, _ = json.Marshal(saved)
			own.Settings, _ = json.Marshal(set)
			err := b.restoreState(n, own, true)
			if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

// Prepared rules may have been flushed since. A NIC must never exist without its anti-spoofing rules.
func TestPlugChecksPreparedRules(t *testing.T) {
	n, a := newNetwork(t, Config{Address: "10.77.0.1/16"}), newContainer(t, 1)
	if err := errors.Join(n.Prepare(101, []runtime.NIC{a.nic}), n.rules.SetPorts(101, nil)); err != nil {
		t.Fatal(err)
	}
	plug(t, n, 101, a, false)
	if out, err := exec.Command("nft", "list", "chain", "bridge", naming.Table,
		naming.Port(101, 0)).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestInterfacesWithoutPeersKeepCarrierAndLinkLocalAddress(t *testing.T) {
	n, a, b := migrationPair(t, `echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
		for name in fresh changed; do
			ip link add $name up type bridge
			until ip -6 addr show dev $name -tentative | grep -q fe80; do sleep 0.01; done
		done
		ip link set changed address 02:00:00:00:00:07`)
	const describe = `for name in fresh changed; do
		ip link show $name | grep -c LOWER_UP || true; ip -6 addr show dev $name | grep -o 'fe80[^ ]*'
	done`
	want := a.sh(t, describe)
	if err := b.restoreState(n, a.networkState(t, n), true); err != nil {
		t.Fatal(err)
	}
	if got := b.sh(t, describe); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
