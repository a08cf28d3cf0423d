package conntrack

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Attributes of an entry that package nl lacks.
const (
	ctaHelper         = 5
	ctaSourceNAT      = 6
	ctaDestinationNAT = 13
	ctaMaster         = 14
	ctaAdjustOriginal = 15
	ctaAdjustReply    = 16
	ctaSynproxy       = 24
	ctaFilter         = 25
)

// headerSize is the size of the struct nfgenmsg that begins each message.
const headerSize = 4

// header returns the struct nfgenmsg for the family of an address.
func header(a netip.Addr) []byte {
	if a.Is4() {
		return []byte{unix.AF_INET, unix.NFNETLINK_V0, 0, 0}
	}
	return []byte{unix.AF_INET6, unix.NFNETLINK_V0, 0, 0}
}

// attributes is a sequence of netlink attributes. It is read in place, because a table may have a million entries.
type attributes []byte

// each yields the type, with its flags, and the data of each attribute. It stops at a malformed one.
func (b attributes) each(yield func(uint16, attributes) bool) {
	for len(b) >= unix.SizeofNlAttr {
		size := int(binary.NativeEndian.Uint16(b))
		if size < unix.SizeofNlAttr || size > len(b) {
			return
		}
		if !yield(binary.NativeEndian.Uint16(b[2:]), b[unix.SizeofNlAttr:size]) {
			return
		}
		b = b[min(len(b), (size+3)&^3):]
	}
}

// get returns the data of an attribute, or nil if it is missing.
func (b attributes) get(want uint16) attributes {
	for kind, data := range b.each {
		if kind&nl.NLA_TYPE_MASK == want {
			return data
		}
	}
	return nil
}

// number decodes a big-endian attribute of up to four bytes.
func (b attributes) number(kind uint16) (n uint32) {
	for _, digit := range b.get(kind) {
		n = n<<8 | uint32(digit)
	}
	return n
}

// only returns a copy with the attributes of some types.
func (b attributes) only(kinds ...uint16) []byte {
	return b.filter(func(kind uint16) bool { return slices.Contains(kinds, kind) })
}

// without returns a copy that lacks the attributes of some types.
func (b attributes) without(kinds ...uint16) []byte {
	return b.filter(func(kind uint16) bool { return !slices.Contains(kinds, kind) })
}

func (b attributes) filter(wanted func(kind uint16) bool) (kept []byte) {
	for kind, data := range b.each {
		if wanted(kind & nl.NLA_TYPE_MASK) {
			kept = append(kept, attribute(kind, data)...)
		}
	}
	return kept
}

func attribute(kind uint16, data []byte) []byte { return nl.NewRtAttr(int(kind), data).Serialize() }

func nested(kind uint16, parts ...[]byte) []byte {
	return attribute(kind|unix.NLA_F_NESTED, slices.Concat(parts...))
}
