package rtnl

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// Link is an existing interface.
type Link struct {
	object.Link
	Index int

	master, parent int
}

// mark returns the alternative name of one of our interfaces.
func mark(name string) string { return "vzcluster-" + name }

// option is the attribute that holds one of object.Options.
type option struct {
	flag object.Options
	kind int
	size int
}

// bridgeOptions begins with STP, because the kernel refuses a forward delay of zero while that is on.
func bridgeOptions() []option {
	return []option{
		{object.STP, unix.IFLA_BR_STP_STATE, 4},
		{object.ForwardDelay, unix.IFLA_BR_FORWARD_DELAY, 4},
		{object.VLANFiltering, unix.IFLA_BR_VLAN_FILTERING, 1},
		{object.MulticastSnooping, unix.IFLA_BR_MCAST_SNOOPING, 1},
	}
}

func portOptions() []option {
	return []option{
		{object.Learning, unix.IFLA_BRPORT_LEARNING, 1},
		{object.FloodUnicast, unix.IFLA_BRPORT_UNICAST_FLOOD, 1},
		{object.FloodMulticast, unix.IFLA_BRPORT_MCAST_FLOOD, 1},
		{object.FloodBroadcast, unix.IFLA_BRPORT_BCAST_FLOOD, 1},
		{object.SuppressNeighbours, unix.IFLA_BRPORT_NEIGH_SUPPRESS, 1},
		{object.Isolated, unix.IFLA_BRPORT_ISOLATED, 1},
		{object.Hairpin, unix.IFLA_BRPORT_MODE, 1},
		{object.Locked, unix.IFLA_BRPORT_LOCKED, 1},
		{object.ProxyARP, unix.IFLA_BRPORT_PROXYARP, 1},
		{object.BPDUGuard, unix.IFLA_BRPORT_GUARD, 1},
	}
}

func (a *attributes) options(known []option) (set object.Options) {
	for _, o := range known {
		if a.number(o.kind) != 0 {
			set |= o.flag
		}
	}
	return set
}

// The states of a bridge port.
const portDisabled, portForwarding = 0, 3

// The values of IF_LINK_MODE_DORMANT and IF_OPER_DORMANT.
const modeDormant, stateDormant = 1, 5

func withoutStatistics() []byte {
	const skipStats = 1 << 3 // RTEXT_FILTER_SKIP_STATS
	return attribute(unix.IFLA_EXT_MASK, number(skipStats))
}

// Links reads all interfaces, which is faster than asking for hundreds of them.
func (v *View) Links() (all []*Link, err error) {
	replies, err := v.request(unix.RTM_GETLINK, netlink.Dump, header(unix.SizeofIfInfomsg, 0, 0), withoutStatistics())
	if err != nil {
		return nil, fmt.Errorf("cannot list the interfaces: %w", err)
	}
	for _, m := range replies {
		all = append(all, v.keep(parseLink(m.Data)))
	}
	for _, l := range all {
		err = errors.Join(err, v.resolve(l))
	}
	v.complete = true
	return all, err
}

// Link returns the interface with a name, or nil.
func (v *View) Link(name string) (*Link, error) {
	if l, known := v.byName[name]; known || v.complete {
		return l, nil
	}
	l, err := v.get(0, attribute(unix.IFLA_ALT_IFNAME, text(name)))
	if err != nil {
		return nil, fmt.Errorf("cannot look up interface %s: %w", name, err)
	}
	v.byName[name] = l
	return l, nil
}

// find also finds one of our interfaces that was renamed.
func (v *View) find(want object.Link) (*Link, error) {
	l, err := v.Link(want.Name)
	if l != nil || err != nil || want.Role == object.Removed {
		return l, err
	}
	return v.get(0, attribute(unix.IFLA_ALT_IFNAME, text(mark(want.Name))))
}

// At returns the interface with an index, or one without a name.
func (v *View) At(index int) (l *Link, err error) {
	if l = v.byIndex[index]; l == nil && index != 0 {
		l, err = v.get(index, nil)
	}
	if l == nil {
		l = &Link{}
	}
	return l, err
}

func (v *View) get(index int, name []byte) (*Link, error) {
	replies, err := v.request(unix.RTM_GETLINK, 0, header(unix.SizeofIfInfomsg, 0, index), name, withoutStatistics())
	if errors.Is(err, unix.ENODEV) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	l := v.keep(parseLink(replies[0].Data))
	return l, v.resolve(l)
}

func (v *View) keep(l *Link) *Link {
	v.byName[l.Name] = l
	v.byIndex[l.Index] = l
	return l
}

// resolve fills in what depends on other interfaces.
func (v *View) resolve(l *Link) error {
	master, err := v.At(l.master)
	if err != nil {
		return err
	}
	l.Master = master.Name
	l.Disabled = l.Disabled && !master.Down
	parent, err := v.At(l.parent)
	l.Parent = parent.Name
	return err
}

func parseLink(message []byte) *Link {
	flags := binary.NativeEndian.Uint32(message[8:])
	a := parseAttributes(message[unix.SizeofIfInfomsg:])
	l := &Link{Index: indexOf(message), master: a.number(unix.IFLA_MASTER)}
	l.Name = a.text(unix.IFLA_IFNAME)
	l.MTU = a.number(unix.IFLA_MTU)
	l.MAC = a.mac(unix.IFLA_ADDRESS)
	l.Down = flags&unix.IFF_UP == 0
	l.Carrier = flags&unix.IFF_LOWER_UP != 0
	l.NoARP = flags&unix.IFF_NOARP != 0
	l.Waiting = a.number(unix.IFLA_OPERSTATE) == stateDormant
	l.Dormant = l.Waiting || a.number(unix.IFLA_LINKMODE) == modeDormant
	l.Marked = bytes.Contains(a[unix.IFLA_PROP_LIST], text(mark(l.Name)))

	info := parseAttributes(a[unix.IFLA_LINKINFO])
	data := parseAttributes(info[unix.IFLA_INFO_DATA])
	switch l.Type = info.text(unix.IFLA_INFO_KIND); l.Type {
	case object.Bridge:
		l.Options = data.options(bridgeOptions())
	case object.VLAN:
		l.ID = int(binary.NativeEndian.Uint16(data[unix.IFLA_VLAN_ID]))
		l.parent = a.number(unix.IFLA_LINK)
	case object.VXLAN:
		l.ID = data.number(unix.IFLA_VXLAN_ID)
		l.Local = data.address(unix.IFLA_VXLAN_LOCAL, unix.IFLA_VXLAN_LOCAL6)
		l.Remote = data.address(unix.IFLA_VXLAN_GROUP, unix.IFLA_VXLAN_GROUP6)
		l.Port = int(binary.BigEndian.Uint16(data[unix.IFLA_VXLAN_PORT]))
		l.Learning = data.number(unix.IFLA_VXLAN_LEARNING) != 0
		l.Encrypted = a.hasAny(unix.IFLA_LINK_NETNSID) // its socket is in the namespace of the tunnel
	}

	if info.text(unix.IFLA_INFO_SLAVE_KIND) == object.Bridge {
		port := parseAttributes(info[unix.IFLA_INFO_SLAVE_DATA])
		l.Options = port.options(portOptions())
		running := l.Carrier && flags&unix.IFF_RUNNING != 0
		l.Disabled = running && port.number(unix.IFLA_BRPORT_STATE) == portDisabled
	}
	return l
}
