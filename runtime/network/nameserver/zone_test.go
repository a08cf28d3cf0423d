package nameserver

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

func TestDecide(t *testing.T) {
	opcode := func(code int) func(*dns.Msg) { return func(m *dns.Msg) { m.Opcode = code } }
	for _, c := range []struct {
		from  string
		query message
		want  string
	}{
		{guest, query("web.", dns.TypeA), "NOERROR 10.77.1.5"},
		{guest, query("WEB.vZ.", dns.TypeAAAA), "NOERROR fd00::5"},
		{guest, query("web.vz.", dns.TypeANY), "NOERROR 10.77.1.5 fd00::5"},
		{guest, query("web.vz.", dns.TypePTR), "NOERROR"},
		{guest, query("vz.", dns.TypeNS), "NOERROR"},
		{guest, query("a.other.vz.", dns.TypeA), "NXDOMAIN"},
		{guest, query(`web\.vz.`, dns.TypeA), "forward"},
		{guest, query("dev.", dns.TypeAAAA), "NOERROR"},
		{guest, query("dev.", dns.TypeDS), "forward"},
		{guest, query("org.", dns.TypeA), "forward"},
		{guest, query(".", dns.TypeNS), "forward"},
		{guest, query("5.1.77.10.in-addr.arpa.", dns.TypePTR), "NOERROR web.vz."},
		{guest, query("5."+strings.Repeat("0.", 29)+"d.f.ip6.arpa.", dns.TypePTR), "NOERROR web.vz."},
		{guest, query("6.1.77.10.IN-ADDR.arpa.", dns.TypeANY), "NXDOMAIN"},
		{guest, query("5.0.77.10.in-addr.arpa.", dns.TypePTR), "forward"},
		{guest, query("example.org.", dns.TypeSOA, opcode(dns.OpcodeUpdate)), "NOTIMP"},
		{guest, query("example.org.", dns.TypeSOA, opcode(dns.OpcodeNotify)), "NOTIMP"},
		{isolated, query("web.", dns.TypeA), "NOERROR 10.77.1.5"},
		{isolated, query("dev.", dns.TypeDS), "NOERROR"},
		{isolated, query("org.", dns.TypeA), "NXDOMAIN"},
		{isolated, query(".", dns.TypeNS), "REFUSED"},
		{isolated, query("5.0.77.10.in-addr.arpa.", dns.TypePTR), "REFUSED"},
		{stranger, query("web.vz.", dns.TypeA), "REFUSED"},
	} {
		v := decide(c.query, zoneOf(netip.MustParseAddr(c.from)), "vz")
		got := dns.RcodeToString[v.rcode]
		for _, r := range v.records {
			got += " " + dns.Field(r, 1)
		}
		if v.forward {
			got = "forward"
		}
		if q, _ := c.query.question(); got != c.want {
			t.Errorf("%s asks %v: got %s, want %s", c.from, q, got, c.want)
		}
	}
}

func TestOwnAnswersFitTheClient(t *testing.T) {
	s := newSite(t)
	invalid := &dns.EDNS0_LOCAL{Code: dns.EDNS0SUBNET, Data: []byte{9}}
	for _, c := range []struct {
		transport     string
		query         message
		records, size int
		truncated     bool
	}{
		{"udp", query("web.vz.", dns.TypeA), 1, 40, false},
		{"udp", query("web.vz.", dns.TypeA, withEDNS1), 0, 35, false},
		{"udp", query("MaNy.vz.", dns.TypeA), 30, 505, true},
		{"udp", query("many.vz.", dns.TypeA, withEDNS(0)), 29, 500, true},
		{"udp", query("many.vz.", dns.TypeA, withEDNS(4096, invalid)), 74, 1220, true},
		{"tcp", query("many.vz.", dns.TypeA), 100, 1625, false},
	} {
		raw := s.ask(guest, c.transport, c.query)
		var m dns.Msg
		must(t, m.Unpack(raw))
		if len(m.Answer) != c.records || len(raw) != c.size || m.Truncated != c.truncated {
			t.Errorf("got %d records in %d bytes, truncated: %v; want %+v", len(m.Answer), len(raw), m.Truncated, c)
		}
	}
}

func FuzzQuery(f *testing.F) {
	whole := query("many.vz.", dns.TypeA, withEDNS(1232))
	for n := range len(whole) + 1 {
		f.Add([]byte(whole[:n]))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		r := request{query: raw, zone: zoneOf(netip.MustParseAddr(isolated))}
		if !r.query.isQuery() {
			return
		}
		v := decide(r.query, r.zone, "vz")
		if v.forward {
			t.Error("a query leaves an isolated overlay")
		}
		if m := r.compose(v); !m.answers(r.query) || len(m) > r.maxAnswer() {
			t.Errorf("the answer is %x", m)
		}
	})
}
