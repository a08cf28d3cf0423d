package filter

import (
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Chains that all ports share. They drop a frame or return to the port's chain. VLAN tags need no rules here, because
// guardRules drops every tagged frame.
const (
	headersChain = "headers"
	dhcpChain    = "dhcp"
)

// UDP ports of DHCP. Relays listen on the server's port.
const (
	dhcp4Server, dhcp4Client = 67, 68
	dhcp6Client, dhcp6Server = 546, 547
)

const udpHeaderSize = 8

// headerRules drop an IPv6 packet that is, or starts with, a fragment without the UDP or ICMPv6 header, as RFC 7112
// permits. No rule could tell what that packet is. The first fragment of an IPv4 packet always has the header.
func headerRules() [][]expr.Any {
	pass := verdict(expr.VerdictReturn)
	drop := dropFor(runtime.DropProtocol)
	knownProtocol := []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}}
	return [][]expr.Any{
		join(hasTransportByte(udpHeaderSize-1), protocol(unix.IPPROTO_UDP), pass),
		join(hasTransportByte(3), protocol(unix.IPPROTO_ICMPV6), pass),
		join(laterFragment6(), pass),
		join(protocol(unix.IPPROTO_UDP), drop),
		join(protocol(unix.IPPROTO_ICMPV6), drop),
		join(knownProtocol, pass),
		drop,
	}
}

// dhcpRules drop the UDP datagrams of DHCP servers and relays. They go by the destination port, because receivers
// ignore the source port.
func dhcpRules() [][]expr.Any {
	const (
		bootRequest  = 1
		relayAddress = udpHeaderSize + 24 // giaddr
	)
	pass := verdict(expr.VerdictReturn)
	drop := dropFor(runtime.DropDHCPServer)
	to := func(family, port uint16) []expr.Any {
		return join(transport(2, binaryutil.BigEndian.PutUint16(port)), frameType(family))
	}
	toServer4 := to(unix.ETH_P_IP, dhcp4Server)
	toServer6 := to(unix.ETH_P_IPV6, dhcp6Server)
	rules := [][]expr.Any{
		// th dport != 67-68 th dport != 546-547 return
		join(toPorts(dhcp4Server, dhcp4Client, expr.CmpOpNeq), toPorts(dhcp6Client, dhcp6Server, expr.CmpOpNeq), pass),
		join(frameType(unix.ETH_P_IP), laterFragment(), pass), // Linux 6.1 would read its data as ports
		join(to(unix.ETH_P_IP, dhcp4Client), drop),
		join(toServer4, transport(udpHeaderSize, []byte{bootRequest}), transport(relayAddress, make([]byte, 4)), pass),
		join(toServer4, drop),
		join(to(unix.ETH_P_IPV6, dhcp6Client), drop),
	}
	// Relays and servers accept only two messages from each other. A client's message has any other type.
	const relayForward, relayReply = 12, 13
	fromClient := []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: udpHeaderSize, Len: 1},
		&expr.Range{Op: expr.CmpOpNeq, Register: 1, FromData: []byte{relayForward}, ToData: []byte{relayReply}},
	}
	return append(rules, join(toServer6, fromClient, pass), join(toServer6, drop))
}

// hasTransportByte matches a packet that has a byte at this offset from its transport header.
func hasTransportByte(offset uint32) []expr.Any {
	return []expr.Any{&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 1}}
}

// jump continues in a chain, and with the next rule if that chain returns.
func jump(chain string) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: chain}}
}
