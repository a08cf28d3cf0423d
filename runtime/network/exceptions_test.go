package network

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
)

func prefixList(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

// dropped returns the counts of container 101 by reason.
func dropped(t *testing.T, n *Network) map[runtime.DropReason]runtime.Drop {
	t.Helper()
	all, err := n.Drops()
	if err != nil {
		t.Fatal(err)
	}
	byReason := map[runtime.DropReason]runtime.Drop{}
	for _, d := range all[101] {
		byReason[d.Reason] = d
	}
	return byReason
}

func TestExceptionsAndDropCounters(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	a, b := newContainer(t, 1), newContainer(t, 2)
	a.nic.Addresses = append(a.nic.Addresses, netip.MustParsePrefix("fd00:77::1/64"))
	plug(t, n, 101, a, false)
	plug(t, n, 102, b, false)
	f, passes, ip := frames{a}, watchFrames(t, a, b), netip.MustParseAddr
	mac, _ := net.ParseMAC(a.nic.MAC)
	other := net.HardwareAddr{0, 0, 0x5e, 0, 1, 51}
	from := func(address string) []byte {
		forged := f
		forged.nic.Addresses = slices.Repeat([]netip.Prefix{netip.PrefixFrom(ip(address), 8)}, 2)
		if ip(address).Is4() {
			return forged.ip4(0, nil, datagram(9, 9))
		}
		return forged.ip6(unix.IPPROTO_UDP, datagram(9, 9))
	}
	// A level allows the frames of all lower ones.
	const strict, subnets, everywhere, off = 0, 1, 2, 3
	cases := []struct {
		name    string
		frame   []byte
		level   int
		reason  runtime.DropReason
		address string
	}{
		{"its own address", from("10.77.1.1"), strict, "", ""},
		{"a routed packet", from("10.8.0.2"), subnets, runtime.DropSource, "10.8.0.2"},
		{"a routed IPv6 packet", from("fd08::2"), subnets, runtime.DropSource, "fd08::2"},
		{"ARP for a virtual address", arpFrame(1, mac, ip("10.77.9.9")), subnets, runtime.DropClaim, "10.77.9.9"},
		{"an advertisement in a subnet", advertisement(mac, ip("fd08::2")), subnets, runtime.DropClaim, "fd08::2"},
		{"a packet next to a subnet", from("10.8.1.2"), everywhere, runtime.DropSource, "10.8.1.2"},
		{"an IPv6 packet next to a subnet", from("fd09::2"), everywhere, runtime.DropSource, "fd09::2"},
		{"ARP for the gateway", arpFrame(1, mac, ip("10.77.0.9")), off, runtime.DropClaim, "10.77.0.9"},
		{"an advertisement of a neighbour", advertisement(mac, ip("fd09::2")), off, runtime.DropClaim, "fd09::2"},
		{"another MAC", arpFrame(1, other, ip("10.77.1.1")), off, runtime.DropMAC, ""},
		{"an offer", f.ip4(0, nil, datagram(67, 68, 2)), off, runtime.DropDHCPServer, ""},
		{"a router advertisement", f.ip6(unix.IPPROTO_ICMPV6, datagram(134<<8, 0)), off, runtime.DropRouter, ""},
		{"another protocol", f.ether(unix.ETH_P_802_EX1, datagram(1, 2)), off, runtime.DropProtocol, ""},
	}
	for _, level := range []int{strict, subnets, everywhere, off, strict} {
		nic := a.nic
		if nic.Unfiltered = level == off; level >= subnets {
			nic.Claims = prefixList("10.8.0.0/24", "10.77.9.9/32", "fd08::/64")
			nic.Sources = nic.Claims
		}
		if level >= everywhere {
			nic.Sources = slices.Concat(nic.Claims, prefixList("0.0.0.0/0", "::/0"))
		}
		if err := n.Change(101, a.pid, []runtime.NIC{nic}); err != nil {
			t.Fatal(err)
		}
		for _, c := range cases {
			if err := n.rules.ForgetDroppedAddresses(101); err != nil {
				t.Fatal(err)
			}
			before, want := dropped(t, n)[c.reason], level >= c.level
			if passes(c.frame) != want {
				t.Errorf("at level %d, %s passes: %v", level, c.name, !want)
			}
			address, _ := netip.ParseAddr(c.address)
			if after := dropped(t, n)[c.reason]; want && after != before ||
				!want && (after.Frames != before.Frames+1 || after.Address != address) {
				t.Errorf("at level %d, %s changed %+v to %+v", level, c.name, before, after)
			}
		}
	}
	if err := n.Setup(t.Context()); err != nil || len(dropped(t, n)) != 6 {
		t.Errorf("a new agent finds %v: %v", dropped(t, n), err)
	}
	if err := errors.Join(n.Unplug(101), n.Forget(101)); err != nil || len(dropped(t, n)) > 0 {
		t.Errorf("%v remains: %v", dropped(t, n), err)
	}
}

// TestOwnMACsAreRestoredAndAnnounced moves a changed MAC, and the macvlans of a VRRP master and backup.
func TestOwnMACsAreRestoredAndAnnounced(t *testing.T) {
	n := newNetwork(t, Config{})
	client, source, target := newContainer(t, 1), newContainer(t, 2), newContainer(t, 2)
	source.nic.Unfiltered = true
	nics := []runtime.NIC{source.nic}
	plug(t, n, 101, client, false)
	plug(t, n, 102, source, false)
	changed, master, backup := net.HardwareAddr{2, 1, 0, 0, 0, 1}, net.HardwareAddr{2, 1, 0, 0, 0, 2},
		net.HardwareAddr{2, 1, 0, 0, 0, 3}
	if err := InNamespace(source.pid, func() error {
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		macvlan := func(name string, mac net.HardwareAddr) netlink.Link {
			l := &netlink.Macvlan{LinkAttrs: netlink.NewLinkAttrs(), Mode: netlink.MACVLAN_MODE_BRIDGE}
			l.Name, l.ParentIndex, l.HardwareAddr = name, eth0.Attrs().Index, mac
			err = errors.Join(err, netlink.LinkAdd(l), keepnet.Tune(name, nil), netlink.LinkSetUp(l))
			return l
		}
		macvlan("backup", backup)
		virtual := macvlan("master", master)
		return errors.Join(err, netlink.LinkSetHardwareAddr(eth0, changed),
			netlink.AddrAdd(virtual, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("10.77.9.9/32"))}))
	}); err != nil {
		t.Fatal(err)
	}
	own, err := n.SaveState(102, source.pid, nics)
	if err := errors.Join(err, n.Unplug(102), n.Plug(103, target.pid, nics, true),
		n.RestoreState(103, target.pid, nics, own, true)); err != nil {
		t.Fatal(err)
	}
	heard := client.packetSocket(t)
	pinToOneCPU(t)
	if err := n.Open(103, nics); err != nil {
		t.Fatal(err)
	}
	n.AnnounceOwn(103, target.pid, nics)
	want := map[string]string{"10.77.1.2": changed.String(), "10.77.9.9": master.String()}
	for missing, frame := maps.Clone(want), make([]byte, 2000); len(missing) > 0; {
		size, _, err := unix.Recvfrom(heard, frame, 0)
		if err != nil && !errors.Is(err, unix.EINTR) {
			t.Fatalf("no announcement of %v: %v", missing, err)
		}
		if err == nil && isARP(frame[:size]) {
			address, mac := net.IP(frame[28:32]).String(), net.HardwareAddr(frame[6:12]).String()
			if delete(missing, address); want[address] != mac {
				t.Errorf("%s was announced with the MAC %s", address, mac)
			}
		}
	}
}
