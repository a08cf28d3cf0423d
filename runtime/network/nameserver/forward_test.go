package nameserver

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
)

const bothServers = "nameserver 127.0.2.2\nnameserver 127.0.2.3\n"

func TestFailover(t *testing.T) {
	const closed = -1
	for name, c := range map[string]struct{ first, second, winner int }{
		"NXDOMAIN is final": {dns.RcodeNameError, 0, 1},
		"FORMERR is final":  {dns.RcodeFormatError, 0, 1},
		"SERVFAIL":          {dns.RcodeServerFailure, 0, 2},
		"REFUSED":           {dns.RcodeRefused, dns.RcodeNameError, 2},
		"NOTIMP":            {dns.RcodeNotImplemented, 0, 2},
		"closed port":       {closed, 0, 2},
		"both fail":         {dns.RcodeRefused, dns.RcodeServerFailure, 1},
		"only a failure":    {dns.RcodeRefused, closed, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.resolvConf(bothServers)
			rcodes := map[int]int{1: c.first, 2: c.second}
			for i, rcode := range rcodes {
				if rcode == closed {
					s.vacate(i)
				} else {
					s.fake(i, echoing(rcode, fmt.Sprint(i)))
				}
			}
			for _, transport := range transports {
				s.relays(transport, rcodes[c.winner], fmt.Sprint(c.winner))
			}
		})
	}
}

func TestSilentServerIsPassedAndReturns(t *testing.T) {
	for _, transport := range transports {
		t.Run(transport, func(t *testing.T) {
			s := newSite(t)
			s.resolvConf(bothServers + "options timeout:1")
			servers, _ := s.upstream.endpoints(transport == "tcp")
			s.fake(2, echoing(0, "second"))
			s.relays(transport, 0, "second")
			if s.upstream.delayAfter(servers[0], time.Now()) != silentDelay {
				t.Error("the next query waits as long for the silent server")
			}

			s.vacate(2)
			s.fake(1, echoing(0, "first"))
			s.relays(transport, 0, "first")
			if s.upstream.delayAfter(servers[0], time.Now()) == silentDelay {
				t.Error("the server still counts as silent")
			}
		})
	}
}

func TestIgnoresForeignDatagramsAndAsksAgain(t *testing.T) {
	s := newSite(t)
	var asked atomic.Int32
	s.fake(1, func(q message) []message {
		if asked.Add(1) > 1 {
			return echoing(0, "right")(q)
		}
		otherID := echo(q, 0, "")
		otherID[atID]++
		otherName := echo(q, 0, "")
		otherName[headerSize+1]++
		return []message{{}, q[:5], q, otherID, otherName}
	})
	s.relays("udp", 0, "right")
}

func TestFollowsResolvConf(t *testing.T) {
	s := newSite(t)
	s.fake(1, echoing(0, "first"))
	s.fake(2, echoing(0, "second"))
	s.relays("udp", 0, "first")
	s.resolvConf("nameserver 127.0.2.3")
	s.relays("udp", 0, "second")

	must(t, os.Remove(s.upstream.file))
	must(t, os.Symlink("stub.conf", s.upstream.file))
	s.resolvConf("nameserver 127.0.2.2")
	s.relays("udp", 0, "first")

	s.resolvConf("nameserver 127.0.2.1")
	if servers, _ := s.upstream.endpoints(false); len(servers) > 0 {
		t.Errorf("the server forwards to itself: %v", servers)
	}
	if got := s.ask(guest, "udp", query("org.", dns.TypeNS)).rcode(); got != dns.RcodeServerFailure {
		t.Errorf("without a name server: got %s", dns.RcodeToString[got])
	}
}

func TestConfiguredServersReplaceResolvConf(t *testing.T) {
	s := newSite(t, func(s *Server) { s.upstream.configured = []string{"127.0.2.3"} })
	s.fake(1, echoing(0, "first"))
	s.fake(2, echoing(0, "second"))
	s.relays("udp", 0, "second")
}

func TestHostThatUsesOnlyTCP(t *testing.T) {
	s := newSite(t)
	s.resolvConf("nameserver 127.0.2.2\noptions use-vc")
	s.udp[1].Close()
	tail := strings.Repeat("x", 480)
	s.fake(1, echoing(0, tail))
	s.relays("udp", 0, tail)
	if got := s.ask(guest, "udp", query("longer.example.org.", dns.TypeA)); !got.hasAny(flagTC) {
		t.Errorf("an answer of %d bytes is not truncated", len(got))
	}
}

func TestParseSettings(t *testing.T) {
	for text, want := range map[string]string{
		"":                                 "[127.0.0.1] 5s",
		"#nameserver ::1\nnameserver bad":  "[127.0.0.1] 5s",
		"nameserver\t127.0.0.53 # stub\n":  "[127.0.0.53] 5s",
		"nameserver fe80::1%eth0":          "[fe80::1%eth0] 5s",
		"options edns0 timeout:99 ndots:2": "[127.0.0.1] 30s",
		bothServers + bothServers:          "[127.0.2.2 127.0.2.3 127.0.2.2] 5s",
	} {
		if s := parseSettings(text); fmt.Sprint(s.servers, s.timeout) != want {
			t.Errorf("%q: got %v and %v, want %s", text, s.servers, s.timeout, want)
		}
	}
}
