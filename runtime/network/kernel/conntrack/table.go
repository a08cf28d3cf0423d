package conntrack

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Table is a connection to the conntrack table of one network namespace.
type Table struct{ conn *netlink.Conn }

// Open connects to the table of the current network namespace.
func Open() (Table, error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	return Table{conn}, err
}

// Close closes the connection in the background, because the kernel waits for earlier nftables transactions.
func (t Table) Close() { go t.conn.Close() }

// List returns all entries.
func (t Table) List() ([]Entry, error) {
	return t.request(nl.IPCTNL_MSG_CT_GET, netlink.Dump, make([]byte, headerSize))
}

// ListFrom returns at least the entries that have a source address in either direction. An entry may appear twice.
func (t Table) ListFrom(a netip.Addr) (all []Entry, err error) {
	// The kernel's filter saves decoding the other entries of a busy host during a container's downtime. For IPv6,
	// older kernels return the entries that do not match (ctnetlink_filter_match_tuple); Linux 7.3 is right.
	if !a.Is4() {
		return t.request(nl.IPCTNL_MSG_CT_GET, netlink.Dump, header(a))
	}

	// The flags of each direction have the same attribute number as its tuple.
	const bySource = 1 // CTA_FILTER_F_CTA_IP_SRC
	for _, direction := range []uint16{nl.CTA_TUPLE_ORIG, nl.CTA_TUPLE_REPLY} {
		filter := slices.Concat(header(a),
			nested(ctaFilter, attribute(direction, nl.Uint32Attr(bySource))),
			nested(direction, nested(nl.CTA_TUPLE_IP, attribute(nl.CTA_IP_V4_SRC, a.AsSlice()))))
		found, err := t.request(nl.IPCTNL_MSG_CT_GET, netlink.Dump, filter)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

// Get returns the entry that has an end, or nil if there is none.
func (t Table) Get(end runtime.FlowEnd) (Entry, error) {
	// Only the acknowledgement ends the reply.
	found, err := t.request(nl.IPCTNL_MSG_CT_GET, netlink.Acknowledge, key(end))
	if errors.Is(err, unix.ENOENT) {
		return nil, nil
	}
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return found[0], nil
}

// Delete deletes the entry that has an end. It is idempotent.
func (t Table) Delete(end runtime.FlowEnd) error {
	_, err := t.request(nl.IPCTNL_MSG_CT_DELETE, netlink.Acknowledge, key(end))
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

// Create adds an entry from a result of Entry.Creation. It fails with EEXIST if another entry has one of the tuples.
// An entry whose master has ended is created without one.
func (t Table) Create(creation []byte) error {
	const flags = netlink.Acknowledge | netlink.Create | netlink.Excl
	_, err := t.request(nl.IPCTNL_MSG_CT_NEW, flags, creation)

	e := Entry(creation)
	if errors.Is(err, unix.ENOENT) && e.HasMaster() {
		_, err = t.request(nl.IPCTNL_MSG_CT_NEW, flags, slices.Concat(e.header(), e.attributes().without(ctaMaster)))
	}
	return err
}

func (t Table) request(kind netlink.HeaderType, flags netlink.HeaderFlags, body []byte) (all []Entry, err error) {
	replies, err := t.conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_CTNETLINK<<8 | kind, Flags: netlink.Request | flags},
		Data:   body,
	})
	for _, m := range replies {
		if m.Header.Type != netlink.Error && len(m.Data) > headerSize {
			all = append(all, m.Data)
		}
	}
	return all, err
}
