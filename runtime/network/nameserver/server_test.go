package nameserver

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

func TestRelaysBytesThatCannotBeParsed(t *testing.T) {
	s := newSite(t)
	tail := strings.Repeat("\xc0\xff", 20000)
	s.fake(1, echoing(dns.RcodeYXDomain, tail))
	invalid := &dns.EDNS0_LOCAL{Code: dns.EDNS0SUBNET, Data: []byte(tail[:9000])}
	for _, transport := range transports {
		q := query("eXaMpLe.org.", 65280, withEDNS(65535, invalid))
		s.same(transport, s.ask(guest, transport, q), echo(q, dns.RcodeYXDomain, tail))
	}
}

func TestNameServerCannotDenyAContainer(t *testing.T) {
	s := newSite(t)
	s.fake(1, echoing(dns.RcodeNameError, ""))
	if got := s.ask(guest, "udp", query("web.", dns.TypeHTTPS)).rcode(); got != dns.RcodeSuccess {
		t.Errorf("got %s", dns.RcodeToString[got])
	}
}

// holdSlow starts a name server that reports each query for "slow.", and answers it when release is closed.
func (s *site) holdSlow() (arrived, release chan struct{}) {
	arrived = make(chan struct{}, 100)
	release = make(chan struct{})
	s.resolvConf("nameserver 127.0.2.2\noptions timeout:30")
	s.fake(1, func(m message) []message {
		if q, _ := m.question(); q.Name == "slow." {
			arrived <- struct{}{}
			<-release
		}
		return echoing(0, "")(m)
	})
	return arrived, release
}

func (s *site) await(arrived chan struct{}) {
	s.t.Helper()
	select {
	case <-arrived:
	case <-time.After(30 * time.Second):
		s.t.Fatal("the query was not forwarded")
	}
}

func (s *site) wantClosed(conn *dns.Conn) {
	s.t.Helper()
	if m, err := conn.ReadMsgHeader(nil); !errors.Is(err, io.EOF) {
		s.t.Errorf("got %x, %v; want the end of the connection", m, err)
	}
}

func TestPipelinedQueriesPassASlowOne(t *testing.T) {
	s := newSite(t)
	_, release := s.holdSlow()
	slow := query("slow.", dns.TypeA)
	fast := query("fast.", dns.TypeA)
	queries := []message{slow}
	for range 200 {
		queries = append(queries, fast)
	}
	conn := s.send(guest, "tcp", 0, queries...)
	must(t, conn.Conn.(*net.TCPConn).CloseWrite())
	for range 200 {
		s.same("fast", s.read(conn), echo(fast, 0, ""))
	}
	close(release)
	s.same("slow", s.read(conn), echo(slow, 0, ""))
	s.wantClosed(conn)
}

func TestStoppingServerAnswersWhatItHasRead(t *testing.T) {
	s := newSite(t)
	arrived, release := s.holdSlow()
	conn := s.send(guest, "udp", 0, query("slow.", dns.TypeA))
	s.await(arrived)
	s.stop()
	close(release)
	s.read(conn)
}

func TestClientAtItsLimitsHarmsNoOther(t *testing.T) {
	s := newSite(t, func(s *Server) {
		s.forwarded = quota{perClient: 9, shared: 3, guaranteed: 2}
		s.connections.perClient = 1
	})
	arrived, release := s.holdSlow()
	defer close(release)
	slow := query("slow.", dns.TypeA)
	s.send(guest, "tcp", 0, slow, slow, slow)
	for range 3 {
		s.await(arrived)
	}

	s.wantClosed(s.send(guest, "tcp", 0))
	for name, want := range map[string]int{"fast.": dns.RcodeServerFailure, "web.": dns.RcodeSuccess} {
		if got := s.ask(guest, "udp", query(name, dns.TypeA)).rcode(); got != want {
			t.Errorf("%s: got %s", name, dns.RcodeToString[got])
		}
	}
	s.relays("udp", 0, "")
	s.relays("tcp", 0, "")
}

func TestAddressInUse(t *testing.T) {
	s := newSite(t)
	if err := s.Serve(t.Context(), s.udp[0].LocalAddr().String()); err == nil {
		t.Fatal("two servers share an address")
	}
}
