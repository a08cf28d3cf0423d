package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	goruntime "runtime"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// packetSocket opens a socket for all frames of the container's eth0.
func (m testContainer) packetSocket(t *testing.T) (s int) {
	t.Helper()
	if err := InNamespace(m.pid, func() error {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		if s, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC,
			int(htons(unix.ETH_P_ALL))); err != nil {
			return err
		}
		t.Cleanup(func() { unix.Close(s) })
		return errors.Join(unix.Bind(s,
			&unix.SockaddrLinklayer{Protocol: htons(unix.ETH_P_ALL), Ifindex: l.Attrs().Index}),
			unix.SetsockoptTimeval(s, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 10}))
	}); err != nil {
		t.Fatal(err)
	}
	return s
}

// frames builds broadcast frames from a container's own addresses.
type frames struct{ testContainer }

func be16(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }

func (f frames) ether(kind int, packet ...[]byte) []byte {
	mac, _ := net.ParseMAC(f.nic.MAC)
	return slices.Concat(bytes.Repeat([]byte{0xff}, 6), mac, be16(kind), slices.Concat(packet...))
}

// ip4 takes the field with the flags and the fragment offset, and IP options.
func (f frames) ip4(fragment int, options, data []byte) []byte {
	size := 20 + len(options)
	h := slices.Concat([]byte{0x40 | byte(size/4), 0}, be16(size+len(data)), be16(1), be16(fragment),
		[]byte{64, unix.IPPROTO_UDP, 0, 0}, f.nic.Addresses[0].Addr().AsSlice(), []byte{255, 255, 255, 255}, options)
	sum := 0
	for word := range slices.Chunk(h, 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	copy(h[10:], be16(0xffff-sum%0xffff))
	return f.ether(unix.ETH_P_IP, h, data)
}

func (f frames) ip6(next byte, parts ...[]byte) []byte {
	data := slices.Concat(parts...)
	return f.ether(unix.ETH_P_IPV6, []byte{0x60, 0, 0, 0}, be16(len(data)), []byte{next, 255},
		f.nic.Addresses[1].Addr().AsSlice(), netip.IPv6LinkLocalAllNodes().AsSlice(), data)
}

// datagram returns a UDP datagram with 32 bytes of data, which start with the given ones.
func datagram(from, to int, start ...byte) []byte {
	return slices.Concat(be16(from), be16(to), be16(40), be16(0), start, make([]byte, 32-len(start)))
}

// pinToOneCPU keeps the frames of a test in order: each CPU has its own queue. The thread ends with the test.
func pinToOneCPU(t *testing.T) {
	goruntime.LockOSThread()
	var one unix.CPUSet
	err := unix.SchedGetaffinity(0, &one)
	for cpu := 0; one.Count() > 1; cpu++ {
		one.Clear(cpu)
	}
	if err := errors.Join(err, unix.SchedSetaffinity(0, &one)); err != nil {
		t.Fatal(err)
	}
}

// watchFrames returns a function that sends a frame from a, and reports whether b receives it.
func watchFrames(t *testing.T, a, b testContainer) (passes func(frame []byte) bool) {
	from, to, f := a.packetSocket(t), b.packetSocket(t), frames{a}
	pinToOneCPU(t)
	for _, name := range []string{"iptables", "ip6tables"} { // br_netfilter would keep fragments until all have arrived
		file := "/proc/sys/net/bridge/bridge-nf-call-" + name // of the tests' network namespace
		if was, err := os.ReadFile(file); err == nil && os.WriteFile(file, []byte("0"), 0) == nil {
			t.Cleanup(func() { _ = os.WriteFile(file, was, 0) })
		}
	}
	// Frames arrive in order, so one that is missing before a later one was dropped.
	return func(frame []byte) (passed bool) {
		last := f.ip4(0, nil, datagram(9, 9, []byte("last")...))
		for _, frame := range [][]byte{frame, last} {
			if _, err := unix.Write(from, frame); err != nil {
				t.Fatal(err)
			}
		}
		for buf := make([]byte, 2000); ; {
			got, _, err := unix.Recvfrom(to, buf, 0)
			if errors.Is(err, unix.EINTR) {
				continue
			} else if err != nil {
				t.Fatal(err)
			}
			if bytes.Equal(buf[:got], last) {
				return passed
			}
			passed = passed || bytes.HasSuffix(buf[:got], frame[18:]) // the receiver removes a VLAN tag
		}
	}
}

func TestDHCPServersAreDropped(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	a, b := newContainer(t, 1), newContainer(t, 2)
	a.nic.Addresses = append(a.nic.Addresses, netip.MustParsePrefix("fd00:77::1/64"))
	plug(t, n, 101, a, false)
	plug(t, n, 102, b, false)
	f, passes := frames{a}, watchFrames(t, a, b)

	const udp, options, fragment, more = unix.IPPROTO_UDP, unix.IPPROTO_DSTOPTS, unix.IPPROTO_FRAGMENT, 0x2000
	padding := func(next byte) []byte { return []byte{next, 0, 1, 4, 0, 0, 0, 0} }
	fragmentAt := func(offset int, next byte) []byte { return []byte{next, 0, 0, byte(offset) | 1, 0, 0, 0, 1} }
	offer, advertise := datagram(67, 68, 2), datagram(547, 546, 2)
	relayed := datagram(68, 67, append(append([]byte{1}, make([]byte, 23)...), 10, 77, 1, 1)...)
	allowed := map[string][]byte{
		"a request":                    f.ip4(0, nil, datagram(68, 67, 1)),
		"a solicit":                    f.ip6(udp, datagram(546, 547, 1)),
		"a solicit with options":       f.ip6(options, padding(udp), datagram(546, 547, 1)),
		"IPv4 to the port of DHCPv6":   f.ip4(0, nil, datagram(9, 546)),
		"a later IPv4 fragment":        f.ip4(1, nil, offer),
		"a first IPv6 fragment":        f.ip6(fragment, fragmentAt(0, udp), datagram(9, 9)),
		"a later IPv6 fragment":        f.ip6(fragment, fragmentAt(8, udp), advertise),
		"a later fragment of options":  f.ip6(fragment, fragmentAt(8, options), advertise),
		"an echo request":              f.ip6(unix.IPPROTO_ICMPV6, []byte{128, 0, 0, 0, 0, 1, 0, 1}),
		"another protocol behind IPv6": f.ip6(unix.IPPROTO_SCTP, advertise),
	}
	served := map[string][]byte{
		"an offer":                      f.ip4(0, nil, offer),
		"an offer from another port":    f.ip4(0, nil, datagram(9, 68, 2)),
		"an offer with IP options":      f.ip4(0, []byte{1, 1, 1, 0}, offer),
		"the start of an offer":         f.ip4(more, nil, offer[:8]),
		"an offer to a relay":           f.ip4(0, nil, datagram(67, 67, 2)),
		"the start of a relay's offer":  f.ip4(more, nil, datagram(67, 67, 2)[:8]),
		"a relayed request":             f.ip4(0, nil, relayed),
		"an advertise":                  f.ip6(udp, advertise),
		"an advertise with options":     f.ip6(options, padding(udp), advertise),
		"the start of an advertise":     f.ip6(fragment, fragmentAt(0, udp), advertise[:8]),
		"a relayed solicit":             f.ip6(udp, datagram(547, 547, 12)),
		"a reply to a relay":            f.ip6(udp, datagram(547, 547, 13)),
		"the start of a relay's answer": f.ip6(fragment, fragmentAt(0, udp), datagram(547, 547, 13)[:8]),
	}
	dropped := map[string][]byte{
		"a tagged offer":            f.ether(unix.ETH_P_8021Q, be16(0), f.ip4(0, nil, offer)[12:]),
		"a fragment without UDP":    f.ip6(fragment, fragmentAt(0, options), padding(udp)),
		"a fragment without ICMPv6": f.ip6(fragment, fragmentAt(0, options), padding(unix.IPPROTO_ICMPV6)),
		"a fragment of options":     f.ip6(fragment, fragmentAt(0, options), padding(options)),
	}
	for _, a.nic.ServesDHCP = range []bool{false, true} {
		if err := n.rules.SetPorts(101, []runtime.NIC{a.nic}); err != nil {
			t.Fatal(err)
		}
		for cases, want := range map[*map[string][]byte]bool{
			&allowed: true, &served: a.nic.ServesDHCP, &dropped: false,
		} {
			for name, frame := range *cases {
				if passes(frame) != want {
					t.Errorf("with ServesDHCP %v, %s passes: %v", a.nic.ServesDHCP, name, !want)
				}
			}
		}
	}
}
