package filter

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// withPorts publishes n more ports from 10001 up, each with a firewall rule for its clients. The first and the last
// lead to port 80 of the container.
func withPorts(n int) func(*Host) {
	return func(h *Host) {
		for i := 1; i <= n; i++ {
			f := h.Routes.Forwards[0]
			f.Port = uint16(10000 + i)
			if i != 1 && i != n {
				f.To = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 9, 0, byte(3 + i%200)}), f.Port)
			}
			h.Routes.Forwards = append(h.Routes.Forwards, f)
			h.Isolation.Filters = append(h.Isolation.Filters, runtime.PortFilter{
				Port: runtime.Port{Proto: f.Proto, Number: f.Port}, To: []netip.AddrPort{f.To},
				Clients: []runtime.FirewallRule{{Peer: netip.MustParsePrefix("192.0.2.0/24")}, {Deny: true}},
			})
		}
	}
}

func TestPublishedPortsAddNoRules(t *testing.T) {
	count := func(ports int) (rules int) {
		h := Host{Routes: (&overlay{nics: overlayNICs()}).routes(1), Isolation: &runtime.Isolation{}}
		withPorts(ports)(&h)
		withFloating(&h)
		for _, t := range []table{
			forwardRules(h.forwards(false), nil, false), ipVersions()[0].floatingRules(*h.Routes, h.FloatingLANs),
			packetRules(*h.Isolation), steeringRules(*h.Routes), sourceRules(*h.Routes),
		} {
			for _, ch := range t.chains {
				rules += len(ch.rules)
			}
		}
		return rules
	}
	if one, many := count(1), count(1000); one != many {
		t.Errorf("one port needs %d rules, and 1,000 need %d", one, many)
	}
}

// BenchmarkPublishedPorts compares the CPU time of new connections with 1,000 published ports and with one.
func BenchmarkPublishedPorts(b *testing.B) {
	b.Run("1000th to first", func(b *testing.B) {
		last := newWorkload(newOverlay(b, withPorts(1000)), 1, 11000)
		first := last
		first.port = 10001
		compare(b, last, first)
	})
	for host := 1; host <= 2; host++ {
		b.Run(fmt.Sprint("1000th to only through host ", host), func(b *testing.B) {
			compare(b, newWorkload(newOverlay(b, withPorts(1000)), host, 11000),
				newWorkload(newOverlay(b, withPorts(1)), host, 10001))
		})
	}
	b.Run("service of the host", func(b *testing.B) {
		service := func(ports int) workload {
			o := newOverlay(b, withPorts(ports))
			return workload{overlay: o, listener: o.hosts[1].listen(22), host: 1, port: 22}
		}
		compare(b, service(1000), service(1))
	})
}

// BenchmarkClientAddress compares the CPU time with that of hosts that learn no clients, and use source NAT for remote
// containers.
func BenchmarkClientAddress(b *testing.B) {
	sourceNAT := func(h *Host) {
		for i := range h.Routes.Forwards {
			if h.Routes.Self.MAC != gatewayOf(1).MAC {
				h.Routes.Forwards[i].Link = netip.Prefix{}
			}
		}
	}
	for _, c := range []struct{ host, requests int }{{1, 0}, {2, 0}, {1, 100}, {2, 100}} {
		b.Run(fmt.Sprintf("%d requests through host %d", c.requests, c.host), func(b *testing.B) {
			learns := newWorkload(newOverlay(b, func(*Host) {}), c.host, 8080)
			plain := newWorkload(newOverlay(b, sourceNAT), c.host, 8080)
			for _, h := range plain.overlay.hosts {
				h.do(func() error { return h.SetPresent(101, nil) })
				h.run("nft -f -", "delete chain %s postrouting", bridgeSteering())
				h.run("nft -f -", "delete chain %s forward", inetSteering())
			}
			learns.requests = c.requests
			plain.requests = c.requests
			compare(b, learns, plain)
		})
	}
}

// compare runs two workloads in turn, and reports the median ratio of their costs.
func compare(b *testing.B, pair ...workload) {
	var ratios []float64
	for b.Loop() {
		var costs [2]float64
		for _, i := range []int{0, 1, 1, 0} {
			costs[i] += pair[i].cost()
		}
		ratios = append(ratios, costs[0]/costs[1])
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "ratio")
}

func (m *machine) listen(port int) (fd int) {
	m.do(func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		return errors.Join(err, unix.Bind(fd, &unix.SockaddrInet4{Port: port}), unix.Listen(fd, 16))
	})
	m.t.Cleanup(func() { unix.Close(fd) })
	return fd
}

// workload opens connections to a port of a host. One thread serves both ends, and the kernel does its work on it too.
type workload struct {
	overlay                        *overlay
	listener, host, port, requests int
}

func newWorkload(o *overlay, host, port int) workload {
	return workload{overlay: o, listener: o.container.listen(80), host: host, port: port}
}

// cost returns the CPU time of some connections.
func (w workload) cost() float64 {
	var start, end unix.Timespec
	w.overlay.client.do(func() error {
		err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &start)
		for i := 0; i < 50 && err == nil; i += 1 + w.requests/4 {
			err = w.connect()
		}
		return errors.Join(err, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &end))
	})
	return float64(end.Nano() - start.Nano())
}

func (w workload) connect() error {
	client, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	defer unix.Close(client)
	to := &unix.SockaddrInet4{Addr: [4]byte{192, 0, 2, byte(w.host)}, Port: w.port}
	if err := unix.Connect(client, to); err != nil {
		return err
	}
	server, _, err := unix.Accept(w.listener)
	if err != nil {
		return err
	}
	defer unix.Close(server)
	ends := []int{client, server}
	data := make([]byte, 200)
	for i := 0; i < 2*w.requests && err == nil; i++ {
		if _, err = unix.Write(ends[i%2], data); err == nil {
			_, err = unix.Read(ends[1-i%2], data)
		}
	}
	return err
}
