package rtnl

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/mdlayher/netlink"
	iproute "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

const sysctlDir = "/proc/sys/net/"

// The offsets of the state and the flags in the header of a neighbour or a forwarding entry.
const neighbourState, neighbourFlags = 8, 10

// List returns the entries of a list. It returns nil if the list's interface or sysctl does not exist.
func (v *View) List(l object.List) (listing *object.Listing, err error) {
	if listing, known := v.lists[l]; known {
		return listing, nil
	}
	if l.Sysctl != "" {
		listing, err = readSysctl(l.Sysctl)
	} else {
		listing, err = v.readList(l)
	}
	if err == nil {
		v.lists[l] = listing
	}
	return listing, err
}

// readSysctl makes three system calls, because an idle host repeats it every few seconds.
func readSysctl(path string) (*object.Listing, error) {
	var value [32]byte
	length := 0
	fd, err := unix.Open(sysctlDir+path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		length, err = unix.Read(fd, value[:])
	}
	if errors.Is(err, unix.ENOENT) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", sysctlDir+path, err)
	}
	entry := object.Sysctl{Path: path, Value: strings.TrimSpace(string(value[:length]))}
	return object.NewListing([]object.Entry{entry}), nil
}

func (v *View) readList(l object.List) (*object.Listing, error) {
	index := 0
	if l.Link != "" {
		link, err := v.Link(l.Link)
		if link == nil {
			return nil, err
		}
		index = link.Index
	}
	families := []byte{unix.AF_INET, unix.AF_INET6}
	if l.Kind == object.BridgeEntries || l.Kind == object.TunnelEntries {
		families = []byte{unix.AF_BRIDGE}
	}

	var all []object.Entry
	for _, family := range families {
		replies, err := v.dump(l, family, index)
		if errors.Is(err, unix.ENODEV) {
			return nil, nil
		}
		empty := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EAFNOSUPPORT) // no such table, or no IPv6
		if err != nil && !empty {
			return nil, fmt.Errorf("cannot read the host's addresses, routes and neighbours: %w", err)
		}
		for _, m := range replies {
			if m.Data[0] != family { // a kernel without IPv6 answers with all other families
				continue
			}
			if e := v.parseEntry(l, m.Data); e != nil {
				all = append(all, e)
			}
		}
	}
	return object.NewListing(all), nil
}

func (v *View) dump(l object.List, family byte, index int) ([]netlink.Message, error) {
	switch l.Kind {
	case object.Addresses:
		return v.request(unix.RTM_GETADDR, netlink.Dump, header(unix.SizeofIfAddrmsg, family, index))
	case object.Routes:
		filter := attribute(unix.RTA_TABLE, number(l.Table))
		if index != 0 {
			filter = append(filter, attribute(unix.RTA_OIF, number(index))...)
		}
		return v.request(unix.RTM_GETROUTE, netlink.Dump, header(unix.SizeofRtMsg, family, 0), filter)
	case object.Rules:
		return v.request(unix.RTM_GETRULE, netlink.Dump, header(unix.SizeofRtMsg, family, 0))
	}
	message := header(unix.SizeofNdMsg, family, 0)
	if l.Kind == object.Proxies {
		message[neighbourFlags] = unix.NTF_PROXY
	}
	return v.request(unix.RTM_GETNEIGH, netlink.Dump, message, attribute(unix.NDA_IFINDEX, number(index)))
}

// parseEntry returns nil for an entry that does not belong to the list.
func (v *View) parseEntry(l object.List, message []byte) object.Entry {
	switch l.Kind {
	case object.Addresses:
		return v.parseAddress(message)
	case object.Routes:
		return v.parseRoute(l, message)
	case object.Rules:
		return parseRule(message)
	}
	return parseNeighbour(l, message)
}

func (v *View) parseAddress(message []byte) object.Entry {
	const bits, flags, scope = 1, 2, 3 // offsets
	if message[scope] == unix.RT_SCOPE_LINK || message[flags]&unix.IFA_F_PERMANENT == 0 {
		return nil
	}
	a := parseAttributes(message[unix.SizeofIfAddrmsg:])
	link, _ := v.At(indexOf(message)) // without a name, the entry counts as changed
	return object.Address{
		Link:       link.Name,
		Prefix:     netip.PrefixFrom(a.address(unix.IFA_LOCAL, unix.IFA_ADDRESS), int(message[bits])),
		Deprecated: message[flags]&unix.IFA_F_DEPRECATED != 0,
	}
}

func (v *View) parseRoute(l object.List, message []byte) object.Entry {
	const bits, protocol, kind, flags = 1, 5, 7, 8 // offsets
	a := parseAttributes(message[unix.SizeofRtMsg:])
	if l.Metric != 0 && a.number(unix.RTA_PRIORITY) != l.Metric {
		return nil
	}
	to := a.address(unix.RTA_DST)
	if !to.IsValid() {
		to = netip.IPv6Unspecified()
		if message[0] == unix.AF_INET {
			to = netip.IPv4Unspecified()
		}
	}
	metrics := parseAttributes(a[unix.RTA_METRICS])
	r := object.Route{
		To:    netip.PrefixFrom(to, int(message[bits])),
		Table: a.number(unix.RTA_TABLE), Metric: a.number(unix.RTA_PRIORITY),
		Via: a.address(unix.RTA_GATEWAY), Source: a.address(unix.RTA_PREFSRC),
		Local:    message[kind] == unix.RTN_LOCAL,
		OnLink:   binary.NativeEndian.Uint32(message[flags:])&unix.RTNH_F_ONLINK != 0,
		Protocol: int(message[protocol]), MTU: metrics.number(unix.RTAX_MTU),
	}
	if !a.hasAny(unix.RTA_VIA, unix.RTA_ENCAP) { // a route that the value cannot describe has no interface
		link, _ := v.At(a.number(unix.RTA_OIF))
		r.Link = link.Name
	}
	return r
}

func parseRule(message []byte) object.Entry {
	const sourceBits, flags = 2, 8 // offsets
	a := parseAttributes(message[unix.SizeofRtMsg:])
	inverted := binary.NativeEndian.Uint32(message[flags:])&unix.FIB_RULE_INVERT != 0
	if inverted || a.hasAny(unix.FRA_DST, unix.FRA_IIFNAME, unix.FRA_OIFNAME, unix.FRA_FWMARK, unix.FRA_IP_PROTO) {
		return nil
	}
	return object.Rule{
		From:     netip.PrefixFrom(a.address(unix.FRA_SRC), int(message[sourceBits])),
		Priority: a.number(unix.FRA_PRIORITY), Table: a.number(unix.FRA_TABLE), Protocol: a.number(unix.FRA_PROTOCOL),
	}
}

func parseNeighbour(l object.List, message []byte) object.Entry {
	a := parseAttributes(message[unix.SizeofNdMsg:])
	address := a.address(unix.NDA_DST)
	mac := a.mac(unix.NDA_LLADDR)
	state := binary.NativeEndian.Uint16(message[neighbourState:])
	ofBridge := a.hasAny(unix.NDA_MASTER) && !a.hasAny(unix.NDA_VLAN) // the kernel adds a copy for the default VLAN
	switch {
	case l.Kind == object.Proxies:
		return object.Proxy{Link: l.Link, Address: address}
	case l.Kind == object.Neighbours && state == unix.NUD_PERMANENT:
		return object.Neighbour{Link: l.Link, Address: address, MAC: mac}
	case l.Kind == object.BridgeEntries && ofBridge && state == unix.NUD_NOARP:
		return object.BridgeEntry{Port: l.Link, MAC: mac, Sticky: message[neighbourFlags]&iproute.NTF_STICKY != 0}
	case l.Kind == object.TunnelEntries && address.IsValid():
		diverted := a.hasAny(unix.NDA_VNI, unix.NDA_PORT, unix.NDA_IFINDEX)
		return object.TunnelEntry{Link: l.Link, MAC: mac, Host: address, Diverted: diverted}
	}
	return nil
}

// LinkWith returns the name of the interface that has an address, or "".
func (v *View) LinkWith(address netip.Addr) (string, error) {
	replies, err := v.dump(object.List{Kind: object.Addresses}, familyOf(address), 0)
	if err != nil {
		return "", fmt.Errorf("cannot list the addresses of this host: %w", err)
	}
	for _, m := range replies {
		a := parseAttributes(m.Data[unix.SizeofIfAddrmsg:])
		if a.address(unix.IFA_LOCAL, unix.IFA_ADDRESS) == address {
			link, err := v.At(indexOf(m.Data))
			return link.Name, err
		}
	}
	return "", nil
}
