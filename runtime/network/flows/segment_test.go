package flows

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// agent/e2e/nat_test.go checks that kernels accept the segments.
func TestSegmentsAreParsedOnlyWhole(t *testing.T) {
	for from, to := range map[string]string{"192.0.2.1:80": "10.0.0.2:50000", "[2001:db8::1]:80": "[fd00::2]:50000"} {
		sent := segment{
			runtime.FlowEnd{
				Proto: unix.IPPROTO_TCP, From: netip.MustParseAddrPort(from), To: netip.MustParseAddrPort(to),
			}, packet.ACK, 1 << 31, 7,
		}
		packet := sent.packet()
		if got, ok := parseSegment(packet); !ok || got != sent {
			t.Errorf("got %+v, want %+v", got, sent)
		}
		for n := range packet {
			if got, ok := parseSegment(packet[:n]); ok {
				t.Errorf("%d of %d bytes give %+v", n, len(packet), got)
			}
		}
	}
}
