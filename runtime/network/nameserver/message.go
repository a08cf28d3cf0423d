package nameserver

import (
	"encoding/binary"
	"io"
	"strings"

	"github.com/miekg/dns"
)

// message is a DNS message in its wire format (RFC 1035, section 4.1). Its methods never read the data of records, so
// they work for every type and EDNS option. Check isQuery or answers first: most others need a complete header.
type message []byte

// Offsets in the header.
const (
	atID          = 0
	atFlags       = 2
	atQuestions   = 4
	atAnswers     = 6
	atAuthorities = 8
	atAdditionals = 10
	headerSize    = 12
)

// Flags in the header.
const (
	flagQR = 1 << 15
	flagAA = 1 << 10
	flagTC = 1 << 9
	flagRD = 1 << 8
	flagRA = 1 << 7
	flagCD = 1 << 4
)

func (m message) field(at int) uint16      { return binary.BigEndian.Uint16(m[at:]) }
func (m message) hasAny(flags uint16) bool { return m.field(atFlags)&flags != 0 }
func (m message) opcode() int              { return int(m.field(atFlags) >> 11 & 0xf) }
func (m message) rcode() int               { return int(m.field(atFlags) & 0xf) }
func (m message) isQuery() bool            { return len(m) >= headerSize && !m.hasAny(flagQR) }

// question returns the question and the offset of its end. That is 0 unless m has exactly one, valid question.
func (m message) question() (q dns.Question, end int) {
	if m.field(atQuestions) != 1 {
		return q, 0
	}
	name, at, err := dns.UnpackDomainName(m, headerSize)
	if err != nil || at+4 > len(m) {
		return q, 0
	}
	return dns.Question{Name: name, Qtype: m.field(at), Qclass: m.field(at + 2)}, at + 4
}

func (m message) isTransfer() bool {
	q, _ := m.question()
	return q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR
}

// edns returns the OPT record of a query without its options, or nil.
func (m message) edns() *dns.OPT {
	const fixedSize = 10 // type, class, TTL and length
	const maxRecords = 4 // a query has at most SOA, TKEY, OPT and TSIG
	_, next := m.question()
	if next == 0 {
		return nil
	}

	for range min(m.field(atAnswers)+m.field(atAuthorities)+m.field(atAdditionals), maxRecords) {
		_, at, err := dns.UnpackDomainName(m, next)
		if err != nil || at+fixedSize > len(m) {
			return nil
		}
		if m.field(at) == dns.TypeOPT {
			return &dns.OPT{Hdr: dns.RR_Header{Class: m.field(at + 2), Ttl: binary.BigEndian.Uint32(m[at+4:])}}
		}
		next = at + fixedSize + int(m.field(at+8))
	}
	return nil
}

// answers reports whether m is a response to query.
func (m message) answers(query message) bool {
	isResponse := len(m) >= headerSize && m.hasAny(flagQR)
	if !isResponse || m.field(atID) != query.field(atID) {
		return false
	}

	got, gotEnd := m.question()
	want, wantEnd := query.question()
	if gotEnd == 0 || wantEnd == 0 {
		return true // an error need not repeat the question
	}
	got.Name = strings.ToLower(got.Name)
	want.Name = strings.ToLower(want.Name)
	return got == want
}

// isFailure reports whether the resolver of glibc asks the next server after this answer.
func (m message) isFailure() bool {
	switch m.rcode() {
	case dns.RcodeServerFailure, dns.RcodeNotImplemented, dns.RcodeRefused:
		return true
	case dns.RcodeSuccess:
		empty := m.field(atAnswers) == 0 && m.field(atAdditionals) == 0
		return empty && !m.hasAny(flagAA|flagRA|flagTC)
	}
	return false
}

// framed returns m with the length that precedes it over TCP.
func (m message) framed() []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(m))), m...)
}

func readFramed(r io.Reader) (message, error) {
	var size uint16
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	m := make(message, size)
	_, err := io.ReadFull(r, m)
	return m, err
}
