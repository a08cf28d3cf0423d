package network

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Data that arrives during the downtime is buffered and is answered as soon as it is replayed, without a retransmission
// or address resolution. That includes segments with pending segmentation and checksum offloads.
func TestBufferedPacketsAreReplayed(t *testing.T) {
	testenv.NeedRoot(t)
	for peer, addr := range map[string]string{"10.77.0.9/16": "10.77.1.1/16", "fd77::9/64": "fd77::1:1/64"} {
		t.Run(addr, func(t *testing.T) {
			testReplay(t, netip.MustParsePrefix(peer), netip.MustParsePrefix(addr), "vzup0")
		})
		t.Run(addr+" in a bridge of the system", func(t *testing.T) {
			testReplay(t, netip.MustParsePrefix(peer), netip.MustParsePrefix(addr), "")
		})
	}
}

func testReplay(t *testing.T, peer, addr netip.Prefix, uplink string) {
	lan := newContainer(t, 0)
	peers := netlink.NewLinkAttrs()
	peers.Name = "vzup0"
	mac := net.HardwareAddr{2, 0, 10, 77, 0, 9}
	up := &netlink.Veth{
		LinkAttrs: peers, PeerName: "eth0", PeerNamespace: netlink.NsPid(lan.pid), PeerHardwareAddr: mac,
	}
	if err := netlink.LinkAdd(up); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = netlink.LinkDel(up) })
	outside := lan.nic
	outside.MAC, outside.Addresses, outside.Gateways = mac.String(), []netip.Prefix{peer}, nil
	if err := InNamespace(lan.pid, func() error { return configure([]runtime.NIC{outside}) }); err != nil {
		t.Fatal(err)
	}
	n := newNetwork(t, Config{Uplink: "vzup0"})
	n.conf.Uplink = uplink // as far as it is known
	ct := newContainer(t, 1)
	ct.nic.Addresses, ct.nic.Gateways = []netip.Prefix{addr}, nil
	plug(t, n, 101, ct, false)
	var ln net.Listener
	var err error
	if err := InNamespace(ct.pid,
		func() error { ln, err = net.Listen("tcp", net.JoinHostPort(ct.addr(), "7")); return err }); err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	held, err := n.Hold([]runtime.NIC{ct.nic})
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	take := func() (frames [][]byte) {
		for end := time.Now().Add(10 * time.Second); len(frames) == 0; frames = held.Take() {
			if time.Now().After(end) {
				t.Fatal("nothing was held")
			}
			time.Sleep(time.Millisecond)
		}
		return frames
	}
	var c net.Conn
	if err := InNamespace(lan.pid,
		func() error { c, err = net.Dial("tcp", net.JoinHostPort(ct.addr(), "7")); return err }); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	server, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	for _, frame := range take() {
		parsed, _ := parseBuffered(frame)
		ip, _ := parsed.IP()
		if tcp, _ := ip.TCP(); tcp.Flags&(packet.SYN|packet.ACK) != packet.SYN {
			t.Errorf("a frame other than the SYN was held while the port was open: %x", frame)
		}
	}
	if err := errors.Join(n.Close(101), held.HoldAll()); err != nil {
		t.Fatal(err)
	}
	if err := InNamespace(ct.pid, func() error { // as after a restore
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return netlink.NeighDel(&netlink.Neigh{LinkIndex: l.Attrs().Index, IP: peer.Addr().AsSlice()})
	}); err != nil {
		t.Fatal(err)
	}
	sent := make([]byte, 5000)
	if _, err := c.Write(sent); err != nil {
		t.Fatal(err)
	}
	if err := n.Replay(101, []runtime.NIC{ct.nic}, take()); err != nil {
		t.Fatal(err)
	}
	// The port is still closed: what arrives was replayed.
	if err := server.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if k, err := server.Read(make([]byte, 8000)); err != nil || k == 0 {
		t.Fatalf("the container has read %d bytes, %v", k, err)
	}
	known := false
	if err := InNamespace(ct.pid, func() error {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		all, err := netlink.NeighList(l.Attrs().Index, netlink.FAMILY_ALL)
		for _, e := range all {
			known = known || e.IP.String() == peer.Addr().String() && e.HardwareAddr.String() == mac.String() &&
				e.State != unix.NUD_FAILED
		}
		return err
	}); err != nil || !known {
		t.Errorf("the container does not know its peer: %v", err)
	}
	if err := n.Open(101, []runtime.NIC{ct.nic}); err != nil {
		t.Fatal(err)
	}
	select {
	case <-held.(packetBuffer)[0].done:
	case <-time.After(10 * time.Second):
		t.Error("frames are held after the container has announced itself")
	}
}

// An overlay's bridge floods nothing to its uplink, where the buffer listens.
func TestFramesFromTheSameHostAreBufferedInAnOverlay(t *testing.T) {
	n := newNetwork(t, Config{})
	ct, peer := newInner(t, 10, 2), newInner(t, 10, 3)
	plug(t, n, 101, ct, false)
	plug(t, n, 102, peer, false)
	if !peer.reaches(t, ct, long) {
		t.Fatal("the containers do not reach each other")
	}
	nics := []runtime.NIC{ct.nic}
	held, err := n.Hold(nics)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	if err := errors.Join(n.Close(101), held.HoldAll()); err != nil {
		t.Fatal(err)
	}
	if peer.reaches(t, ct, short) {
		t.Fatal("a closed port lets frames through")
	}
	if frames := held.Take(); len(frames) != 1 {
		t.Errorf("the buffer has %d frames, want the one datagram", len(frames))
	}
	if err := n.Open(101, nics); err != nil || !peer.reaches(t, ct, long) {
		t.Errorf("the container is not reached after a rollback: %v", err)
	}
}
