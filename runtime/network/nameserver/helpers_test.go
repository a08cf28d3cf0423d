package nameserver

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/vzcluster/vzcluster/runtime"
)

// The addresses of clients.
const (
	guest     = "127.0.1.1"
	neighbour = "127.0.1.2"
	isolated  = "127.0.1.3"
	stranger  = "127.0.1.4"
)

var transports = []string{"udp", "tcp"}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func zoneOf(client netip.Addr) *runtime.Zone {
	if client.String() == stranger {
		return nil
	}
	web := []netip.Addr{netip.MustParseAddr("10.77.1.5"), netip.MustParseAddr("fd00::5")}
	names := map[string][]netip.Addr{"web": web, "dev": web[:1], "many": slices.Repeat(web[:1], 100)}
	return &runtime.Zone{
		Client: int(client.As4()[3]), Forward: client.String() != isolated,
		Lookup:  func(name string) []netip.Addr { return names[name] },
		Reverse: func(a netip.Addr) string { return map[netip.Addr]string{web[0]: "web", web[1]: "web"}[a] },
		Private: netip.MustParsePrefix("10.77.1.0/24").Contains,
	}
}

// site is a server at 127.0.2.1, and sockets for name servers with the same port at 127.0.2.2 and 127.0.2.3.
type site struct {
	*Server
	t    *testing.T
	udp  [3]*net.UDPConn
	tcp  [3]*net.TCPListener
	stop func()
}

func newSite(t *testing.T, changes ...func(*Server)) *site {
	t.Parallel()
	s := &site{Server: New(Config{Domain: "vz", Zone: zoneOf}), t: t}
	err := s.listen()
	for tries := 0; err != nil && tries < 20; tries++ {
		err = s.listen()
	}
	must(t, err)
	s.upstream.file = filepath.Join(t.TempDir(), "resolv.conf")
	s.resolvConf("nameserver 127.0.2.2")
	for _, change := range changes {
		change(s.Server)
	}

	ctx, cancel := context.WithCancel(t.Context())
	s.stop = cancel
	var served sync.WaitGroup
	served.Go(func() { s.serve(ctx, s.udp[0], s.tcp[0]) })
	t.Cleanup(func() {
		served.Wait()
		if held := s.queries.total + s.forwarded.total + s.connections.total; held != 0 {
			t.Errorf("%d units of the quotas were not released", held)
		}
	})
	return s
}

func (s *site) listen() error {
	port := 0
	for i := range s.udp {
		ip := net.IPv4(127, 0, 2, byte(i+1))
		tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: ip, Port: port})
		if err != nil {
			return err
		}
		s.t.Cleanup(func() { tcp.Close() })
		port = tcp.Addr().(*net.TCPAddr).Port
		udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip, Port: port})
		if err != nil {
			return err
		}
		s.t.Cleanup(func() { udp.Close() })
		s.tcp[i] = tcp
		s.udp[i] = udp
	}
	s.upstream.port = uint16(port)
	return nil
}

func (s *site) resolvConf(text string) { must(s.t, os.WriteFile(s.upstream.file, []byte(text), 0o644)) }

// vacate closes the sockets of name server i.
func (s *site) vacate(i int) {
	s.udp[i].Close()
	s.tcp[i].Close()
}

// fake makes name server i reply with the messages that answer returns.
func (s *site) fake(i int, answer func(message) []message) {
	go func() {
		for {
			buf := make(message, dns.MaxMsgSize)
			n, from, err := s.udp[i].ReadFrom(buf)
			if err != nil {
				return
			}
			go func() {
				for _, m := range answer(buf[:n]) {
					_, _ = s.udp[i].WriteTo(m, from)
				}
			}()
		}
	}()
	go func() {
		for {
			conn, err := s.tcp[i].Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				if query, err := readFramed(conn); err == nil {
					for _, m := range answer(query) {
						_, _ = conn.Write(m.framed())
					}
				}
			}()
		}
	}()
}

// echo returns a response with all bytes of the query, and then those of tail.
func echo(query message, rcode int, tail string) message {
	m := append(slices.Clone(query), tail...)
	m[atFlags] |= flagQR >> 8
	m[atFlags+1] |= flagRA | byte(rcode)
	return m
}

func echoing(rcode int, tail string) func(message) []message {
	return func(query message) []message { return []message{echo(query, rcode, tail)} }
}

func query(name string, kind uint16, changes ...func(*dns.Msg)) message {
	m := new(dns.Msg).SetQuestion(name, kind)
	for _, change := range changes {
		change(m)
	}
	packed, err := m.Pack()
	if err != nil {
		panic(err)
	}
	return packed
}

func withEDNS(size uint16, options ...dns.EDNS0) func(*dns.Msg) {
	return func(m *dns.Msg) { m.SetEdns0(size, true).IsEdns0().Option = options }
}

func withEDNS1(m *dns.Msg) { m.SetEdns0(1232, false).IsEdns0().SetVersion(1) }

// send sends queries to server i, of which 0 is ours.
func (s *site) send(from, transport string, i int, queries ...message) *dns.Conn {
	s.t.Helper()
	dialer := net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(from)}}
	if transport == "tcp" {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(from)}
	}
	raw, err := dialer.Dial(transport, s.udp[i].LocalAddr().String())
	must(s.t, err)
	s.t.Cleanup(func() { raw.Close() })
	must(s.t, raw.SetDeadline(time.Now().Add(30*time.Second)))

	conn := &dns.Conn{Conn: raw, UDPSize: dns.MaxMsgSize}
	for _, q := range queries {
		_, err := conn.Write(q)
		must(s.t, err)
	}
	return conn
}

func (s *site) read(conn *dns.Conn) message {
	s.t.Helper()
	m, err := conn.ReadMsgHeader(nil)
	must(s.t, err)
	return m
}

func (s *site) ask(from, transport string, q message) message {
	s.t.Helper()
	conn := s.send(from, transport, 0, q)
	defer conn.Close()
	return s.read(conn)
}

func (s *site) same(what string, got, want message) {
	s.t.Helper()
	if !slices.Equal(got, want) {
		s.t.Errorf("%s: got %d bytes %.80q, want %d bytes %.80q", what, len(got), got, len(want), want)
	}
}

// relays checks that a client gets the answer of a name server that is echoing(rcode, tail).
func (s *site) relays(transport string, rcode int, tail string) {
	s.t.Helper()
	q := query("example.org.", dns.TypeA)
	s.same(transport, s.ask(neighbour, transport, q), echo(q, rcode, tail))
}
