package network

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// remoteHost is a host without a cluster. An administrator is connected to it through its gateway.
type remoteHost struct {
	*Network
	client, server net.Conn
}

func newRemoteHost(t *testing.T) remoteHost {
	t.Helper()
	testenv.NeedPrograms(t, "ip", "nft")
	gateway := newBehind(t, "up0", "10.66.0.1/24", "10.66.0.11/24")
	shell(t, `ip addr add 10.66.0.12/24 dev up0; ip addr add fd66::11/64 dev up0 nodad; ip route add default via 10.66.0.1
		ip route add 10.68.0.1 dev up0; ip route add 10.67.0.0/24 via 10.68.0.1; ip route add 10.69.0.0/24 via 10.66.0.1 table 7`)
	h := remoteHost{Network: newNetwork(t, Config{Deferred: true})}
	ln, err := net.Listen("tcp", "10.66.0.11:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if err := InNamespace(gateway.pid, func() error {
		lo, _ := netlink.LinkByName("lo")
		if err := netlink.AddrAdd(lo, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("10.77.3.4/32"))}); err != nil {
			return err
		}
		h.client, err = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(10, 77, 3, 4)}}).Dial("tcp",
			ln.Addr().String())
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if h.server, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.client.Close(); h.server.Close() })
	return h
}

func (h remoteHost) connect(t *testing.T) (saved runtime.Rollback, err error) {
	err = h.Connect(t.Context(), runtime.Attachment{Bridge: "vzbr0", Uplink: "up0"}, func(r runtime.Rollback) error {
		raw, _ := json.Marshal(r)
		return json.Unmarshal(raw, &saved)
	})
	return saved, err
}

func (h remoteHost) checkSession(t *testing.T) {
	t.Helper()
	for _, way := range [][2]net.Conn{{h.client, h.server}, {h.server, h.client}} {
		_ = way[1].SetDeadline(time.Now().Add(20 * time.Second))
		_, _ = way[0].Write([]byte("x"))
		if _, err := io.ReadFull(way[1], make([]byte, 1)); err != nil {
			t.Fatalf("the session is cut off: %v\n%s", err, shell(t, "ip addr; ip route"))
		}
	}
}

// addressesAndRoutes lists the test's addresses and routes, with their interfaces.
func addressesAndRoutes(t *testing.T) string {
	t.Helper()
	return shell(t,
		`{ ip -o addr | awk '{print $2, $4}'; ip route show table all; `+
			`} | grep -E '10\.6[6-9]\.|fd66' | sed 's/ linkdown//' | sort`)
}

func TestConnectKeepsTheSession(t *testing.T) {
	testenv.NeedRoot(t)
	h := newRemoteHost(t)
	before := addressesAndRoutes(t)
	if bridge, _ := find("vzbr0"); bridge != nil {
		t.Fatal("a host without a cluster has got a bridge")
	}
	r, err := h.connect(t)
	if err != nil {
		t.Fatal(err)
	}
	h.checkSession(t)
	if got := addressesAndRoutes(t); got != strings.ReplaceAll(before, "up0", "vzbr0") {
		t.Errorf("before:\n%swith the bridge:\n%s", before, got)
	}
	if err := h.Undo(r); err != nil {
		t.Fatal(err)
	}
	h.checkSession(t)
	if got := addressesAndRoutes(t); got != before {
		t.Errorf("before:\n%safter undo:\n%s", before, got)
	}
}

func TestConnectRollsBackWithoutGateway(t *testing.T) {
	testenv.NeedRoot(t)
	h := newRemoteHost(t)
	before := addressesAndRoutes(t)
	shell(t,
		`nft 'add table bridge deaf; add chain bridge deaf in { type filter hook input priority 0; policy drop; }'`)
	defer shell(t, "nft delete table bridge deaf")

	r, err := h.connect(t)
	if err == nil || !strings.Contains(err.Error(), "10.66.0.1 stopped answering") {
		t.Errorf("got %v", err)
	}
	if err := h.Undo(r); err != nil {
		t.Fatal(err)
	}
	h.checkSession(t)
	if bridge, _ := find("vzbr0"); bridge != nil || addressesAndRoutes(t) != before {
		t.Errorf("bridge %v; before:\n%safter:\n%s", bridge, before, addressesAndRoutes(t))
	}
}

func TestSurvey(t *testing.T) {
	testenv.NeedRoot(t)
	h := newRemoteHost(t)
	if err := unix.Mount("tmpfs", "/run", "tmpfs", 0, ""); err != nil { // hides the machine's network manager
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount("/run", unix.MNT_DETACH) })
	survey := func() (runtime.Survey, runtime.Interface) {
		s, err := h.Survey()
		if err != nil {
			t.Fatal(err)
		}
		return s, s.Interfaces[slices.IndexFunc(s.Interfaces,
			func(i runtime.Interface) bool { return i.Name == "up0" })]
	}
	s, up := survey()
	for _, want := range []string{"10.77.3.4/32", "10.69.0.0/24"} {
		if !slices.Contains(s.Used, netip.MustParsePrefix(want)) {
			t.Errorf("%s is not among %v", want, s.Used)
		}
	}
	if len(up.Addresses) != 3 || len(up.Gateways) != 1 || up.Firewall != "" || up.Manager != "" {
		t.Errorf("a static interface: %+v", up)
	}
	shell(t, `ip addr change 10.66.0.11/24 dev up0 valid_lft 3600 preferred_lft 3600
		nft 'add table inet own; add chain inet own in; add rule inet own in iifname up0 accept'`)
	defer shell(t, "nft delete table inet own")
	if _, up = survey(); up.Manager != "a DHCP client" || up.Firewall != "the nftables table own" {
		t.Errorf("with a lease and a firewall: %+v", up)
	}
	shell(t, "nft add rule inet own in iifname vzbr0 accept")
	if _, up = survey(); up.Firewall != "" {
		t.Errorf("with rules for the bridge: %+v", up)
	}
}

func TestUndoAfterCrash(t *testing.T) {
	testenv.NeedRoot(t)
	h := newRemoteHost(t)
	shell(t, "ip route add fd67::/64 via fd66::1; ip route add 10.67.1.0/24 via 10.66.0.1 src 10.66.0.12 metric 5")
	before := addressesAndRoutes(t)
	for last := range 5 {
		r, err := h.rollback(runtime.Attachment{Bridge: "vzbr0", Uplink: "up0"})
		if err != nil {
			t.Fatal(err)
		}
		shell(t, "ip link add vzbr0 address $(cat /sys/class/net/up0/address) up type bridge")
		bridge, err := find("vzbr0")
		if err != nil {
			t.Fatal(err)
		}
		up, _ := find("up0")
		own, _ := addressingOf(up)
		for _, step := range []func() error{
			func() error { return own.addAddresses(bridge) }, func() error { return netlink.LinkSetMaster(up, bridge) },
			func() error { return own.addRoutes(bridge) }, func() error { return own.removeAddresses(up) },
		}[:last] {
			if err := step(); err != nil {
				t.Fatal(err)
			}
		}
		restarted, _ := New(Config{Deferred: true})
		for range 2 {
			if err := restarted.Undo(r); err != nil || addressesAndRoutes(t) != before {
				t.Fatalf("step %d: %v; before:\n%safter:\n%s", last, err, before, addressesAndRoutes(t))
			}
		}
		h.checkSession(t)
	}
}

func TestSurveyFindsLinkLocalSession(t *testing.T) {
	testenv.NeedRoot(t)
	gateway := newBehind(t, "up0", "fe80::1/64", "10.66.0.11/24")
	shell(t, "ip addr add fe80::11/64 dev up0 nodad")
	up, _ := find("up0")
	if peer := linkLocalPeer(up, tcpConnections()); peer.IsValid() {
		t.Errorf("without a session: %s", peer)
	}
	ln, err := net.Listen("tcp6", "[::]:0") // with "tcp", Go uses IPv4 if lo was down at its first socket
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	var client net.Conn
	if err := InNamespace(gateway.pid, func() error {
		eth0, err := netlink.LinkByName("eth0")
		if err == nil {
			client, err = net.Dial("tcp",
				fmt.Sprintf("[fe80::11%%%d]:%d", eth0.Attrs().Index, ln.Addr().(*net.TCPAddr).Port))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	if peer := linkLocalPeer(up, tcpConnections()); !peer.IsLinkLocalUnicast() {
		t.Errorf("with a session: %s", peer)
	}
}

func TestManager(t *testing.T) {
	for _, c := range []struct{ file, text, want string }{
		{"NetworkManager/devices/2", "[device]\nmanaged=true\n", "NetworkManager"},
		{"NetworkManager/devices/2", "[device]\nmanaged=false\n", ""},
		{"systemd/netif/links/2", "ADMIN_STATE=configured\n", "systemd-networkd"},
		{"systemd/netif/links/2", "ADMIN_STATE=unmanaged\n", ""},
		{"systemd/netif/links/3", "ADMIN_STATE=configured\n", ""},
	} {
		run := t.TempDir()
		_ = os.MkdirAll(filepath.Join(run, filepath.Dir(c.file)), 0o755)
		if err := os.WriteFile(filepath.Join(run, c.file), []byte(c.text), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := manager(run, &netlink.LinkAttrs{Index: 2, Name: "up0"}, nil, nil); got != c.want {
			t.Errorf("%s with %q: got %q", c.file, c.text, got)
		}
	}
}

func TestOverlayFitsTheUnderlay(t *testing.T) {
	testenv.NeedRoot(t)
	newBehind(t, "up0", "10.66.0.1/24", "10.66.0.11/24")
	shell(t, "ip link set up0 mtu 1400")
	n := newNetwork(t, Config{Local: netip.MustParseAddr("10.66.0.11")})
	bridge, err := n.segment(runtime.Segment{VNI: 998})
	defer shell(t, "ip link del vzx998; ip link del vzo998")
	if err != nil || bridge.Attrs().MTU != 1330 {
		t.Errorf("%+v, %v", bridge, err)
	}
}
