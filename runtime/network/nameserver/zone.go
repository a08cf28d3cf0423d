package nameserver

import (
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/vzcluster/vzcluster/runtime"
)

const (
	// ttl is the lifetime of an answer in seconds. It is short because containers are created and removed often.
	ttl = 5
	// ednsSize limits the server's own datagrams, so that they need no fragments.
	ednsSize = 1232
)

// verdict says that a query is forwarded, or holds the server's own answer.
type verdict struct {
	forward   bool
	exists    bool // the name is in the client's zone
	truncated bool
	rcode     int
	records   []dns.RR
}

// decide returns what becomes of a query from a client with a zone.
func decide(query message, zone *runtime.Zone, domain string) verdict {
	if zone == nil {
		return verdict{rcode: dns.RcodeRefused}
	}
	if query.opcode() != dns.OpcodeQuery {
		// A name server may accept UPDATE and NOTIFY because they come from the host's address.
		return verdict{rcode: dns.RcodeNotImplemented}
	}

	q, _ := query.question()
	outside := verdict{forward: zone.Forward, rcode: dns.RcodeRefused}
	if a, ok := reverseAddr(q.Name); ok {
		if name := zone.Reverse(a); name != "" {
			return found(q, &dns.PTR{Hdr: header(q, dns.TypePTR), Ptr: name + "." + domain + "."})
		}
		if zone.Private(a) {
			return verdict{rcode: dns.RcodeNameError}
		}
		return outside
	}

	labels := dns.SplitDomainName(strings.ToLower(q.Name))
	last := len(labels) - 1
	switch {
	case len(labels) == 1 && labels[0] == domain:
		return found(q, lookup(q, zone, domain).records...) // NXDOMAIN would deny all names below it (RFC 8020)
	case len(labels) == 1:
		// A container may be named like a top-level domain, which has other types of records than addresses.
		v := lookup(q, zone, labels[0])
		asksForAddress := asksFor(q, dns.TypeA) || asksFor(q, dns.TypeAAAA)
		ours := v.exists && asksForAddress
		v.forward = zone.Forward && !ours
		return v
	case len(labels) > 1 && labels[last] == domain:
		return lookup(q, zone, strings.Join(labels[:last], "."))
	}
	return outside
}

// lookup answers q with the addresses of a name.
func lookup(q dns.Question, zone *runtime.Zone, name string) verdict {
	var records []dns.RR
	for _, a := range zone.Lookup(name) {
		if a.Is4() {
			records = append(records, &dns.A{Hdr: header(q, dns.TypeA), A: a.AsSlice()})
		} else {
			records = append(records, &dns.AAAA{Hdr: header(q, dns.TypeAAAA), AAAA: a.AsSlice()})
		}
	}
	if len(records) == 0 {
		return verdict{rcode: dns.RcodeNameError}
	}
	return found(q, records...)
}

// found answers q with those records of its name that it asks for.
func found(q dns.Question, records ...dns.RR) verdict {
	unwanted := func(r dns.RR) bool { return !asksFor(q, r.Header().Rrtype) }
	return verdict{exists: true, records: slices.DeleteFunc(records, unwanted)}
}

func asksFor(q dns.Question, kind uint16) bool {
	classMatches := q.Qclass == dns.ClassINET || q.Qclass == dns.ClassANY
	typeMatches := q.Qtype == kind || q.Qtype == dns.TypeANY
	return classMatches && typeMatches
}

func header(q dns.Question, kind uint16) dns.RR_Header {
	return dns.RR_Header{Name: q.Name, Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
}

// maxAnswer returns the size of the largest answer that the server may make for the client.
func (r request) maxAnswer() int {
	if r.stream {
		return dns.MaxMsgSize
	}
	if opt := r.query.edns(); opt != nil {
		return min(max(int(opt.UDPSize()), dns.MinMsgSize), ednsSize)
	}
	return dns.MinMsgSize
}

// compose returns the server's own answer.
func (r request) compose(v verdict) message {
	m := dns.Msg{Answer: v.records, MsgHdr: dns.MsgHdr{
		Id: r.query.field(atID), Response: true, Opcode: r.query.opcode(), Rcode: v.rcode, Truncated: v.truncated,
		Authoritative:      v.exists || v.rcode == dns.RcodeNameError,
		RecursionDesired:   r.query.hasAny(flagRD),
		RecursionAvailable: v.rcode != dns.RcodeRefused,
		CheckingDisabled:   r.query.hasAny(flagCD),
	}}
	if q, end := r.query.question(); end != 0 {
		m.Question = []dns.Question{q}
	}
	if opt := r.query.edns(); opt != nil {
		m.SetEdns0(ednsSize, opt.Do())
		if opt.Version() != 0 {
			m.Rcode = dns.RcodeBadVers
			m.Answer = nil
		}
	}

	m.Truncate(r.maxAnswer())
	m.Compress = true // Truncate turns it off for a small message
	packed, err := m.Pack()
	if err != nil {
		m.Rcode = dns.RcodeServerFailure
		packed, _ = (&dns.Msg{MsgHdr: m.MsgHdr}).Pack() // cannot fail for a header
	}
	return packed
}

// reverseAddr parses the address in an in-addr.arpa or ip6.arpa name.
func reverseAddr(name string) (netip.Addr, bool) {
	name = strings.ToLower(name)
	if s, ok := strings.CutSuffix(name, ".in-addr.arpa."); ok {
		parts := strings.Split(s, ".")
		slices.Reverse(parts)
		a, err := netip.ParseAddr(strings.Join(parts, "."))
		return a, err == nil && a.Is4()
	}
	s, ok := strings.CutSuffix(name, ".ip6.arpa.")
	if !ok {
		return netip.Addr{}, false
	}
	digits := strings.Split(s, ".")
	slices.Reverse(digits)
	raw, err := hex.DecodeString(strings.Join(digits, ""))
	if err != nil || len(raw) != 16 || len(digits) != 32 {
		return netip.Addr{}, false
	}
	return netip.AddrFrom16([16]byte(raw)), true
}
