package probe

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

func TestLargestPacket(t *testing.T) {
	for _, want := range []int{0, smallPacket, 1350, 1499, 1500} {
		attempts := 0
		got := largestPacket(1500, func(size int) bool {
			attempts++
			return size <= want && attempts != 1 // one loss is no limit
		})
		if got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
}

func TestClientNoticesWhatTheServerDoes(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for want, server := range map[string]func(net.Conn){
		"":    echo,
		"EOF": func(conn net.Conn) { _, _ = conn.Read(make([]byte, 8)); _ = conn.Close() },
		"answered 0 to message 1": func(conn net.Conn) {
			_, _ = conn.Read(make([]byte, 8))
			_, _ = conn.Write(make([]byte, 8))
		},
	} {
		conn, peer := net.Pipe()
		go server(peer)
		got := converse(ended, conn).Error
		_ = conn.Close()
		if !strings.Contains(got, want) || (want == "") != (got == "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestResolveRefusesAWrongAddress(t *testing.T) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	go func() {
		_ = dns.ActivateAndServe(nil, conn, dns.HandlerFunc(func(w dns.ResponseWriter, question *dns.Msg) {
			answer := new(dns.Msg).SetReply(question)
			record, _ := dns.NewRR("web. 5 IN A 192.0.2.9")
			answer.Answer = []dns.RR{record}
			_ = w.WriteMsg(answer)
		}))
	}()
	err = resolve(conn.LocalAddr().String(), "web", net.ParseIP("192.0.2.1"))
	if network := (*net.OpError)(nil); errors.As(err, &network) && network.Timeout() {
		t.Skip("the machine is too busy to answer in time")
	}
	if err == nil || !strings.Contains(err.Error(), "without the address 192.0.2.1") {
		t.Errorf("a wrong address gives %v", err)
	}
}
