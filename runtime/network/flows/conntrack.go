// Package flows reads the conntrack table of the current network namespace, and resets TCP connections that pass it.
// It does not know which flows belong to containers.
//
// The one rule for callers: call Reset before Untrack, so that the ends still reach each other.
package flows

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// List returns all TCP and UDP flows.
func List() (all []runtime.Flow, err error) {
	err = withTable(func(t table) (err error) {
		all, err = t.request(nl.IPCTNL_MSG_CT_GET, netlink.Dump, unix.AF_UNSPEC, nil)
		return err
	})
	return all, err
}

// From returns the ends of flows that send from an address. It leaves out the flows that use a floating address.
func From(a netip.Addr, floating ...netip.Addr) (ends []runtime.FlowEnd, err error) {
	// The kernel's filter saves decoding the other entries of a busy host during a container's downtime. For IPv6,
	// older kernels return the entries that do not match (ctnetlink_filter_match_tuple); Linux 7.3 is right.
	filters := [][]byte{nil}
	if a.Is4() {
		filters = [][]byte{sourceFilter(a, nl.CTA_TUPLE_ORIG), sourceFilter(a, nl.CTA_TUPLE_REPLY)}
	}
	seen := map[runtime.FlowEnd]bool{}
	err = withTable(func(t table) error {
		for _, filter := range filters {
			found, err := t.request(nl.IPCTNL_MSG_CT_GET, netlink.Dump, family(a), filter)
			if err != nil {
				return err
			}
			for _, f := range found {
				for _, e := range f.Ends {
					if e.From.Addr() == a && !seen[e] && !f.Uses(floating...) {
						ends = append(ends, e)
						seen[e] = true
					}
				}
			}
		}
		return nil
	})
	return ends, err
}

// Tracked returns the flow of each end that has one.
func Tracked(ends []runtime.FlowEnd) (map[runtime.FlowEnd]runtime.Flow, error) {
	all := map[runtime.FlowEnd]runtime.Flow{}
	return all, withTable(func(t table) error {
		for _, e := range ends { // the kernel finds an entry by either of its tuples
			// Only the acknowledgement ends the reply.
			found, err := t.request(nl.IPCTNL_MSG_CT_GET, netlink.Acknowledge, family(e.From.Addr()), tuple(e))
			if err != nil && !errors.Is(err, unix.ENOENT) {
				return err
			}
			for _, f := range found {
				all[e] = f
			}
		}
		return nil
	})
}

// Untrack deletes flows from the table. It ignores those that are gone.
func Untrack(all []runtime.Flow) error {
	return withTable(func(t table) error {
		for _, f := range all {
			_, err := t.request(nl.IPCTNL_MSG_CT_DELETE, netlink.Acknowledge, family(f.Ends[0].From.Addr()),
				tuple(f.Ends[0]))
			if err != nil && !errors.Is(err, unix.ENOENT) {
				return err
			}
		}
		return nil
	})
}

// table is a connection to the conntrack table.
type table struct{ conn *netlink.Conn }

// withTable calls do, unless the table is empty. Even then a dump would visit every bucket.
func withTable(do func(table) error) error {
	if count, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count"); errors.Is(err, os.ErrNotExist) ||
		string(count) == "0\n" {
		return nil
	}
	return open(do)
}

func open(do func(table) error) error {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err == nil {
		err = do(table{conn})
		go conn.Close() // it waits for the clean-up of earlier nftables transactions
	}
	if err != nil {
		return fmt.Errorf("cannot use the conntrack table: %w", err)
	}
	return nil
}

func (t table) request(
	kind int, flags netlink.HeaderFlags, family byte, attributes []byte,
) (all []runtime.Flow, err error) {
	err = t.each(kind, flags, family, attributes, func(f runtime.Flow, _ []byte) { all = append(all, f) })
	return all, err
}

// each sends a request, and calls found with each flow of the answer and its attributes.
func (t table) each(
	kind int, flags netlink.HeaderFlags, family byte, attributes []byte, found func(runtime.Flow, []byte),
) error {
	replies, err := t.conn.Execute(netlink.Message{
		Header: netlink.Header{
			Type: netlink.HeaderType(unix.NFNL_SUBSYS_CTNETLINK<<8 | kind), Flags: netlink.Request | flags,
		},
		Data: append([]byte{family, unix.NFNETLINK_V0, 0, 0}, attributes...),
	})
	for _, m := range replies {
		if m.Header.Type != netlink.Error && len(m.Data) > 4 {
			if f, ok := decode(m.Data[4:]); ok {
				found(f, m.Data[4:])
			}
		}
	}
	return err
}

// States of a TCP connection in the conntrack table, and a bit of an entry's status.
const (
	synReceived, lastACK = 2, 6 // ESTABLISHED, FIN_WAIT and CLOSE_WAIT are between them
	assured              = 1 << 2
)

// decode reads an entry. It returns false for other protocols, and for the zones of other programs.
func decode(b []byte) (f runtime.Flow, ok bool) {
	for i, kind := range []uint16{nl.CTA_TUPLE_ORIG, nl.CTA_TUPLE_REPLY} {
		t := find(b, kind)
		ip := find(t, nl.CTA_TUPLE_IP)
		ports := find(t, nl.CTA_TUPLE_PROTO)
		at := func(v4, v6, port uint16) netip.AddrPort {
			a, _ := netip.AddrFromSlice(slices.Concat(find(ip, v4), find(ip, v6)))
			return netip.AddrPortFrom(a, uint16(number(find(ports, port))))
		}
		f.Ends[i] = runtime.FlowEnd{
			Proto: byte(number(find(ports, nl.CTA_PROTO_NUM))),
			From:  at(nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC, nl.CTA_PROTO_SRC_PORT),
			To:    at(nl.CTA_IP_V4_DST, nl.CTA_IP_V6_DST, nl.CTA_PROTO_DST_PORT),
		}
	}
	switch f.Ends[0].Proto {
	case unix.IPPROTO_TCP: // in LAST_ACK both ends have sent a FIN, but the data before the second may not have arrived
		state := tcpState(b)
		f.Open = synReceived <= state && state <= lastACK
	case unix.IPPROTO_UDP:
		f.Open = number(find(b, nl.CTA_STATUS))&assured != 0
	default:
		return f, false
	}
	return f, find(b, nl.CTA_ZONE) == nil
}

func tcpState(entry []byte) uint32 {
	return number(find(find(find(entry, nl.CTA_PROTOINFO), nl.CTA_PROTOINFO_TCP), nl.CTA_PROTOINFO_TCP_STATE))
}

// find returns the data of an attribute, or nil. It allocates nothing, because a table may have a million entries.
func find(b []byte, kind uint16) []byte {
	for len(b) >= unix.SizeofNlAttr {
		size := int(binary.NativeEndian.Uint16(b))
		if size < unix.SizeofNlAttr || size > len(b) {
			break
		}
		if binary.NativeEndian.Uint16(b[2:])&nl.NLA_TYPE_MASK == kind {
			return b[unix.SizeofNlAttr:size]
		}
		b = b[min(len(b), (size+3)&^3):]
	}
	return nil
}

// number decodes a big-endian number of any length.
func number(b []byte) (n uint32) {
	for _, digit := range b {
		n = n<<8 | uint32(digit)
	}
	return n
}

func family(a netip.Addr) byte {
	if a.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

func attribute(kind int, data ...[]byte) []byte {
	return nl.NewRtAttr(kind, slices.Concat(data...)).Serialize()
}

func nested(kind int, data ...[]byte) []byte { return attribute(kind|unix.NLA_F_NESTED, data...) }

func tuple(e runtime.FlowEnd) []byte {
	from := nl.CTA_IP_V4_SRC
	to := nl.CTA_IP_V4_DST
	if e.From.Addr().Is6() {
		from = nl.CTA_IP_V6_SRC
		to = nl.CTA_IP_V6_DST
	}
	return nested(nl.CTA_TUPLE_ORIG,
		nested(nl.CTA_TUPLE_IP, attribute(from, e.From.Addr().AsSlice()), attribute(to, e.To.Addr().AsSlice())),
		nested(nl.CTA_TUPLE_PROTO, attribute(nl.CTA_PROTO_NUM, []byte{e.Proto}),
			attribute(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(e.From.Port())),
			attribute(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(e.To.Port()))))
}

// sourceFilter selects the entries whose original or reply tuple has an IPv4 source. The flags of each direction have
// the same attribute number as its tuple.
func sourceFilter(a netip.Addr, direction int) []byte {
	const filter, bySource = 25, 1 // CTA_FILTER, CTA_FILTER_F_CTA_IP_SRC
	return slices.Concat(
		nested(filter, attribute(direction, nl.Uint32Attr(bySource))),
		nested(direction, nested(nl.CTA_TUPLE_IP, attribute(nl.CTA_IP_V4_SRC, a.AsSlice()))))
}
