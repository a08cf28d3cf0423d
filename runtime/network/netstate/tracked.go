package netstate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// The NAT rules and the stateful firewall of a container depend on the conntrack entries of its own network namespace.
// This file reads and recreates them.

// Attributes, flags and states of ctnetlink that package nl lacks.
const (
	ctHelper, ctSourceNAT, ctDestinationNAT, ctMaster = 5, 6, 13, 14
	ctAdjustOriginal, ctAdjustReply, ctSynproxy       = 15, 16, 24

	ctSourceTranslated, ctDestinationTranslated = 1 << 4, 1 << 5

	tcpTimeWait              = 7
	tcpBeLiberal, tcpSeenACK = 0x08, 0x20
)

// conntrackSysctl reads a number of the current network namespace. It returns 0 if the kernel has no conntrack.
func conntrackSysctl(name string) int {
	b, _ := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name)
	n, _ := strconv.Atoi(string(bytes.TrimSpace(b)))
	return n
}

// readTracked returns a request for each conntrack entry of the current network namespace that recreates it.
func readTracked() (requests [][]byte, err error) {
	if conntrackSysctl("count") == 0 { // a listing makes the kernel walk the entries of all namespaces
		return nil, nil
	}
	if expects() {
		return nil, errors.New(expectation + " cannot be migrated; try again later")
	}
	timeWait := conntrackSysctl("tcp_timeout_time_wait")
	var related [][]byte // they need their master
	const get = unix.NFNL_SUBSYS_CTNETLINK<<8 | nl.IPCTNL_MSG_CT_GET
	err = dump(unix.NETLINK_NETFILTER, get, make([]byte, genLen), func(m []byte) error {
		entry, err := parse(m, genLen)
		switch {
		case err != nil || hasEnded(entry, timeWait):
		case entry.get(ctMaster) != nil:
			related = append(related, creation(m[:genLen], entry))
		default:
			requests = append(requests, creation(m[:genLen], entry))
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list the conntrack entries: %w", err)
	}
	return append(requests, related...), nil
}

const expectation = "a connection that a conntrack helper expects"

// expects reports whether a helper, such as that for FTP, has announced a connection that has not begun yet.
func expects() (found bool) {
	const get = 1 // IPCTNL_MSG_EXP_GET
	// The request fails if the kernel has no ctnetlink.
	_ = dump(unix.NETLINK_NETFILTER, unix.NFNL_SUBSYS_CTNETLINK_EXP<<8|get, make([]byte, genLen), func([]byte) error {
		found = true
		return nil
	})
	return found
}

func tcpInfo(entry attributes) []byte {
	return attribute(entry.get(nl.CTA_PROTOINFO), nl.CTA_PROTOINFO_TCP)
}

// hasEnded reports whether both ends have closed a TCP connection and it has been idle for some seconds. A busy server
// has many thousands of such entries. TimeWait is their initial timeout in seconds.
func hasEnded(entry attributes, timeWait int) bool {
	const idle = 3 // seconds
	state := attribute(tcpInfo(entry), nl.CTA_PROTOINFO_TCP_STATE)
	return bytes.Equal(state, []byte{tcpTimeWait}) && int(bigEndian(entry.get(nl.CTA_TIMEOUT))) < timeWait-idle
}

// tuple is one direction of a conntrack entry. The fields hold the values of netlink attributes.
type tuple struct {
	addresses, protocol, rest attributes
	source, destination       uint16 // attribute types of the addresses
}

func parseTuple(b []byte) (t tuple) {
	t.rest, _ = parse(b, 0)
	t.addresses, _ = parse(t.rest.get(nl.CTA_TUPLE_IP), 0)
	t.protocol, _ = parse(t.rest.get(nl.CTA_TUPLE_PROTO), 0)
	if t.source, t.destination = nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST; t.addresses.get(t.source) == nil {
		t.source = nl.CTA_IP_V6_SRC
		t.destination = nl.CTA_IP_V6_DST
	}
	return t
}

func nested(kind uint16, parts ...[]byte) []byte {
	return attr(kind|unix.NLA_F_NESTED, slices.Concat(parts...))
}

// Attributes for the identifier of ICMP and ICMPv6 echoes, which NAT treats as a port.
const icmpID, icmp6ID = 4, 7

// untranslated returns the reply tuple that an entry had before NAT changed it.
func untranslated(original, reply tuple) []byte {
	protocol := reply.protocol.encode(noneOf(nl.CTA_PROTO_SRC_PORT, nl.CTA_PROTO_DST_PORT, icmpID, icmp6ID))
	protocol = append(protocol, original.protocol.encode(oneOf(icmpID, icmp6ID))...)
	if port := original.protocol.get(nl.CTA_PROTO_SRC_PORT); port != nil {
		protocol = slices.Concat(protocol, attr(nl.CTA_PROTO_DST_PORT, port),
			attr(nl.CTA_PROTO_SRC_PORT, original.protocol.get(nl.CTA_PROTO_DST_PORT)))
	}
	return nested(nl.CTA_TUPLE_REPLY,
		nested(nl.CTA_TUPLE_IP, attr(original.source, original.addresses.get(original.destination)),
			attr(original.destination, original.addresses.get(original.source))),
		nested(nl.CTA_TUPLE_PROTO, protocol), reply.rest.encode(noneOf(nl.CTA_TUPLE_IP, nl.CTA_TUPLE_PROTO)))
}

// translation returns a NAT attribute that maps to one address and port of the reply tuple.
func translation(kind uint16, reply tuple, address, port uint16) []byte {
	const first4, first6, ports, firstPort = 1, 4, 3, 1 // CTA_NAT_* and CTA_PROTONAT_*
	to := attr(first4, reply.addresses.get(address))
	if reply.source == nl.CTA_IP_V6_SRC {
		to = attr(first6, reply.addresses.get(address))
	}
	for _, candidate := range []uint16{port, icmpID, icmp6ID} {
		if number := reply.protocol.get(candidate); number != nil {
			return nested(kind, to, nested(ports, attr(firstPort, number)))
		}
	}
	return nested(kind, to)
}

// creation turns a listed entry into a request. The kernel translates a new entry only if the request names the NAT.
func creation(head []byte, entry attributes) []byte {
	original := parseTuple(entry.get(nl.CTA_TUPLE_ORIG))
	reply := parseTuple(entry.get(nl.CTA_TUPLE_REPLY))
	status := bigEndian(entry.get(nl.CTA_STATUS))
	b := slices.Concat(head, untranslated(original, reply), entry.encode(oneOf(nl.CTA_TUPLE_ORIG, nl.CTA_TIMEOUT,
		nl.CTA_MARK, nl.CTA_ZONE, nl.CTA_LABELS, ctHelper, ctMaster, ctAdjustOriginal, ctAdjustReply, ctSynproxy)))
	if status&ctSourceTranslated != 0 {
		b = append(b, translation(ctSourceNAT, reply, reply.destination, nl.CTA_PROTO_DST_PORT)...)
	}
	if status&ctDestinationTranslated != 0 {
		b = append(b, translation(ctDestinationNAT, reply, reply.source, nl.CTA_PROTO_SRC_PORT)...)
	}
	const settable = 1<<1 | 1<<2 | 1<<3 | 1<<10 // IPS_SEEN_REPLY, IPS_ASSURED, IPS_CONFIRMED, IPS_FIXED_TIMEOUT
	b = append(b, attr(nl.CTA_STATUS, binary.BigEndian.AppendUint32(nil, status&settable))...)
	if tcp, _ := parse(tcpInfo(entry), 0); len(tcp) > 0 {
		// The kernel does not list the windows that it has seen, so it must not check segments against them.
		flags := func(kind uint16) []byte {
			return attr(kind, []byte{append(slices.Clone(tcp.get(kind)), 0)[0]&^tcpSeenACK | tcpBeLiberal, 0xff})
		}
		b = append(b, nested(nl.CTA_PROTOINFO, nested(nl.CTA_PROTOINFO_TCP,
			tcp.encode(noneOf(nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, nl.CTA_PROTOINFO_TCP_FLAGS_REPLY)),
			flags(nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL), flags(nl.CTA_PROTOINFO_TCP_FLAGS_REPLY)))...)
	}
	return b
}

// writeTracked creates conntrack entries in the current network namespace. It continues after errors and returns the
// first.
func writeTracked(requests [][]byte) (failed error) {
	if len(requests) == 0 {
		return nil
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return err
	}
	defer func() { go conn.Close() }() // it can wait for an RCU grace period
	create := func(request []byte) error {
		_, err := conn.Execute(netlink.Message{Data: request, Header: netlink.Header{
			Type:  unix.NFNL_SUBSYS_CTNETLINK<<8 | nl.IPCTNL_MSG_CT_NEW,
			Flags: netlink.Request | netlink.Acknowledge | netlink.Create | netlink.Excl,
		}})
		return err
	}
	for _, request := range requests {
		err := create(request)
		if entry, _ := parse(request, genLen); errors.Is(err, unix.ENOENT) && entry.get(ctMaster) != nil {
			// The master has ended.
			err = create(slices.Concat(request[:genLen], entry.encode(noneOf(ctMaster))))
		}
		if err != nil && failed == nil {
			failed = fmt.Errorf("failed to create a conntrack entry: %w", err)
		}
	}
	return failed
}
