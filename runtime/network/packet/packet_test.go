package packet

import (
	"net/netip"
	"slices"
	"testing"
)

func TestChecksum(t *testing.T) {
	example := []byte{0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7} // RFC 1071, section 3
	if got := Checksum(example); got != 0x220d {
		t.Errorf("an even length gives %#x", got)
	}
	if got := Checksum(append(example, 0x01)); got != 0x210d {
		t.Errorf("an odd length gives %#x", got)
	}
}

func TestPacketHasAValidChecksum(t *testing.T) {
	s := Segment{Flags: ACK, Sequence: 1 << 31, Ack: 7, Options: []byte{1, 1, 1, 1}, Data: []byte("odd")}
	for _, c := range []struct {
		from, to  string
		addresses int // offset
	}{{"192.0.2.1:1", "192.0.2.2:2", 12}, {"[2001:db8::1]:1", "[2001:db8::2]:2", 8}} {
		p := s.Packet(netip.MustParseAddrPort(c.from), netip.MustParseAddrPort(c.to))
		const protocol, length = 6, 20 + 4 + 3
		if sum := Checksum(slices.Concat([]byte{0, protocol, 0, length}, p[c.addresses:])); sum != 0 {
			t.Errorf("from %s: the receiver computes %#x", c.from, sum)
		}
	}
}
