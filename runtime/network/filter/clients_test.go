package filter

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

const patience = 20 * time.Second

// clientTest uses an overlay with one IP version. The container listens on port 80.
type clientTest struct {
	*overlay
	t       *testing.T
	version int   // the index in Gateway.Addresses
	ways    []int // the hosts, and floatingHost
	tcp     *net.TCPListener
	udp     *net.UDPConn
}

func (c clientTest) address(machine int, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(gatewayOf(machine).Addresses[c.version], port)
}

// dial connects from a port of the client, which other sockets may have too.
func (c clientTest) dial(network string, from int, to netip.AddrPort) (conn net.Conn, err error) {
	d := net.Dialer{Timeout: patience, KeepAlive: -1, LocalAddr: &net.TCPAddr{Port: from}}
	if network == "udp" {
		d.LocalAddr = &net.UDPAddr{Port: from}
	}
	d.Control = func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
	}
	if err := c.client.try(func() error { conn, err = d.Dial(network, to.String()); return err }); err != nil {
		return nil, err
	}
	c.t.Cleanup(func() { conn.Close() })
	return conn, conn.SetDeadline(time.Now().Add(patience))
}

type connection struct{ client, server net.Conn }

// open opens a connection through a host, and checks that the container sees the client's address.
func (c clientTest) open(host, from int) connection {
	c.t.Helper()
	client, err := c.dial("tcp", from, c.address(host, 8080))
	must(c.t, err, c.tcp.SetDeadline(time.Now().Add(patience)))
	server, err := c.tcp.AcceptTCP()
	must(c.t, err)
	c.t.Cleanup(func() { server.Close() })
	must(c.t, server.SetKeepAlive(false))
	if seen := netip.MustParseAddrPort(server.RemoteAddr().String()); seen != c.address(9, seen.Port()) {
		c.t.Errorf("through host %d, the container sees %s", host, seen)
	}
	return connection{client, server}
}

// talk lets the server speak first, in several full segments.
func (c clientTest) talk(all ...connection) {
	c.t.Helper()
	data := make([]byte, 5000)
	for _, conn := range all {
		for _, ends := range [][2]net.Conn{{conn.server, conn.client}, {conn.client, conn.server}} {
			must(c.t, ends[1].SetDeadline(time.Now().Add(patience)))
			_, err := ends[0].Write(data)
			must(c.t, err)
			_, err = io.ReadFull(ends[1], data)
			must(c.t, err)
		}
	}
}

// lasting counts the entries of a client's port that would stay for days.
func (c clientTest) lasting(port int) int {
	name := server{ipVersion: ipVersions()[c.version], port: "vz101"}.name(clientSet)
	n := 0
	for line := range strings.Lines(c.hosts[1].run("nft -f -", "list map %s %s", bridgeSteering(), name)) {
		forDays := strings.Contains(line, "expires 4d") || strings.Contains(line, "expires 5d")
		if forDays && strings.Contains(line, fmt.Sprintf(" . %d ", port)) {
			n++
		}
	}
	return n
}

func TestClientsKeepTheirAddress(t *testing.T) {
	for i, name := range []string{"IPv4", "IPv6", "IPv4 with a floating address", "IPv6 with a floating address"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clientTest{t: t, version: i % 2, ways: []int{1, 2, 3}}
			if strings.Contains(name, "floating") {
				c.overlay = newOverlay(t, withFloating)
				c.raiseFloating()
				c.ways = append(c.ways, floatingHost)
			} else {
				c.overlay = newOverlay(t, func(*Host) {})
			}
			c.container.do(func() (err error) { c.tcp, err = net.ListenTCP("tcp", &net.TCPAddr{Port: 80}); return err })
			defer c.tcp.Close()
			c.container.do(func() (err error) { c.udp, err = net.ListenUDP("udp", &net.UDPAddr{Port: 80}); return err })
			defer c.udp.Close()

			c.checkRestartAndRestore()
			c.checkDatagrams()
			c.checkAlternation()
			c.checkRefusingMaps()
			c.checkBusyServer()
			c.checkClosedPorts()
			c.checkSamePort()
			c.checkClosing()
			c.checkVanishedClient()
			c.checkForgery()
			c.checkPathMTU()
			c.checkFlush()
			c.hosts[1].run("nft -f -", "list ruleset")
			if i == 0 {
				c.checkFlood()
			}
		})
	}
}

func (c clientTest) checkRestartAndRestore() {
	var all []connection
	for _, host := range c.ways {
		all = append(all, c.open(host, 2000+host))
	}
	if c.lasting(2002) != 1 || c.lasting(2000+floatingHost) != 0 {
		c.t.Error("want a lasting entry for an idle client of host 2, and none for one of the floating address")
	}
	c.startAgent(1)
	c.talk(all...)

	c.saveAndRestore()
	c.talk(all...)
}

func (c clientTest) openEnds() (ends map[runtime.FlowEnd]bool, err error) {
	err = c.container.try(func() (err error) { ends, err = flows.OpenEnds(); return err })
	return ends, err
}

func (c clientTest) saveAndRestore() (saved []runtime.Anchor) {
	h := c.hosts[1]
	h.do(func() (err error) {
		saved, err = h.ClientsOf(101, c.nics, c.openEnds)
		return errors.Join(err, h.SetPresent(101, nil), h.SetPresent(101, c.nics), h.RestoreClients(c.nics, saved))
	})
	return saved
}

// ask sends a datagram. The result answers it, and checks that the answer arrives.
func (c clientTest) ask(conn net.Conn) (answer func()) {
	data := []byte{0}
	_, err := conn.Write(data)
	must(c.t, err, c.udp.SetDeadline(time.Now().Add(patience)))
	_, from, err := c.udp.ReadFromUDPAddrPort(data)
	must(c.t, err)
	return func() {
		c.t.Helper()
		_, err := c.udp.WriteToUDPAddrPort(data, from)
		must(c.t, err, conn.SetDeadline(time.Now().Add(patience)))
		_, err = conn.Read(data)
		must(c.t, err)
	}
}

func (c clientTest) dialUDP(host, from int) net.Conn {
	conn, err := c.dial("udp", from, c.address(host, 8080))
	must(c.t, err)
	return conn
}

func (c clientTest) checkAlternation() {
	all := []net.Conn{c.dialUDP(2, 3100), c.dialUDP(3, 3100), c.dialUDP(1, 3100)}
	for i := range 600 {
		c.ask(all[i%2])()
	}
	for i := range 600 {
		c.ask(all[i%3])()
	}
}

// checkRefusingMaps deletes the rules that fill one map, and then two, so that a new client needs the next map.
func (c clientTest) checkRefusingMaps() {
	sv := server{ipVersion: ipVersions()[c.version], port: "vz101"}
	chain := fmt.Sprint(bridgeSteering(), " ", sv.name("new-udp"))
	for i, refusing := range []string{clientSet, clientSet + "|" + spareSet} {
		c.hosts[1].run("sh -e", `handles=$(nft -a list chain %[1]s | grep -E 'update @vz101-(%[2]s)' | grep -o '[0-9]*$')
			for h in $handles; do nft delete rule %[1]s handle $h; done`, chain, refusing)
		conn := c.dialUDP(2, 3101+i)
		c.ask(conn)()
		answer := c.ask(conn)
		c.saveAndRestore()
		answer()
	}
}

// checkBusyServer saves a map in which most connections have ended.
func (c clientTest) checkBusyServer() {
	conn := c.open(2, 3200)
	own := netip.MustParseAddrPort(conn.server.LocalAddr().String())
	var anchors []runtime.Anchor
	for port := range uint16(2 * fewClients) {
		end := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: own, To: c.address(9, 3200+port)}
		anchors = append(anchors, runtime.Anchor{FlowEnd: end, Gateway: gatewayOf(2).MAC})
	}
	h := c.hosts[1]
	answer := c.ask(c.dialUDP(2, 3200))
	for range 2 {
		h.do(func() error { return h.RestoreClients(c.nics, anchors) })
		if saved := c.saveAndRestore(); len(saved) >= fewClients {
			c.t.Errorf("%d entries were saved for a few open connections", len(saved))
		}
	}
	answer()
	c.talk(conn)
	if left, err := h.WithoutClosed(anchors, c.openEnds); len(left) != 1 {
		c.t.Errorf("%d anchors are left for one open connection: %v", len(left), err)
	}
}

// checkFlood checks that real clients pass after floods, and that the floods are not saved.
func (c clientTest) checkFlood() {
	const syns = 20000
	to := c.address(2, 8080)
	c.client.run("nft -f -",
		"table inet t { chain c { type filter hook input priority 0; tcp dport >= 10000 drop; }; }")
	c.client.do(func() error {
		raw, err := net.Dial("ip4:255", to.Addr().String())
		if err != nil {
			return err
		}
		defer raw.Close()
		for port := range uint16(syns) {
			_, _ = raw.Write(packet.Segment{Flags: packet.SYN, Window: 1}.Packet(c.address(9, 10000+port), to))
		}
		return nil
	})
	c.talk(c.open(2, 7000))
	conn := c.open(3, 7001)
	if saved := c.saveAndRestore(); len(saved) >= fewClients {
		c.t.Errorf("%d entries were saved after a SYN flood", len(saved))
	}
	for port := range 4500 {
		one := c.dialUDP(1+port%3, 10000+port)
		c.ask(one)()
		one.Close()
	}
	time.Sleep(answered) // the kernel expires the entries
	c.ask(c.dialUDP(1, 7002))
	c.hosts[1].do(func() error {
		own := c.nics[0].Addresses[0].Addr()
		ends, err := flows.From(own)
		err = errors.Join(err, c.hosts[1].dropAnswered(own, ends))
		port := netip.AddrPortFrom(own, 80)
		unanswered := runtime.FlowEnd{Proto: unix.IPPROTO_UDP, From: port, To: c.address(9, 7002)}
		if _, kept := ends[unanswered]; !kept || len(ends) >= 1500 {
			c.t.Errorf("%d flows of the container's host are left; the unanswered one: %t", len(ends), kept)
		}
		return err
	})
	answer := c.ask(c.dialUDP(2, 7000))
	if saved := c.saveAndRestore(); len(saved) >= 3000 {
		c.t.Errorf("%d entries were saved after a UDP flood", len(saved))
	}
	answer()
	c.talk(conn)
}

// checkDatagrams sends fragments from one port through each host in turn.
func (c clientTest) checkDatagrams() {
	data := make([]byte, 3000)
	c.client.run("ip -batch -", "route add 2001:db8::/120 dev lan mtu 1400") // or each first datagram would be lost
	for _, host := range slices.Concat(c.ways, c.ways) {
		conn, err := c.dial("udp", 3000, c.address(host, 8080))
		must(c.t, err)
		_, err = conn.Write(data)
		must(c.t, err, c.udp.SetDeadline(time.Now().Add(patience)))
		_, from, err := c.udp.ReadFromUDPAddrPort(data)
		must(c.t, err)
		_, err = c.udp.WriteToUDPAddrPort(data, from)
		must(c.t, err)
		if n, err := conn.Read(data); n != len(data) || from.Addr().Unmap() != c.address(9, 0).Addr() {
			c.t.Fatalf("through host %d, the container sees %s, and %d bytes return: %v", host, from, n, err)
		}
		conn.Close()
	}
}

func (c clientTest) checkClosedPorts() {
	for _, host := range c.ways {
		_, tcp := c.dial("tcp", 3001, c.address(host, 8081))
		conn, err := c.dial("udp", 3001, c.address(host, 8081))
		must(c.t, err)
		_, _ = conn.Write([]byte{0})
		if _, udp := conn.Read([]byte{0}); !errors.Is(tcp, unix.ECONNREFUSED) || !errors.Is(udp, unix.ECONNREFUSED) {
			c.t.Errorf("a closed port through host %d: %v; %v", host, tcp, udp)
		}
	}
}

// checkSamePort opens two connections from one port. Each pair takes a second, so the IP versions share the work.
func (c clientTest) checkSamePort() {
	last := c.ways[len(c.ways)-1]
	pairs := [][][2]int{{{1, 2}, {2, last}}, {{2, 1}, {last, 2}}}[c.version]
	for i, hosts := range pairs {
		c.talk(c.open(hosts[0], 4000+i), c.open(hosts[1], 4000+i))
	}
}

// checkClosing ends connections in each way, and uses their ports again through other hosts.
func (c clientTest) checkClosing() {
	for i := range 4 {
		for _, host := range []int{2, 1, 3} {
			conn := c.open(host, 5000+i)
			c.talk(conn)
			if seen := conn.server.RemoteAddr().(*net.TCPAddr).Port; seen != 5000+i {
				c.t.Errorf("the free port %d has become %d through host %d", 5000+i, seen, host)
			}
			ends := []net.Conn{conn.server, conn.client}
			if i >= 2 {
				must(c.t, ends[i%2].(*net.TCPConn).SetLinger(0))
			}
			ends[i%2].Close()
			_, _ = io.Copy(io.Discard, ends[1-i%2])
			// Close alone sends no FIN while a child of a parallel test has the descriptor, between fork and exec.
			_ = ends[1-i%2].(*net.TCPConn).CloseWrite() // it fails after a reset
			ends[1-i%2].Close()
		}
		if c.lasting(5000+i) != 0 {
			c.t.Errorf("the closed connection from port %d has left an entry", 5000+i)
		}
	}
}

// checkVanishedClient connects again from the port of a connection that only the container still has.
func (c clientTest) checkVanishedClient() {
	client := c.open(2, 5500).client.(*net.TCPConn)
	raw, err := client.SyscallConn()
	must(c.t, err)
	silence := func(fd uintptr) { must(c.t, unix.SetsockoptInt(int(fd), unix.SOL_TCP, unix.TCP_REPAIR, 1)) }
	must(c.t, raw.Control(silence), raw.Control(c.disconnect), client.Close())
	c.talk(c.open(2, 5500))
}

// disconnect frees the port of a TCP socket at once, even if a child of a parallel test has the descriptor.
func (c clientTest) disconnect(fd uintptr) {
	nowhere := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	_, _, errno := unix.Syscall(unix.SYS_CONNECT, fd, uintptr(unsafe.Pointer(&nowhere)), unsafe.Sizeof(nowhere))
	if errno != 0 {
		c.t.Fatalf("cannot disconnect the socket: %v", errno)
	}
}

// checkForgery sends segments with the address and port of an open connection through another host.
func (c clientTest) checkForgery() {
	conn := c.open(1, 6000)
	to := c.address(2, 8080)
	c.client.do(func() error {
		raw, err := net.Dial([]string{"ip4:255", "ip6:255"}[c.version], to.Addr().String())
		if err != nil {
			return err
		}
		defer raw.Close()
		for _, flags := range []byte{packet.ACK, packet.SYN, packet.RST} {
			_, failed := raw.Write(packet.Segment{Flags: flags, Sequence: 1, Window: 1}.Packet(c.address(9, 6000), to))
			err = errors.Join(err, failed)
		}
		return err
	})
	c.talk(conn)
}

func (c clientTest) checkPathMTU() {
	conn := c.open(2, 6001)
	c.hosts[2].run("ip -batch -", "route add %s dev eth0 mtu lock 1300", c.address(9, 0).Addr())
	c.talk(conn)
}

func (c clientTest) checkFlush() {
	conn := c.open(2, 6002)
	h := c.hosts[1]
	h.run("nft -f -", "flush ruleset")
	h.do(func() error { return drift.Apply(h.rules.Compare(), nil) })
	_, err := conn.server.Write([]byte{0})
	must(c.t, err)
	want := runtime.FlowEnd{
		Proto: unix.IPPROTO_TCP, From: netip.MustParseAddrPort(conn.server.LocalAddr().String()),
		To: c.address(9, 6002),
	}
	if slices.Contains(c.ways, floatingHost) {
		h = c.hosts[3]
	}
	h.do(func() error {
		for limit := time.Now().Add(patience); time.Now().Before(limit); {
			if strays, _ := h.Strays(); slices.Contains(strays, want) {
				return c.hosts[2].try(func() error { return flows.Remind([]runtime.FlowEnd{want}) })
			}
		}
		return errors.New("the answer without an entry is no stray")
	})
	c.talk(conn)
}
