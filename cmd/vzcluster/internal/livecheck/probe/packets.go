package probe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sort"
	"syscall"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

const (
	smallPacket = 100 // bytes
	icmpHeader  = 8
)

// ipVersion holds what differs between ICMP and ICMPv6.
type ipVersion struct {
	network        string
	header         int // bytes of the IP header
	request, reply icmp.Type
	// With this socket option, the kernel does not fragment a packet, and ignores a path MTU that it has learned.
	level, option, value int
}

func versionOf(address netip.Addr) ipVersion {
	if address.Is4() {
		return ipVersion{
			network: "ip4:1", header: ipv4.HeaderLen, request: ipv4.ICMPTypeEcho, reply: ipv4.ICMPTypeEchoReply,
			level: unix.IPPROTO_IP, option: unix.IP_MTU_DISCOVER, value: unix.IP_PMTUDISC_PROBE,
		}
	}
	return ipVersion{
		network: "ip6:58", header: ipv6.HeaderLen, request: ipv6.ICMPTypeEchoRequest, reply: ipv6.ICMPTypeEchoReply,
		level: unix.IPPROTO_IPV6, option: unix.IPV6_MTU_DISCOVER, value: unix.IPV6_PMTUDISC_PROBE,
	}
}

// pinger sends pings to one address.
type pinger struct {
	ipVersion
	conn *net.IPConn
}

func newPinger(address string) (*pinger, error) {
	to, err := netip.ParseAddr(address)
	if err != nil {
		return nil, err
	}
	v := versionOf(to)
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		var refused error
		err := raw.Control(func(fd uintptr) { refused = unix.SetsockoptInt(int(fd), v.level, v.option, v.value) })
		return errors.Join(err, refused)
	}}
	conn, err := dialer.Dial(v.network, address)
	if err != nil {
		return nil, err
	}
	return &pinger{ipVersion: v, conn: conn.(*net.IPConn)}, nil
}

// ping sends an IP packet of size bytes, and waits briefly for its echo. A late echo of that size counts too.
func (p *pinger) ping(size int) error {
	data := bytes.Repeat([]byte{0x5a}, size-p.header-icmpHeader)
	request, err := (&icmp.Message{Type: p.request, Body: &icmp.Echo{ID: 1, Seq: size, Data: data}}).Marshal(nil)
	if err != nil {
		return err
	}
	if err := p.conn.SetDeadline(time.Now().Add(retryInterval)); err != nil {
		return err
	}
	if _, err := p.conn.Write(request); err != nil {
		return err
	}

	buffer := make([]byte, size)
	for {
		n, _, err := p.conn.ReadFrom(buffer)
		if err != nil {
			return err
		}
		answer, err := icmp.ParseMessage(p.reply.Protocol(), buffer[:n])
		if err != nil || answer.Type != p.reply {
			continue
		}
		if body, ok := answer.Body.(*icmp.Echo); ok && body.Seq == size && bytes.Equal(body.Data, data) {
			return nil
		}
	}
}

// tryPackets finds the largest packet up to the container's MTU that reaches an address and returns.
func tryPackets(ctx context.Context, address string) Outcome {
	nic, err := net.InterfaceByName("eth0")
	if err != nil {
		return outcomeOf(err)
	}
	p, err := newPinger(address)
	if err != nil {
		return outcomeOf(err)
	}
	defer p.conn.Close()

	if retry(ctx, func() error { return p.ping(nic.MTU) }) == nil {
		return Outcome{MTU: nic.MTU, Largest: nic.MTU}
	}
	largest := largestPacket(nic.MTU, func(size int) bool { return p.ping(size) == nil })
	o := Outcome{MTU: nic.MTU, Largest: largest}
	if largest == 0 {
		o.Error = address + " answers no ping"
	} else if largest < nic.MTU {
		o.Error = fmt.Sprintf("packets of %d bytes are lost; the largest that passes has %d bytes", nic.MTU, largest)
	}
	return o
}

// largestPacket returns the largest size up to mtu that passes in one of two attempts, or 0 if a small packet does not.
func largestPacket(mtu int, passes func(size int) bool) int {
	lost := func(extra int) bool {
		for range 2 {
			if passes(smallPacket + extra) {
				return false
			}
		}
		return true
	}
	if lost(0) {
		return 0
	}
	return smallPacket + sort.Search(mtu-smallPacket, func(extra int) bool { return lost(extra + 1) })
}
