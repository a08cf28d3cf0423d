package filter

import (
	"fmt"
	"net/netip"
	"os/exec"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// machine is a thread in a network namespace of its own.
type machine struct {
	t       testing.TB
	thread  int
	calls   chan func() error // closed at the end of the test
	results chan error        // never closed
}

func newMachine(t testing.TB) *machine {
	m := &machine{t: t, calls: make(chan func() error), results: make(chan error)}
	go func() {
		goruntime.LockOSThread()
		for call := range m.calls {
			m.results <- call()
		}
	}()
	t.Cleanup(func() { close(m.calls) })
	m.do(func() error {
		m.thread = unix.Gettid()
		return unix.Unshare(unix.CLONE_NEWNET)
	})
	m.run("sh", "cd /proc/sys/net; echo 0 >ipv6/conf/default/accept_dad; echo 1 >ipv4/conf/all/rp_filter\n"+
		"for f in bridge/bridge-nf-call-ip*; do [ ! -e $f ] || echo 0 >$f; done; ip link set lo up")
	return m
}

func (m *machine) try(call func() error) error {
	m.calls <- call
	return <-m.results
}

func (m *machine) do(call func() error) {
	m.t.Helper()
	if err := m.try(call); err != nil {
		m.t.Fatal(err)
	}
}

// run runs a command with a formatted input.
func (m *machine) run(command, format string, args ...any) string {
	m.t.Helper()
	words := strings.Fields(command)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stdin = strings.NewReader(fmt.Sprintf(format, args...) + "\n")
	var out []byte
	if err := m.try(func() (err error) { out, err = cmd.CombinedOutput(); return err }); err != nil {
		m.t.Fatalf("%s: %v: %.9000s", command, err, out)
	}
	return string(out)
}

// overlay has a client (192.0.2.9, 2001:db8::9) and the hosts 1 to 3 on one LAN. Host 1 has the container 101
// (10.9.0.2, fd09::2). Its ports 80 and 81 are published as 8080 and 8081.
type overlay struct {
	t                 testing.TB
	client, container *machine
	hosts             map[int]*overlayHost
	nics              []runtime.NIC
}

type overlayHost struct {
	*machine
	*Steering
	config Host
}

func gatewayOf(host int) runtime.Gateway {
	return runtime.Gateway{MAC: fmt.Sprint("06:00:00:00:00:0", host), Addresses: []netip.Addr{
		netip.MustParseAddr(fmt.Sprint("192.0.2.", host)), netip.MustParseAddr(fmt.Sprint("2001:db8::", host)),
	}}
}

const containerMAC = "02:76:7a:00:00:65"

func overlayNICs() []runtime.NIC {
	return []runtime.NIC{{
		MAC: containerMAC, Segment: runtime.Segment{VNI: 7},
		Addresses: []netip.Prefix{netip.MustParsePrefix("10.9.0.2/24"), netip.MustParsePrefix("fd09::2/64")},
	}}
}

// newOverlay lets change adjust the configuration of each host.
func newOverlay(t testing.TB, change func(*Host)) *overlay {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "nft", "ip", "bridge")
	o := &overlay{t: t, client: newMachine(t), container: newMachine(t), hosts: map[int]*overlayHost{}}
	o.nics = overlayNICs()
	o.client.run("ip -batch -", `link add lan address 02:00:00:00:00:09 up type bridge mcast_snooping 0
		address add 192.0.2.9/24 dev lan
		address add 2001:db8::9/64 dev lan nodad`)
	for i := 1; i <= 3; i++ {
		h := &overlayHost{machine: newMachine(t), config: Host{Routes: o.routes(i), Isolation: &runtime.Isolation{}}}
		o.hosts[i] = h
		change(&h.config)
		o.connect(i)
		o.startAgent(i)
	}
	o.hosts[1].run("ip -batch -", "link add vz101 up master vzo7 mtu 1430 type veth peer name eth0 netns %d",
		o.container.thread)
	o.container.run("ip -batch -", `link set eth0 address %s mtu 1430 up
		address add 10.9.0.2/24 dev eth0
		address add fd09::2/64 dev eth0 nodad
		route add default via 10.9.0.1
		route add default via fd09::1`, containerMAC)
	return o
}

func (o *overlay) connect(host int) {
	h := o.hosts[host]
	o.client.run("ip -batch -", "link add host%d up master lan type veth peer name eth0 netns %d", host, h.thread)
	h.run("sh", "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding")
	h.run("ip -batch -", `link set eth0 up
		address add 192.0.2.%[1]d/24 dev eth0
		address add 2001:db8::%[1]d/64 dev eth0 nodad
		link add vzo7 address %[2]s up type bridge mcast_snooping 0
		link add vzx7 address %[3]s up master vzo7 mtu 1430 type vxlan id 7 dstport 4789 nolearning
		link set vzx7 type bridge_slave learning off
		address add 10.9.0.1/24 dev vzo7
		address add fd09::1/64 dev vzo7 nodad
		neighbour add 10.9.0.2 lladdr %[4]s dev vzo7
		neighbour add fd09::2 lladdr %[4]s dev vzo7`, host, naming.RouterMAC(), gatewayOf(host).MAC, containerMAC)
	entries := ""
	places := map[string]int{containerMAC: 1, gatewayOf(1).MAC: 1, gatewayOf(2).MAC: 2, gatewayOf(3).MAC: 3}
	for mac, at := range places {
		if at != host {
			entries += fmt.Sprintf("fdb add %s dev vzx7 dst 192.0.2.%d self\n", mac, at)
			entries += fmt.Sprintf("fdb add %s dev vzx7 master static\n", mac)
		}
	}
	h.run("bridge -batch -", "%s", entries)
}

func (o *overlay) routes(host int) *runtime.Routes {
	r := &runtime.Routes{Self: gatewayOf(host), Overlays: map[int][]runtime.RemoteNIC{7: nil}}
	for _, other := range slices.Delete([]int{1, 2, 3}, host-1, host) {
		r.Gateways = append(r.Gateways, gatewayOf(other))
		r.Hosts = append(r.Hosts, gatewayOf(other).Addresses[0])
	}
	if host != 1 {
		r.Overlays[7] = []runtime.RemoteNIC{{Addresses: behindGateway(o.nics)}}
	}
	for _, p := range o.nics[0].Addresses {
		a := p.Addr()
		r.Exits = append(r.Exits, runtime.Egress{VNI: 7, Pool: p.Masked(), Gateway: a.Prev(), First: a, Last: a.Next()})
		for _, proto := range portProtocols() {
			for _, port := range []uint16{80, 81} {
				r.Forwards = append(r.Forwards, runtime.Forward{
					Proto: proto.number, Port: 8000 + port, To: netip.AddrPortFrom(a, port), Link: p.Masked(),
				})
			}
		}
	}
	return r
}

// startAgent writes the rules of a host with a new writer.
func (o *overlay) startAgent(host int) {
	h := o.hosts[host]
	h.Steering = NewSteering(New())
	h.do(func() error { return h.rules.SetHost(h.config) })
	h.do(func() error { return h.SetRoutes(*h.config.Routes) })
	if host == 1 {
		h.do(func() error { return h.rules.SetPorts(101, o.nics) })
		h.do(func() error { return h.SetPresent(101, o.nics) })
	}
}

// floatingHost is the number that stands for the floating addresses.
const floatingHost = 4

// withFloating gives the pools floating addresses on host 3. raiseFloating must follow.
func withFloating(h *Host) {
	h.FloatingLANs = map[netip.Addr]string{}
	f := runtime.Floating{VNI: 7, Reserved: gatewayOf(floatingHost).Addresses}
	for i, a := range f.Reserved {
		h.FloatingLANs[a] = "eth0"
		h.Routes.Exits[i].Exit = gatewayOf(3).MAC
		f.Exits = append(f.Exits,
			runtime.FloatingExit{Address: a, Pool: h.Routes.Exits[i].Pool, Forwards: h.forwards(a.Is6())})
	}
	h.Routes.Floating = []runtime.Floating{f}
}

func (o *overlay) raiseFloating() {
	o.hosts[3].run("ip -batch -", "address add 192.0.2.4/32 dev eth0\naddress add 2001:db8::4/128 dev eth0 nodad")
}
