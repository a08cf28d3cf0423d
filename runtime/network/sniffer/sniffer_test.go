package sniffer

import (
	"bytes"
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"github.com/mdlayher/packet"
	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) {
	os.Exit(mounttest.RunWithNetwork(m.Run, func() error {
		return os.WriteFile("/proc/sys/net/ipv6/conf/default/disable_ipv6", []byte("1"), 0) // it sends by itself
	}))
}

// plug creates a port, and returns a function that sends a frame from its other end.
func plug(t *testing.T, name string) (port netlink.Link, send func(frame []byte)) {
	port = &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: "in" + name}
	testenv.Must(t, netlink.LinkAdd(port))
	t.Cleanup(func() { _ = netlink.LinkDel(port) })
	inside, err := net.InterfaceByName("in" + name)
	testenv.Must(t, err)
	testenv.Must(t, netlink.LinkSetUp(port),
		netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: inside.Index}}))
	socket, err := packet.Listen(inside, packet.Raw, 0, nil)
	testenv.Must(t, err)
	t.Cleanup(func() { socket.Close() })
	return port, func(frame []byte) {
		_, err := socket.WriteTo(frame, &packet.Addr{HardwareAddr: frame[:6]})
		testenv.Must(t, err)
	}
}

func TestSnifferFollowsItsPortAndCountsLosses(t *testing.T) {
	testenv.NeedRoot(t)
	s, err := Open(101, 0)
	testenv.Must(t, err)
	defer s.Close()
	frame := bytes.Repeat([]byte{2}, 1000)
	drain := func() (frames, lost int) {
		for buffer := make([]byte, 100); ; frames++ {
			length, at, err := s.Read(buffer, time.Now().Add(200*time.Millisecond))
			if errors.Is(err, os.ErrDeadlineExceeded) {
				lost, err = s.Lost()
				testenv.Must(t, err)
				return frames, lost
			}
			if err != nil || length != len(frame) || time.Since(at).Abs() > time.Minute {
				t.Fatalf("%d bytes at %v: %v", length, at, err)
			}
		}
	}

	_, sendOther := plug(t, "vz102")
	for range 2 {
		port, send := plug(t, "vz101")
		send(frame)
		testenv.Must(t, s.Attach())
		send(frame)
		sendOther(frame)
		testenv.Must(t, netlink.LinkDel(port), s.Attach())
		if frames, lost := drain(); frames != 1 || lost != 1 {
			t.Errorf("got %d frames and lost %d, want one each", frames, lost)
		}
	}

	const flood = 10000
	_, send := plug(t, "vz101")
	testenv.Must(t, s.Attach())
	for range flood {
		send(frame)
	}
	if frames, lost := drain(); lost == 0 || frames+lost != flood {
		t.Errorf("of %d frames, got %d and lost %d", flood, frames, lost)
	}
}
