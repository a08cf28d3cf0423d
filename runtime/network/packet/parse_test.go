package packet

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

type sample struct{ name, hex, want string }

func (s sample) frame(t testing.TB) []byte {
	b, err := hex.DecodeString("020000000002020000000001" + strings.ReplaceAll(s.hex, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func samples() []sample {
	const (
		ends4 = "0000 0a000001 0a000002" // after the checksum
		to6   = "fd000000000000000000000000000002"
		ends6 = "fd000000000000000000000000000001" + to6
		syn   = "0007 0050 00000001 00000002 5002 0003 00000000"
		udp   = "0007 0035 0008 0000"
		arp   = "0001 020000000001 0a000001 000000000000 0a000002"
		tcp4  = "tcp {{10.0.0.1:7 10.0.0.2:80} {2 1 2 3 [] []}}"
		tcp6  = "tcp {{[fd00::1]:7 [fd00::2]:80} {2 1 2 3 [] []}}"
	)
	return []sample{
		{"ARP", "0806 0001 0800 0604" + arp, "arp 1 10.0.0.1 10.0.0.2"},
		{"ARP of other hardware", "0806 0020 0800 0604" + arp, ""},
		{"TCP", "0800 4500 0028 0000 4000 4006" + ends4 + syn, tcp4},
		{"IP options", "0800 4600 002c 0000 0000 4006" + ends4 + "01010101" + syn, "extended " + tcp4},
		{"first fragment", "0800 4500 0028 0000 2000 4006" + ends4 + syn, "fragment " + tcp4},
		{"later fragment", "0800 4500 0028 0000 0001 4006" + ends4 + syn, "fragment "},
		{"short IP header", "0800 4400 0028 0000 0000 4006" + ends4 + syn, ""},
		{"wrong version", "0800 6500 0028 0000 0000 4006" + ends4 + syn, ""},
		{"long TCP header", "0800 4500 0028 0000 0000 4006" + ends4 + strings.Replace(syn, "5002", "6002", 1), ""},
		{"UDP", "0800 4500 001c 0000 0000 4011" + ends4 + udp, "udp {10.0.0.1:7 10.0.0.2:53}"},
		{"ping", "0800 4500 001c 0000 0000 4001" + ends4 + "08000000 00010002", "echo 00010002"},
		{"IPv6 TCP", "86dd 60000000 0014 0640" + ends6 + syn, tcp6},
		{"IPv6 options", "86dd 60000000 001c 0040" + ends6 + "0600 000000000000" + syn, "extended " + tcp6},
		{"IPv6 later fragment", "86dd 60000000 001c 2c40" + ends6 + "0600 0008 00000000" + syn, "extended fragment "},
		{"IPv6 ping", "86dd 60000000 0008 3a40" + ends6 + "80000000 00010002", "echo 00010002"},
		{"solicitation", "86dd 60000000 0018 3aff" + ends6 + "87000000 00000000" + to6, "solicitation fd00::2"},
	}
}

// describe returns what all parsers find in a frame.
func describe(b []byte) (text string) {
	add := func(found bool, format string, args ...any) {
		if found {
			text += fmt.Sprintf(format, args...)
		}
	}
	frame, _ := ParseFrame(b)
	arp, ok := frame.ARP()
	add(ok, "arp %d %s %s", arp.Operation, arp.Sender, arp.Target)
	ip, _ := frame.IP()
	add(ip.Extended, "extended ")
	add(ip.Fragment, "fragment ")
	tcp, ok := ip.TCP()
	add(ok, "tcp %v", tcp)
	udp, ok := ip.UDP()
	add(ok, "udp %v", udp)
	echo, ok := ip.Echo()
	add(ok, "echo %x", echo)
	target, ok := ip.Solicitation()
	add(ok, "solicitation %s", target)
	return text
}

func TestParse(t *testing.T) {
	for _, s := range samples() {
		b := s.frame(t)
		if got := describe(b); got != s.want {
			t.Errorf("%s: got %q, want %q", s.name, got, s.want)
		}
		for n := range b {
			if got := describe(b[:n]); got != "" {
				t.Errorf("%s: %d of %d bytes give %q", s.name, n, len(b), got)
			}
		}
	}
}

// FuzzParse checks that padding changes no result, and that the parsers agree with the builders.
func FuzzParse(f *testing.F) {
	for _, s := range samples() {
		f.Add(s.frame(f))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		padded := describe(append(bytes.Clone(b), 1, 2, 3, 4))
		if plain := describe(b); plain != "" && plain != padded {
			t.Errorf("padding changes %q to %q", plain, padded)
		}

		frame, ok := ParseFrame(b)
		if ok && !bytes.Equal(frame.Bytes(), b) {
			t.Errorf("the frame is rebuilt as %x", frame.Bytes())
		}
		if arp, ok := frame.ARP(); ok && !bytes.HasPrefix(b, arp.Frame(frame.From, frame.To)) {
			t.Errorf("%+v is rebuilt differently", arp)
		}
		ip, _ := frame.IP()
		if tcp, ok := ip.TCP(); ok {
			rebuilt, _ := ParseIP(tcp.Packet(tcp.From, tcp.To))
			if again, _ := rebuilt.TCP(); !reflect.DeepEqual(again, tcp) {
				t.Errorf("%+v is rebuilt as %+v", tcp, again)
			}
		}
	})
}
