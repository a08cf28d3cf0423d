package network

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// firewallTest has the container "guarded" (102), whose firewall is tested, and its peer (101).
type firewallTest struct {
	*testing.T
	n             *Network
	peer, guarded testContainer
	version       int // 0: IPv4, 1: IPv6
}

// forBothVersions runs a test for IPv4 and for IPv6.
func forBothVersions(t *testing.T, test func(*firewallTest)) {
	for version, name := range []string{"IPv4", "IPv6"} {
		t.Run(name, func(t *testing.T) {
			f := &firewallTest{T: t, n: newNetwork(t, Config{Address: "10.77.0.1/16"}), version: version}
			f.peer = newContainer(t, 1).with("fd00::1/64")
			f.peer.nic.Unfiltered = true
			f.guarded = newContainer(t, 2).with("fd00::2/64")
			plug(t, f.n, 101, f.peer, false)
			plug(t, f.n, 102, f.guarded, false)
			test(f)
		})
	}
}

func (f *firewallTest) must(err ...error) {
	f.Helper()
	testenv.Must(f.T, errors.Join(err...))
}

func (f *firewallTest) set(rules *runtime.Firewall) {
	f.Helper()
	f.guarded.nic.Firewall = rules
	change(f.T, f.n, 102, f.guarded, f.guarded.nic)
}

func (f *firewallTest) at(m testContainer, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(m.nic.Addresses[1-f.version].Addr(), port)
}

// open returns both ends of a new connection.
func (f *firewallTest) open(from, to testContainer, port uint16) (client, server net.Conn) {
	f.Helper()
	var ln net.Listener
	f.must(InNamespace(to.pid, func() (err error) { ln, err = net.Listen("tcp", f.at(to, port).String()); return err }))
	defer ln.Close()
	client, err := from.dial(ln.Addr().String(), long)
	f.must(err)
	server, err = ln.Accept()
	f.must(err)
	f.Cleanup(func() { client.Close(); server.Close() })
	return client, server
}

// says fails unless a byte gets from one end to the other.
func (f *firewallTest) says(when string, from, to net.Conn) {
	f.Helper()
	_, err := from.Write([]byte{1})
	f.must(err, to.SetReadDeadline(time.Now().Add(2*long)))
	if _, err := io.ReadFull(to, make([]byte, 1)); err != nil {
		f.Fatalf("%s, %s cannot send to %s: %v", when, from.LocalAddr(), to.LocalAddr(), err)
	}
}

// frame returns an IP packet in a frame. Fragment is the offset in bytes, plus 1 if more fragments follow.
func frame(from, to testContainer, source, destination netip.Addr, proto byte, fragment uint16, data []byte) []byte {
	be := binary.BigEndian
	out := packet.Frame{Type: unix.ETH_P_IP}
	out.From, _ = net.ParseMAC(from.nic.MAC)
	out.To, _ = net.ParseMAC(to.nic.MAC)
	addresses := slices.Concat(source.AsSlice(), destination.AsSlice())
	if source.Is4() {
		header := slices.Concat(be.AppendUint16([]byte{0x45, 0}, uint16(20+len(data))),
			be.AppendUint16([]byte{0, proto}, fragment>>3|fragment&1<<13), []byte{255, proto, 0, 0}, addresses)
		be.PutUint16(header[10:], packet.Checksum(header))
		out.Payload = append(header, data...)
		return out.Bytes()
	}
	if fragment != 0 {
		data = slices.Concat(be.AppendUint16([]byte{proto, 0}, fragment), []byte{0, 0, 0, proto}, data)
		proto = unix.IPPROTO_FRAGMENT
	}
	out.Type = unix.ETH_P_IPV6
	out.Payload = slices.Concat(be.AppendUint16([]byte{0x60, 0, 0, 0}, uint16(len(data))), []byte{proto, 255},
		addresses, data)
	return out.Bytes()
}

func ports16(from, to uint16) []byte {
	return binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, from), to)
}

func segment(from, to uint16, flags byte) []byte {
	return append(ports16(from, to), 0, 0, 0, 1, 0, 0, 0, 1, 0x50, flags, 1, 0, 0, 0, 0, 0)
}

func (f *firewallTest) rawSocket(m testContainer) *os.File {
	var fd int
	f.must(InNamespace(m.pid, func() error {
		link, err := netlink.LinkByName("eth0")
		if err == nil {
			fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		}
		if err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: htons(unix.ETH_P_ALL), Ifindex: link.Attrs().Index})
	}))
	file := os.NewFile(uintptr(fd), "frames")
	f.Cleanup(func() { go file.Close() })
	return file
}

// arriving sends frames in the order of their names, and returns the names of those that arrive.
func (f *firewallTest) arriving(from, to testContainer, frames map[string][]byte) (names []string) {
	f.Helper()
	sender := f.rawSocket(from)
	receiver := f.rawSocket(to)
	mac, _ := net.ParseMAC(from.nic.MAC)
	unused := netip.MustParseAddr("10.77.9.9")
	last := packet.ARP{SenderMAC: mac, Sender: from.nic.Addresses[1].Addr(), TargetMAC: mac, Target: unused}.
		Frame(mac, net.HardwareAddr{255, 255, 255, 255, 255, 255})
	for _, name := range slices.Sorted(maps.Keys(frames)) {
		_, err := sender.Write(frames[name])
		f.must(err)
	}
	_, err := sender.Write(last)
	f.must(err, receiver.SetReadDeadline(time.Now().Add(long)))
	for b := make([]byte, 2000); ; {
		n, err := receiver.Read(b)
		f.must(err)
		if bytes.Equal(b[:n], last) {
			return names
		}
		for name, sent := range frames {
			if bytes.Equal(b[:n], sent) {
				names = append(names, name)
			}
		}
	}
}

// forgeries returns packets that belong to no flow. The ports 5000 of both ends have a UDP exchange.
func (f *firewallTest) forgeries(from, to testContainer) map[string][]byte {
	source := f.at(from, 0).Addr()
	destination := f.at(to, 0).Addr()
	far := netip.MustParseAddr([]string{"192.0.2.1", "2001:db8::1"}[f.version])
	icmp := []byte{unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6}[f.version]
	secret := []byte("a secret of 24 bytes....")
	ip := func(proto byte, fragment uint16, header []byte) []byte {
		return frame(from, to, source, destination, proto, fragment, slices.Concat(header, secret))
	}
	unreachable := func(quotedPort uint16) []byte {
		quoted := frame(to, from, destination, source, unix.IPPROTO_UDP, 0,
			append(ports16(quotedPort, 5000), 0, 8, 0, 0))
		return append([]byte{[]byte{3, 1}[f.version], 3, 0, 0, 0, 0, 0, 0}, quoted[14:]...)
	}
	all := map[string][]byte{
		"UDP from port 53":        ip(unix.IPPROTO_UDP, 0, append(ports16(53, 5000), 0, 32, 0, 0)),
		"DHCP":                    ip(unix.IPPROTO_UDP, 0, append(ports16(68, 547), 0, 32, 0, 0)),
		"TCP on the ports of UDP": ip(unix.IPPROTO_TCP, 0, segment(5000, 5000, packet.ACK)),
		"echo reply":              ip(icmp, 0, []byte{[]byte{0, 129}[f.version], 0, 0, 0, 0, 7, 0, 1}),
		"error about no flow":     ip(icmp, 0, unreachable(5001)),
		"error to a third party":  frame(from, to, source, far, icmp, 0, unreachable(5000)),
		"later fragment":          ip(unix.IPPROTO_UDP, 64, nil),
		"first fragment":          ip(unix.IPPROTO_TCP, 1, segment(4000, 80, packet.ACK)),
		"GRE":                     ip(unix.IPPROTO_GRE, 0, nil),
		"ICMP of the other kind":  ip(unix.IPPROTO_ICMP+unix.IPPROTO_ICMPV6-icmp, 0, []byte{3, 0, 0, 0}),
	}
	for _, flags := range []byte{
		packet.ACK, packet.RST, packet.FIN | packet.ACK, packet.SYN | packet.ACK, 0, packet.SYN,
	} {
		all[fmt.Sprint("TCP with the flags ", flags)] = ip(unix.IPPROTO_TCP, 0, segment(4000, 80, flags))
	}
	if f.version == 1 && from.pid == f.guarded.pid {
		for _, kind := range []byte{131, 135, 136} {
			message := slices.Concat([]byte{kind, 0, 0, 0, 0, 0, 0, 0}, source.AsSlice(), secret)
			all[fmt.Sprint("ICMPv6 to a far address, type ", kind)] = frame(from, to, source, far, icmp, 0, message)
		}
	}
	return all
}

func TestFirewallPassesOnlyAdmittedFlows(t *testing.T) {
	forBothVersions(t, func(f *firewallTest) {
		for _, name := range []string{"iptables", "ip6tables"} { // conntrack would hold back single fragments
			path := "/proc/sys/net/bridge/bridge-nf-call-" + name
			if was, err := os.ReadFile(path); err == nil {
				f.must(os.WriteFile(path, []byte("0"), 0))
				defer func() { f.must(os.WriteFile(path, was, 0)) }()
			}
		}
		for _, out := range []bool{true, false} {
			denied, other := f.peer, f.guarded
			if out {
				denied, other = other, denied
			}
			forged := f.forgeries(denied, other)
			f.set(nil)
			if got := f.arriving(denied, other, forged); len(got) != len(forged) {
				f.Fatalf("without a firewall, only these of %d arrive: %q", len(forged), got)
			}

			f.set(&runtime.Firewall{DenyOut: out, DenyIn: !out})
			opener := f.at(other, 0).Addr()
			answerer := f.at(denied, 0).Addr()
			icmp := []byte{unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6}[f.version]
			datagram := append(ports16(5000, 5000), 0, 8, 0, 0)
			request := frame(other, denied, opener, answerer, unix.IPPROTO_UDP, 0, datagram)
			f.arriving(other, denied, map[string][]byte{
				"request": request,
				"ping": frame(other, denied, opener, answerer, icmp, 0,
					[]byte{[]byte{8, 128}[f.version], 0, 0, 0, 0, 9, 0, 1}),
			})
			if got := f.arriving(denied, other, forged); got != nil {
				f.Errorf("out %v: these pass: %q", out, got)
			}
			answer := func(proto byte, fragment uint16, data ...byte) []byte {
				return frame(denied, other, answerer, opener, proto, fragment, data)
			}
			answers := map[string][]byte{
				"1 first fragment": answer(unix.IPPROTO_UDP, 1, datagram...),
				"2 later fragment": answer(unix.IPPROTO_UDP, 8, make([]byte, 8)...),
				"echo reply":       answer(icmp, 0, []byte{0, 129}[f.version], 0, 0, 0, 0, 9, 0, 1),
				"error": answer(icmp, 0,
					append([]byte{[]byte{3, 1}[f.version], 3, 0, 0, 0, 0, 0, 0}, request[14:]...)...),
			}
			if got := f.arriving(denied, other, answers); len(got) != len(answers) {
				f.Errorf("out %v: of the answers, only these pass: %q", out, got)
			}
		}

		web := runtime.FirewallRule{Deny: true, Proto: unix.IPPROTO_TCP, First: 80, Last: 80}
		f.set(&runtime.Firewall{Rules: []runtime.FirewallRule{web}})
		from := f.at(f.peer, 0).Addr()
		to := f.at(f.guarded, 0).Addr()
		syn := frame(f.peer, f.guarded, from, to, unix.IPPROTO_TCP, 0, segment(4000, 80, packet.SYN))
		hidden := map[string][]byte{
			"two VLAN tags":        slices.Concat(syn[:12], []byte{0x81, 0, 0, 0, 0x81, 0, 0, 0}, syn[12:]),
			"an incomplete header": frame(f.peer, f.guarded, from, to, unix.IPPROTO_TCP, 1, []byte{0, 0}),
		}
		if got := f.arriving(f.peer, f.guarded, hidden); got != nil {
			f.Errorf("these hide their port from a rule: %q", got)
		}
	})
}

// forgeSocket makes a connected socket with TCP_REPAIR, and returns a segment of that connection.
func (f *firewallTest) forgeSocket(port uint16) []byte {
	own := f.at(f.guarded, port)
	peer := f.at(f.peer, 40000)
	address := func(a netip.AddrPort) unix.Sockaddr {
		if a.Addr().Is4() {
			return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
		}
		return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
	}
	f.guarded.listen(f.T, own.String())
	f.must(InNamespace(f.guarded.pid, func() error {
		fd, err := unix.Socket([]int{unix.AF_INET, unix.AF_INET6}[f.version], unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		f.Cleanup(func() { unix.Close(fd) })
		return errors.Join(err, unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, 1),
			unix.Bind(fd, address(own)), unix.Connect(fd, address(peer)))
	}))
	data := append(segment(port, peer.Port(), packet.ACK), "secret"...)
	return frame(f.guarded, f.peer, own.Addr(), peer.Addr(), unix.IPPROTO_TCP, 0, data)
}

func (f *firewallTest) nft(command string) string {
	f.Helper()
	out, err := exec.Command("nft", command).CombinedOutput()
	f.must(err)
	return string(out)
}

// The server speaks first after each event, so no packet of the client restores a lost entry.
func TestAdmittedConnectionsContinue(t *testing.T) {
	testenv.NeedPrograms(t, "nft")
	forBothVersions(t, func(f *firewallTest) {
		client, server := f.open(f.peer, f.guarded, 22)
		forged := map[string][]byte{"before the first rule": f.forgeSocket(23)}
		check := func(when string) {
			f.Helper()
			f.says(when, server, client)
			if got := f.arriving(f.guarded, f.peer, forged); got != nil {
				f.Errorf("%s, these forged sockets can send: %q", when, got)
			}
		}
		f.set(&runtime.Firewall{DenyOut: true})
		check("after the first rule")
		forged["after the first rule"] = f.forgeSocket(24)
		f.set(&runtime.Firewall{DenyOut: true, Rules: []runtime.FirewallRule{{Deny: true, Proto: unix.IPPROTO_UDP}}})
		check("after another rule")

		nics := []runtime.NIC{f.guarded.nic}
		for _, junk := range []int{0, 5000} { // more than are read in one piece
			var elements []string
			for port := range junk {
				elements = append(elements, fmt.Sprintf("%s . %s . tcp . 1 . %d", f.at(f.guarded, 0).Addr(),
					f.at(f.peer, 0).Addr(), port))
			}
			for some := range slices.Chunk(elements, 1000) {
				f.nft(fmt.Sprintf("add element bridge vzcluster vz102-tcp-in%d { %s }", 4+2*f.version,
					strings.Join(some, ",")))
			}
			f.must(f.n.Close(102))
			saved, err := f.n.SaveState(102, f.guarded.pid, nics)
			f.must(err, f.n.rules.SetPorts(102, nil), f.n.rules.SetPorts(102, nics))
			state, err := decodeState(102, saved)
			f.must(err, f.n.rules.Firewall(102, nics[0]).Restore(state.Admitted), f.n.Open(102, nics))
			check(fmt.Sprint("after a restore with further entries: ", junk))
		}

		ctx, cancel := context.WithCancel(f.Context())
		repaired := make(chan bool, 100)
		ended := make(chan error)
		go func() { ended <- f.n.state.Run(ctx, func(r runtime.NetworkReport) { repaired <- len(r.Repairs) > 0 }) }()
		defer func() { cancel(); f.must(<-ended) }()
		f.nft("delete table bridge vzcluster")
		for !<-repaired {
		}
		check("after a flush")
	})
}

// A connection survives its first rule only if the peer answers a keepalive, because the server speaks first.
func TestUnansweredKeepalivesAreRepeated(t *testing.T) {
	testenv.NeedPrograms(t, "nft")
	forBothVersions(t, func(f *firewallTest) {
		client, server := f.open(f.peer, f.guarded, 22)
		const dropFirstKeepalives = `table inet loss { chain input { type filter hook input priority 0;
			tcp sport 22 numgen inc mod 1000 < 3 drop; }; }`
		f.must(InNamespace(f.peer.pid, exec.Command("nft", dropFirstKeepalives).Run))
		f.set(&runtime.Firewall{DenyOut: true})
		f.says("after a loss", server, client)

		// The peer has just answered. Linux lets it ignore the keepalives of the next 500 ms.
		f.set(nil)
		f.must(InNamespace(f.guarded.pid, func() error {
			return os.WriteFile("/proc/sys/net/ipv4/tcp_invalid_ratelimit", []byte("0"), 0)
		}))
		f.set(&runtime.Firewall{DenyOut: true})
		f.says("after the peer's rate limit", server, client)
	})
}

func TestClosedConnectionsExpireSoon(t *testing.T) {
	testenv.NeedPrograms(t, "nft")
	forBothVersions(t, func(f *firewallTest) {
		f.set(&runtime.Firewall{DenyOut: true})
		client, server := f.open(f.peer, f.guarded, 22)
		awaitLifetime := func(want string) {
			f.Helper()
			var set string
			pattern := regexp.MustCompile(want)
			for end := time.Now().Add(long); !pattern.MatchString(set); time.Sleep(10 * time.Millisecond) {
				set = f.nft(fmt.Sprint("list set bridge vzcluster vz102-tcp-in", 4+2*f.version))
				if time.Now().After(end) {
					f.Fatalf("want %q in %s", want, set)
				}
			}
		}
		f.must(client.(*net.TCPConn).CloseWrite())
		f.says("half closed", server, client)
		awaitLifetime("expires 4d")
		f.must(server.Close())
		awaitLifetime(`expires [1-5]s`)
	})
}

func TestNewRulesCutConnections(t *testing.T) {
	forBothVersions(t, func(f *firewallTest) {
		allowed := runtime.FirewallRule{Proto: unix.IPPROTO_TCP, First: 80, Last: 80}
		for _, before := range []*runtime.Firewall{nil, {Rules: []runtime.FirewallRule{allowed}}} {
			for _, out := range []bool{false, true} {
				opener, other := f.peer, f.guarded
				if out {
					opener, other = other, opener
				}
				f.set(before)
				client, server := f.open(opener, other, 22)
				keptClient, keptServer := f.open(opener, other, 80)
				allowed.Out = out
				f.set(&runtime.Firewall{DenyIn: !out, DenyOut: out, Rules: []runtime.FirewallRule{allowed}})
				for _, end := range []net.Conn{client, server} {
					f.must(end.SetReadDeadline(time.Now().Add(long)))
					if _, err := end.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
						f.Errorf("rules before %v, out %v: %s is not reset: %v", before, out, end.LocalAddr(), err)
					}
				}
				f.says("after a cut", keptServer, keptClient)

				// The rules would allow the server to open such a flow.
				port := uint16(client.LocalAddr().(*net.TCPAddr).Port)
				data := frame(other, opener, f.at(other, 0).Addr(), f.at(opener, 0).Addr(), unix.IPPROTO_TCP, 0,
					append(segment(22, port, packet.ACK), "more"...))
				if f.arriving(other, opener, map[string][]byte{"data": data}) != nil {
					f.Errorf("rules before %v, out %v: the server continues the connection", before, out)
				}
			}
		}
	})
}

func TestDenialsAreCountedAndLogged(t *testing.T) {
	forBothVersions(t, func(f *firewallTest) {
		smtp := runtime.FirewallRule{Out: true, Deny: true, Proto: unix.IPPROTO_TCP, First: 25, Last: 25}
		policy := runtime.FirewallRule{Out: true, Deny: true}
		f.set(&runtime.Firewall{DenyOut: true, Rules: []runtime.FirewallRule{smtp}})
		own := f.at(f.guarded, 4000)
		syn := func(port uint16) []byte {
			return frame(f.guarded, f.peer, own.Addr(), f.at(f.peer, 0).Addr(), unix.IPPROTO_TCP, 0,
				segment(4000, port, packet.SYN))
		}
		const flood = 400
		frames := map[string][]byte{"": syn(25)}
		for port := range uint16(flood) {
			frames[fmt.Sprint(port)] = syn(1000 + port)
		}
		began := time.Now()
		f.arriving(f.guarded, f.peer, frames)
		f.set(&runtime.Firewall{DenyOut: true, Rules: []runtime.FirewallRule{{Proto: unix.IPPROTO_UDP}, smtp}})
		f.must(f.n.Unplug(102))

		got, err := f.n.Denials(102, []runtime.NIC{f.guarded.nic})
		f.must(err)
		if got.Packets[smtp] != 1 || got.Packets[policy] < flood {
			f.Errorf("counted %v", got.Packets)
		}
		want := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: own, To: f.at(f.peer, 25)}
		at := slices.IndexFunc(got.Log, func(d runtime.Denial) bool { return d.FlowEnd == want })
		if at < 0 || len(got.Log) > flood/2 {
			f.Fatalf("logged %d packets; that to port 25 is at %d", len(got.Log), at)
		}
		if d := got.Log[at]; !d.Out || d.Rule != smtp || d.At.Sub(began).Abs() > time.Minute {
			f.Errorf("logged %+v", d)
		}
	})
}

// Replayed frames bypass the bridge.
func TestReplayAppliesTheFirewall(t *testing.T) {
	forBothVersions(t, func(f *firewallTest) {
		web := runtime.FirewallRule{Proto: unix.IPPROTO_TCP, First: 80, Last: 80}
		other := runtime.FirewallRule{Deny: true, Peer: netip.MustParsePrefix("192.0.2.0/24")}
		f.set(&runtime.Firewall{DenyIn: true, DenyOut: true, Rules: []runtime.FirewallRule{
			other, web, {Out: true, Proto: unix.IPPROTO_TCP, First: 443, Last: 443},
		}})
		client, _ := f.open(f.guarded, f.peer, 443)
		own := uint16(client.LocalAddr().(*net.TCPAddr).Port)
		peer := f.at(f.peer, 0).Addr()
		guarded := f.at(f.guarded, 0).Addr()
		admission := f.n.rules.Firewall(102, f.guarded.nic).Admission()
		for name, c := range map[string]struct {
			segment []byte
			want    bool
		}{
			"an allowed SYN":              {segment(4000, 80, packet.SYN), true},
			"a denied SYN":                {segment(4000, 81, packet.SYN), false},
			"an answer":                   {segment(443, own, packet.ACK), true},
			"a SYN on an outgoing flow":   {segment(443, own, packet.SYN), false},
			"an ACK without a connection": {segment(443, 81, packet.ACK), false},
		} {
			parsed, _ := packet.ParseFrame(frame(f.peer, f.guarded, peer, guarded, unix.IPPROTO_TCP, 0, c.segment))
			if admission.Passes(parsed) != c.want {
				f.Errorf("%s passes: %v", name, !c.want)
			}
		}
		syn := frame(f.peer, f.guarded, peer, guarded, unix.IPPROTO_TCP, 0, segment(4000, 80, packet.SYN))
		f.must(f.n.Replay(102, []runtime.NIC{f.guarded.nic}, [][]byte{append(make([]byte, vnetHeader), syn...)}))
		answer := frame(f.guarded, f.peer, guarded, peer, unix.IPPROTO_TCP, 0, segment(80, 4000, packet.SYN|packet.ACK))
		if f.arriving(f.guarded, f.peer, map[string][]byte{"answer": answer}) == nil {
			f.Error("the answer to a replayed SYN is dropped")
		}
	})
}
