package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func output(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// reconcile runs the loop until done accepts a report.
func reconcile(t *testing.T, n *Network, done func(runtime.NetworkReport) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	succeed(t, n.Reconciler().Run(ctx, func(r runtime.NetworkReport) {
		if ctx.Err() == nil && done(r) {
			cancel()
		}
	}))
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		t.Fatal("the expected report did not come")
	}
}

// repairOnce returns the repairs of one full comparison.
func repairOnce(t *testing.T, n *Network) (repairs string) {
	t.Helper()
	reconcile(t, n, func(r runtime.NetworkReport) bool {
		for _, d := range r.Repairs {
			repairs += d.Object + " " + d.Problem + "\n"
		}
		return true
	})
	return repairs
}

func wantNoRepairs(t *testing.T, n *Network, when string) {
	t.Helper()
	if repairs := repairOnce(t, n); repairs != "" {
		t.Errorf("%s, the loop has repaired:\n%s", when, repairs)
	}
}

// fullHost has an uplink, and containers on the LAN (101), routed (102), in an overlay (103) and asleep (104).
type fullHost struct {
	*Network
	routes                              runtime.Routes
	gateway, lan, routed, inner, asleep testContainer
}

type noEvents struct{}

func (noEvents) Wanted(int, string)        {}
func (noEvents) Undelivered(int, [][]byte) {}

func newFullHost(t *testing.T) *fullHost {
	t.Helper()
	testenv.NeedRoot(t)
	h := &fullHost{
		lan: newContainer(t, 1), routed: newRouted(t, 2), inner: newInner(t, 21, 3), asleep: newContainer(t, 4),
		gateway: newBehind(t, "up0", "10.77.0.9/16", "10.77.0.1/16"),
	}
	shell(t, "ip link set lo up; ip route add 10.60.0.0/16 via 10.77.0.9; ip link add other up type bridge")
	t.Cleanup(func() {
		shell(t, "ip link del other")
		dropTransit(t)
	})
	dropOverlayAfter(t, "21")
	dropOverlayAfter(t, "22")
	h.Network = newNetwork(t, Config{Uplink: "up0", Local: netip.MustParseAddr("10.77.0.1"), RunDir: t.TempDir()})
	exits := []runtime.Egress{egressOf(21, "10.21.0.0/24", "10.21.0.1"), egressOf(21, "fd21::/64", "fd21::1")}
	h.routes = runtime.Routes{
		Overlays: map[int][]runtime.RemoteNIC{21: {{
			ID: 200, MAC: "02:00:00:00:00:09", Addresses: parseAddrs("10.21.0.9"),
			Host: netip.MustParseAddr("10.77.0.9"),
		}}},
		Exits: exits, OverlayPools: map[int][]netip.Prefix{21: {exits[0].Pool, exits[1].Pool}},
		Routed: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")},
	}
	h.routes.Overlays[22] = nil // it has no NAT
	h.routes.OverlayPools[22] = []netip.Prefix{
		netip.MustParsePrefix("10.23.0.0/24"), netip.MustParsePrefix("fd22::/64"),
	}
	h.routes.Self.MAC = "02:00:00:00:00:aa"
	succeed(t, h.SetRoutes(h.routes))
	t.Cleanup(func() { succeed(t, h.SetRoutes(runtime.Routes{})) })
	plug(t, h.Network, 101, h.lan, false)
	plug(t, h.Network, 102, h.routed, false)
	plug(t, h.Network, 103, h.inner, false)
	h.StandIns().Notify(noEvents{})
	succeed(t, h.StandIns().Begin(104, []runtime.NIC{h.asleep.nic}, &runtime.OpenPorts{}))
	return h
}

func TestChangesAreRepaired(t *testing.T) {
	h := newFullHost(t)
	wantNoRepairs(t, h.Network, "after the requests")
	for _, c := range []struct{ change, repair string }{
		{"ip link del vzbr0", "route to 10.60.0.0/16 is missing"},
		{"ip link del vzbr0; ip link add vzbr0 type bridge", "interface vz101 is not a port of vzbr0"},
		{"ip link set vzbr0 down", "proxy neighbour 203.0.113.2 on vzbr0 is missing"},
		{"ip link set vzbr0 type bridge stp_state 1", "interface vzbr0 has other bridge options"},
		{"ip link set vzbr0 mtu 1300", "interface vzbr0 has the MTU 1300"},
		{"bridge fdb del $(cat /sys/class/net/vzbr0/address) dev vzbr0 self", "on vzbr0 is missing"},
		{"bridge fdb replace $(cat /sys/class/net/vzo21/address) dev vz103 master static", "on vzo21 was changed"},
		{"bridge fdb del 02:00:00:00:00:aa dev vzx21 master", "02:00:00:00:00:aa on vzx21 is missing"},
		{"ip link set up0 master other", "interface up0 is not a port of vzbr0"},
		{"ip addr add 10.77.0.1/16 dev up0", "interface up0 has addresses that belong on vzbr0"},
		{"ip link del vz101", "interface vz101 is missing"},
		{"ip link set vz101 down; ip link set vz101 name x", "interface vz101 was renamed to x"},
		{"bridge link set dev vz101 state 0", "interface vz101 is disabled in vzbr0"},
		{"bridge link set dev vz102 isolated off", "interface vz102 has other bridge options"},
		{"ip link set vz101 mode dormant state dormant", "interface vz101 is dormant"},
		{"ip link set vzs104 mode dormant state dormant", "interface vzs104 is dormant"},
		{"ip link set vzx21 state dormant", "interface vzx21 is dormant"},
		{"tc qdisc add dev vz101 root pfifo limit 0", "qdisc pfifo on vz101 should not exist"},
		{"tc qdisc add dev vzs104 root pfifo limit 0; tc qdisc add dev vzbr0 root pfifo", "on vzs104 should not exist"},
		{"tc qdisc add dev vzx21 root tbf rate 1kbit burst 2k limit 2k", "qdisc tbf on vzx21 should not exist"},
		{"ip link set vzo21 arp off", "interface vzo21 has ARP turned off"},
		{"ip link del vzs104", "interface vzs104 is missing"},
		{"ip link del vzr0; ip link del vzrk1", "route to 203.0.113.2/32 is missing"},
		{"ip route replace 203.0.113.2 dev other metric 102", "route to 203.0.113.2/32 is missing"},
		{"ip link del vzo21", "address fd21::1/64 on vzo21 is missing"},
		{"ip link del vzo22", "route to fd22::/64 in table 7653 is missing"},
		{"ip link set vzo21 address 02:00:00:00:00:77", "neighbour 10.21.0.9 on vzo21 is missing"},
		{"ip link set vzx21 type vxlan local 10.77.0.2", "interface vzx21 was changed"},
		{"bridge fdb replace 02:00:00:00:00:09 dev vzx21 dst 10.77.0.8", "02:00:00:00:00:09 on vzx21 was changed"},
		{"ip addr add 10.22.0.1/24 dev vzo21", "address 10.22.0.1/24 on vzo21 should not exist"},
		{"ip route del 10.21.0.0/24", "route to 10.21.0.0/24 is missing"},
		{
			"ip rule del pref 7653; ip rule add pref 7653 table 7653 from " + runtime.Resolver(true).String(),
			"routing rule 7653",
		},
		{"echo 0 >/proc/sys/net/ipv4/conf/vzr0/forwarding", "sysctl net.ipv4.conf.vzr0.forwarding was changed"},
		{"nft flush ruleset", "is missing"},
	} {
		shell(t, c.change)
		if repairs := repairOnce(t, h.Network); !strings.Contains(repairs, c.repair) {
			t.Errorf("%s: want %q among the repairs:\n%s", c.change, c.repair, repairs)
		}
		wantNoRepairs(t, h.Network, "after the repair of '"+c.change+"'")
	}
	for _, pair := range [][2]testContainer{{h.gateway, h.lan}, {h.lan, h.routed}, {h.inner, h.gateway}} {
		if !pair[0].reaches(t, pair[1], soon) {
			t.Errorf("%s does not reach %s", pair[0].addr(), pair[1].addr())
		}
	}
}

func TestNextAgentRepairsButKeepsHeldPortsClosed(t *testing.T) {
	h := newFullHost(t)
	succeed(t, h.Close(102))
	wantNoRepairs(t, restarted(t, h.Network), "after a restart")

	shell(t, "ip link del vzbr0; ip link del vz103; ip link set vz102 arp on master vzr0")
	next := restarted(t, h.Network)
	if repairs := repairOnce(t, next); !strings.Contains(repairs, "interface vzbr0 is missing") {
		t.Errorf("the bridge is not among the repairs:\n%s", repairs)
	}
	if !h.gateway.reaches(t, h.lan, soon) || output(t, "ip route show 10.60.0.0/16") == "" {
		t.Error("the bridge has not got back its ports and routes")
	}
	if !exists("vz103/master") {
		t.Error("a deleted NIC was not plugged again")
	}
	if exists("vz102/master") || next.answersFor(t, h.routed.nic.Addresses[0].Addr()) {
		t.Error("a held container is connected")
	}
}

func TestCloseWinsOverRepairs(t *testing.T) {
	n := newNetwork(t, Config{})
	m := newContainer(t, 1)
	plug(t, n, 101, m, false)
	for range 10 {
		shell(t, "ip link set vz101 nomaster")
		closed := wait.Async(func() error { return n.Close(101) })
		repairOnce(t, n)
		if succeed(t, closed()); exists("vz101/master") {
			t.Fatal("a closed port is in its bridge")
		}
		succeed(t, n.Open(101, []runtime.NIC{m.nic}))
	}
}

func TestContainerWithALostLeaseStaysDisconnected(t *testing.T) {
	n := newNetwork(t, Config{RunDir: t.TempDir()})
	plug(t, n, 101, newContainer(t, 1), false)
	lease(t, n, 101, time.Hour)
	shell(t, "ip link del vzbr0; ip link del vz101") // with all filters that keep the leases
	next := restarted(t, n)
	if repairOnce(t, next); exists("vz101") {
		t.Fatal("it was connected without a fence")
	}
	lease(t, next, 101, time.Hour)
	if repairOnce(t, next); !exists("vz101/master") {
		t.Error("it was not connected under its next lease")
	}
}

func TestDisconnectedPortStaysDormantWithoutALease(t *testing.T) {
	n := newNetwork(t, Config{RunDir: t.TempDir()})
	plug(t, n, 101, newContainer(t, 1), false)
	succeed(t, n.Leases().Disconnect(101))
	for _, agent := range []*Network{n, restarted(t, n)} {
		succeed(t, agent.fence.Activate("vz101"))
		wantNoRepairs(t, agent, "after Disconnect")
		output(t, "ip link show vz101 | grep 'mode DORMANT'")
	}
}

// wantFault waits for a fault.
func wantFault(t *testing.T, n *Network, fault string) {
	t.Helper()
	matches := func(d runtime.NetworkDifference) bool { return d.Object+" "+d.Problem == fault }
	reconcile(t, n, func(r runtime.NetworkReport) bool { return slices.ContainsFunc(r.Faults, matches) })
}

func TestDormantInterfacesThatMustStayAreReported(t *testing.T) {
	h := newFullHost(t)
	shell(t, "ip link set vz101 mode dormant state dormant; ip link set up0 mode dormant state dormant")
	next := restarted(t, h.Network)
	wantFault(t, next, "interface vz101 is dormant")
	wantFault(t, next, "interface up0 is dormant")

	succeed(t, next.Unplug(101))
	plug(t, next, 101, newContainer(t, 1), false)
	if next.fence.Disconnected(101) {
		t.Error("a restart does not connect the container")
	}
}

func TestInterfacesOfRemovedNetworksAreDeleted(t *testing.T) {
	h := newFullHost(t)
	want := func(when, names string) {
		t.Helper()
		got := output(t, "ls /sys/class/net | grep -E '^vz([ox]2[1-3]$|r)' | xargs")
		if strings.TrimSpace(got) != names {
			t.Errorf("%s, the host has %q, want %q", when, got, names)
		}
	}
	shell(t, "ip link add vzo23 type bridge") // of another program
	t.Cleanup(func() { shell(t, "ip link del vzo23") })
	succeed(t, h.Unplug(102))
	next := restarted(t, h.Network)
	succeed(t, next.SetRoutes(runtime.Routes{Segments: []runtime.Segment{{Routed: true}}}))
	want("while a container uses one", "vzo21 vzo23 vzr0 vzrk0 vzrk1 vzx21")
	succeed(t, next.SetRoutes(runtime.Routes{}), next.Unplug(103))
	wantNoRepairs(t, next, "after the removal")
	want("in the end", "vzo23")
}

func TestDetours(t *testing.T) {
	h := newFullHost(t)
	view, err := rtnl.Open()
	succeed(t, err)
	defer view.Close()
	detours := func() (all string) {
		view.Reset()
		for id := range h.state.Inputs().Containers {
			for address, bridge := range h.state.Inputs().Destinations(id) {
				all += view.Detour(address, bridge)
			}
		}
		return all
	}
	const rejected = "a blackhole, unreachable or prohibit route or rule"
	undo := strings.NewReplacer(" add ", " del ", " prepend ", " del ")
	for change, want := range map[string]string{
		"ip route prepend 10.21.0.0/24 dev other":   "the route to 10.21.0.0/24 on other",
		"ip route add 10.21.0.0/25 via 10.77.0.9":   "the route to 10.21.0.0/25 on vzbr0",
		"ip route add 10.21.0.128/25 via 10.77.0.9": "",
		"ip route add fd21::/80 dev other":          "the route to fd21::/80 on other",
		"ip route add blackhole 203.0.113.2":        rejected,
		"ip route add unreachable fd21::3":          rejected,
		"ip addr add 10.21.0.3/32 dev lo":           "a local address on lo",

		"ip route add default dev other table 9; ip rule add to 10.21.0.3 table 9": "the route to 0.0.0.0/0 " +
			"in table 9 on other",
	} {
		shell(t, change)
		if got := detours(); got != want {
			t.Errorf("%s: got %q, want %q", change, got, want)
		}
		shell(t, undo.Replace(change))
	}
	succeed(t, h.Close(102))
	shell(t, "ip route add 203.0.113.2 dev other; ip route del 10.21.0.0/24")
	if got := detours(); got != "" {
		t.Errorf("with a held container and a missing route: got %q", got)
	}
}

func TestDetourIsAFault(t *testing.T) {
	testenv.NeedLong(t)
	h := newFullHost(t)
	shell(t, "ip route add 10.21.0.0/25 dev other")
	removed := false
	reconcile(t, h.Network, func(r runtime.NetworkReport) bool {
		if !removed && strings.Contains(fmt.Sprint(r.Faults), "routing into vzo21 is overridden for 10.21.0.3") {
			shell(t, "ip route del 10.21.0.0/25")
			removed = true
		}
		return removed && len(r.Faults) == 0
	})
}

func TestAdministratorsBridgeIsWaitedFor(t *testing.T) {
	testenv.NeedRoot(t)
	const ifup = "ip link add vzbr0 up type bridge"
	shell(t, ifup)
	n := newNetwork(t, Config{RunDir: t.TempDir()})
	plug(t, n, 101, newContainer(t, 1), false)
	shell(t, "ip link del vzbr0")
	restored := false
	reconcile(t, restarted(t, n), func(r runtime.NetworkReport) bool {
		if !restored && strings.Contains(fmt.Sprint(r.Faults), "interface vzbr0 is missing") {
			shell(t, ifup)
			restored = true
		}
		return restored && len(r.Faults) == 0
	})
	if !exists("vz101/master") || output(t, "cat /sys/class/net/vzbr0/bridge/multicast_snooping") != "1\n" {
		t.Error("the port has not joined the bridge, or the bridge was changed")
	}
}

func TestHostBecomesARouterWithoutAReboot(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedRoot(t)
	shell(t, "echo 0 >/proc/sys/net/ipv4/ip_forward")
	h := newFullHost(t)
	output(t, "nft list tables | grep transit")
	shell(t, "nft list tables | sed -n '/transit/s/^/delete /p' | nft -f -; rm "+h.conf.RunDir+"/host.json")
	next := restarted(t, h.Network)
	succeed(t, next.SetRoutes(h.routes))
	wantNoRepairs(t, next, "on a router")
	if strings.Contains(output(t, "nft list tables"), "transit") {
		t.Error("forwarding is restricted again")
	}
}

func TestUplinkByItsAlternativeName(t *testing.T) {
	testenv.NeedRoot(t)
	newBehind(t, "up0", "10.77.0.9/16", "10.77.0.1/16")
	shell(t, "ip link property add dev up0 altname enp0s3")
	n := newNetwork(t, Config{Uplink: "enp0s3"})
	wantNoRepairs(t, n, "after the setup")
	if !exists("up0/master") || n.uplink(runtime.Segment{}) != "up0" {
		t.Error("the uplink is not in the bridge under its own name")
	}
}

func TestLostCarrierIsAFault(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedRoot(t)
	shell(t, "ip link add up0 type veth peer name switch0")
	t.Cleanup(func() { shell(t, "ip link del up0") })
	restored := false
	reconcile(t, newNetwork(t, Config{Uplink: "up0"}), func(r runtime.NetworkReport) bool {
		if strings.Contains(fmt.Sprint(r.Faults), "interface up0 has no carrier") {
			shell(t, "ip link set switch0 up")
			restored = true
		}
		return restored && len(r.Faults) == 0
	})
}

// Each change must be noticed long before the next full comparison.
func TestChangesAreNoticed(t *testing.T) {
	testenv.NeedLong(t)
	h := newFullHost(t)
	changes := []string{
		"ip link set vz101 down", "ip link set vz101 nomaster", "ip neigh del 10.21.0.9 dev vzo21",
		"bridge fdb del 02:00:00:00:00:09 dev vzx21", "ip neigh del proxy 203.0.113.2 dev vzbr0",
		"echo 80 >/proc/sys/net/ipv4/neigh/vzbr0/proxy_delay", "ip -6 rule del pref 7653",
	}
	reconcile(t, h.Network, func(runtime.NetworkReport) bool {
		if len(changes) == 0 {
			return true
		}
		change := exec.Command("sh", "-c", "sleep 2; "+changes[0]) // after the round that the last repair has caused
		go change.Run()                                            //nolint:errcheck // the report would be missing
		changes = changes[1:]
		return false
	})
}
