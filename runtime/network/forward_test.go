package network

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestPublishedPorts(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	a, b := newContainer(t, 1), newContainer(t, 2)
	plug(t, n, 101, a, false)
	plug(t, n, 102, b, false)
	b.listen(t, "10.77.1.2:80")
	reach := runtime.Routes{
		Forwards: []runtime.Forward{{Proto: unix.IPPROTO_TCP, Port: 8080, To: netip.MustParseAddrPort("10.77.1.2:80")}},
	}
	for range 2 { // idempotent
		if err := n.SetRoutes(reach); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { _ = n.SetRoutes(runtime.Routes{}) })
	c := a.connect(t, "10.77.0.1:8080", long)
	if c == nil || !echoes(c) {
		t.Fatal("the published port does not forward to the container")
	}
	if c := a.connect(t, "10.77.1.2:80", long); c == nil || !echoes(c) {
		t.Error("the container's own port does not answer any more")
	}
	if err := n.SetRoutes(runtime.Routes{}); err != nil {
		t.Fatal(err)
	}
	if c, err := a.dial("10.77.0.1:8080", short); err == nil {
		c.Close()
		t.Error("a removed port still forwards to the container")
	}
}

// A port can forward to an overlay whose gateway is this host, or to another host. Existing clients follow a change.
func TestPublishedPortsForwardToOverlays(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	inner, neighbour := newInner(t, 10, 2), newContainer(t, 3)
	plug(t, n, 101, inner, false)
	plug(t, n, 102, neighbour, false)
	inner.listen(t, "10.10.0.2:80")
	neighbour.listen(t, "10.77.1.3:8080")
	asks := newContainer(t, 4)
	plug(t, n, 103, asks, false)
	forwardTo := func(to string) runtime.Routes {
		return runtime.Routes{
			Exits:    []runtime.Egress{egressOf(10, "10.10.0.0/24", "10.10.0.1")},
			Forwards: []runtime.Forward{{Proto: unix.IPPROTO_TCP, Port: 8080, To: netip.MustParseAddrPort(to)}},
		}
	}
	t.Cleanup(func() { _ = n.SetRoutes(runtime.Routes{}) })
	if err := n.SetRoutes(forwardTo("10.10.0.2:80")); err != nil {
		t.Fatal(err)
	}
	c := asks.connect(t, "10.77.0.1:8080", long)
	if c == nil || !echoes(c) {
		t.Fatal("the published port does not forward to the overlay")
	}
	if asks.reaches(t, inner, short) {
		t.Error("there is another way into the overlay")
	}
	if err := n.SetRoutes(forwardTo("10.77.1.3:8080")); err != nil {
		t.Fatal(err)
	}
	if echoes(c) {
		t.Error("a connection still reaches the old destination")
	}
	if c := asks.connect(t, "10.77.0.1:8080", long); c == nil || !echoes(c) {
		t.Error("the published port does not forward to another host")
	}
}
