package flows

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// entry is a flow as it travels between hosts.
type entry struct {
	Proto, State uint8
	Status       uint8  // its lowest byte
	Timeout      uint32 // seconds
	Ends         [2]struct{ From, To endpoint }
}

type endpoint struct {
	Address [16]byte
	Port    uint16
}

func (e endpoint) parse() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom16(e.Address).Unmap(), e.Port)
}

func (e entry) flow() (f runtime.Flow) {
	for i, end := range e.Ends {
		f.Ends[i] = runtime.FlowEnd{Proto: e.Proto, From: end.From.parse(), To: end.To.parse()}
	}
	return f
}

// More states of a TCP connection, and more bits of an entry's status.
const (
	timeWait, closed     = 7, 8
	seenReply, confirmed = 1 << 1, 1 << 3
)

// recentlyClosed is how long, in seconds, a closed connection may still retransmit its last segments. Older ones are
// most of a busy host's table.
const recentlyClosed = 10

// Export returns the flows that are translated to or from some addresses, for Import. With ended it includes the TCP
// connections that have just closed. The result is not nil.
func Export(addresses []netip.Addr, ended bool) ([]byte, error) {
	var all []entry
	var newest uint32 // timeout of a connection in TIME_WAIT
	err := withTable(func(t table) error {
		return t.each(nl.IPCTNL_MSG_CT_GET, netlink.Dump, unix.AF_UNSPEC, nil, func(f runtime.Flow, b []byte) {
			if !f.Uses(addresses...) {
				return
			}
			e := entry{
				Proto: f.Ends[0].Proto, State: uint8(tcpState(b)), Status: uint8(number(find(b, nl.CTA_STATUS))),
				Timeout: number(find(b, nl.CTA_TIMEOUT)),
			}
			for i, end := range f.Ends {
				e.Ends[i].From, e.Ends[i].To =
					endpoint{end.From.Addr().As16(), end.From.Port()}, endpoint{end.To.Addr().As16(), end.To.Port()}
			}
			if all = append(all, e); e.State == timeWait {
				newest = max(newest, e.Timeout)
			}
		})
	})
	if err != nil {
		return nil, err
	}
	return binary.Append([]byte{}, binary.BigEndian, slices.DeleteFunc(all, func(e entry) bool {
		return e.State == timeWait && (!ended || e.Timeout+recentlyClosed < newest) || e.State == closed && !ended
	}))
}

// Import replaces the flows of some addresses with a result of Export. It refuses flows of other addresses.
func Import(addresses []netip.Addr, exported []byte) error {
	all := make([]entry, len(exported)/binary.Size(entry{}))
	if n, err := binary.Decode(exported, binary.BigEndian,
		all); len(exported) > 0 && (err != nil || n != len(exported)) {
		return fmt.Errorf("%d bytes are no list of connections", len(exported))
	}
	if slices.ContainsFunc(all, func(e entry) bool { return !e.flow().Uses(addresses...) }) {
		return fmt.Errorf("a connection does not use any of the addresses %v", addresses)
	}
	old, err := List()
	if err = errors.Join(err,
		Untrack(slices.DeleteFunc(old, func(f runtime.Flow) bool { return !f.Uses(addresses...) }))); err != nil ||
		len(all) == 0 {
		return err
	}
	return open(func(t table) error {
		for _, e := range all {
			err := t.create(e)
			if errors.Is(err, unix.EEXIST) { // this host has tracked the container's end with another translation
				for _, end := range e.flow().Ends {
					_, _ = t.request(nl.IPCTNL_MSG_CT_DELETE, netlink.Acknowledge, family(end.From.Addr()), tuple(end))
				}
				err = t.create(e)
			}
			if err != nil && !errors.Is(err, unix.EEXIST) {
				return err
			}
		}
		return nil
	})
}

// create adds an entry. The kernel translates it only if the request names the NAT, and derives the reply from that.
func (t table) create(e entry) error {
	first := e.flow().Ends[0]
	second := e.flow().Ends[1]
	reply := tuple(runtime.FlowEnd{Proto: e.Proto, From: first.To, To: first.From})
	request := slices.Concat(tuple(first), nested(nl.CTA_TUPLE_REPLY, reply[unix.SizeofNlAttr:]),
		attribute(nl.CTA_TIMEOUT, nl.BEUint32Attr(max(1, e.Timeout))),
		attribute(nl.CTA_STATUS, nl.BEUint32Attr(uint32(e.Status&(seenReply|assured)|confirmed))))
	const sourceNAT, destinationNAT = 6, 13 // CTA_NAT_SRC, CTA_NAT_DST
	if first.From != second.To {
		request = append(request, translation(sourceNAT, second.To)...)
	}
	if first.To != second.From {
		request = append(request, translation(destinationNAT, second.From)...)
	}
	if e.Proto == unix.IPPROTO_TCP {
		// The window scale is known only from the handshake, so this host cannot check sequence numbers.
		const liberal = 0x08 // IP_CT_TCP_FLAG_BE_LIBERAL
		flags := []byte{liberal, liberal}
		request = append(request, nested(nl.CTA_PROTOINFO,
			nested(nl.CTA_PROTOINFO_TCP, attribute(nl.CTA_PROTOINFO_TCP_STATE, []byte{e.State}),
				attribute(nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, flags),
				attribute(nl.CTA_PROTOINFO_TCP_FLAGS_REPLY, flags)))...)
	}
	_, err := t.request(nl.IPCTNL_MSG_CT_NEW, netlink.Acknowledge|netlink.Create|netlink.Excl,
		family(first.From.Addr()), request)
	return err
}

func translation(kind int, to netip.AddrPort) []byte {
	const ports, firstPort = 3, 1 // CTA_NAT_PROTO, CTA_PROTONAT_PORT_MIN
	address := 1                  // CTA_NAT_V4_MINIP
	if to.Addr().Is6() {
		address = 4
	}
	return nested(kind, attribute(address, to.Addr().AsSlice()),
		nested(ports, attribute(firstPort, nl.BEUint16Attr(to.Port()))))
}
