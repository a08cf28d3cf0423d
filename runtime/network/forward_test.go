package network

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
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

// A host that forwards IPv6 keeps accepting router advertisements on every interface that did before.
func TestHostKeepsAcceptingRouterAdvertisements(t *testing.T) {
	conf := t.TempDir()
	want := map[string]string{
		"all": "1", "default": "1", "eth0": "2", "eth1": "0", "router": "1", "vzbr0": "2", "vz101": "1",
	}
	for name := range want {
		was := "1"
		if name == "eth1" { // disabled by the administrator
			was = "0"
		}
		if err := errors.Join(os.Mkdir(filepath.Join(conf, name), 0o700),
			os.WriteFile(filepath.Join(conf, name, "accept_ra"), []byte(was), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"router", "vzbr0"} {
		if err := os.WriteFile(filepath.Join(conf, name, "forwarding"), []byte("1\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(keepAcceptingRA(conf, "vzbr0"),
		keepAcceptingRA(filepath.Join(conf, "none"), "vzbr0")); err != nil {
		t.Fatal(err)
	}
	for name, value := range want {
		if got, err := os.ReadFile(filepath.Join(conf, name, "accept_ra")); err != nil || string(got) != value {
			t.Errorf("%s has %q, want %q: %v", name, got, value, err)
		}
	}
}
