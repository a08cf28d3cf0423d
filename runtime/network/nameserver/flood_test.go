package nameserver

import (
	"net"
	"net/netip"
	"testing"
	"time"
)

func TestFloodFilter(t *testing.T) {
	for own, other := range map[string]string{"127.0.0.1": "127.0.0.2", "::1": "fd00::1"} {
		t.Run(own, func(t *testing.T) {
			conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(own)})
			if err != nil {
				t.Skip("the host lacks this IP version:", err)
			}
			defer conn.Close()
			must(t, conn.SetDeadline(time.Now().Add(30*time.Second)))
			send := func(text string) {
				_, err := conn.WriteTo([]byte(text), conn.LocalAddr())
				must(t, err)
			}
			passes := func(text string) {
				send(text)
				if got, err := readDatagram(conn); string(got) != text {
					t.Errorf("got %q, %v; want %q", got, err, text)
				}
			}

			f := floodFilter{conn: conn, period: time.Hour}
			f.block(netip.MustParseAddr(other))
			passes("before")

			f.block(netip.MustParseAddr(own))
			send("blocked")
			must(t, conn.SetDeadline(time.Now().Add(50*time.Millisecond)))
			if got, err := readDatagram(conn); err == nil {
				t.Errorf("got %q", got)
			}

			must(t, conn.SetDeadline(time.Now().Add(30*time.Second)))
			f.clear()
			passes("after")
		})
	}
}
