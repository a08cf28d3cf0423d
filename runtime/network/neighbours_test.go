package network

import (
	"net"
	"os"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// What a held copy sends must not get out through its host. It must arrive once the port opens, without waiting for the
// container to repeat its address resolution.
func TestPacketsOfAHeldCopyWait(t *testing.T) {
	n := newNetwork(t, Config{})
	source, outside := newInner(t, 10, 2), newOutside(t)
	routes := runtime.Routes{
		Exits: []runtime.Egress{egressOf(10, "10.10.0.0/24", "10.10.0.1"), egressOf(10, "fd10::/64", "fd10::1")},
	}
	if err := n.SetRoutes(routes); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.SetRoutes(runtime.Routes{}) })
	plug(t, n, 101, source, false)
	servers := []string{"192.0.2.2:80", "[2001:db8:2::2]:80"}
	for _, at := range servers {
		if source.seenAs(t, outside, at) == "" {
			t.Fatalf("the source does not reach %s", at)
		}
	}
	state := source.networkState(t, n)
	target := newInner(t, 10, 2)
	nics := []runtime.NIC{target.nic}
	plug(t, n, 102, target, true)
	if err := n.Unplug(101); err != nil {
		t.Fatal(err)
	}
	if err := n.RestoreState(102, target.pid, nics, state.NetworkState, true); err != nil {
		t.Fatal(err)
	}
	for _, version := range []string{"ipv4", "ipv6"} {
		if err := InNamespace(target.pid, func() error {
			return os.WriteFile("/proc/sys/net/"+version+"/neigh/eth0/retrans_time_ms", []byte("600000"), 0)
		}); err != nil {
			t.Fatal(err)
		}
	}
	var server net.PacketConn
	if err := InNamespace(outside.pid,
		func() (err error) { server, err = net.ListenPacket("udp", ":80"); return err }); err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for _, at := range servers {
		if err := InNamespace(target.pid, func() error {
			c, err := net.Dial("udp", at)
			if err == nil {
				_, err = c.Write([]byte("x"))
				t.Cleanup(func() { c.Close() })
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	arrives := func(within time.Duration) bool {
		_ = server.SetReadDeadline(time.Now().Add(within))
		_, _, err := server.ReadFrom(make([]byte, 1))
		return err == nil
	}
	if arrives(short) {
		t.Fatal("a packet of the held copy got out")
	}
	if err := n.Open(102, nics); err != nil {
		t.Fatal(err)
	}
	for range servers {
		if !arrives(long) {
			t.Fatal("a packet of the held copy did not arrive after the port was opened")
		}
	}
}
