package rtnl

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"net"
	"net/netip"
	"os"

	"github.com/mdlayher/netlink"
	iproute "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

func (v *View) applyEntry(c object.EntryChange) (err error) {
	remove := c.New == nil
	switch e := cmp.Or(c.New, c.Old).(type) {
	case object.Sysctl:
		err = os.WriteFile(sysctlDir+e.Path, []byte(e.Value), 0)
	case object.Address:
		err = v.writeAddress(e, remove)
	case object.Route:
		err = v.writeRoute(e, remove)
	case object.Rule:
		err = writeRule(c)
	default:
		err = v.writeNeighbour(e, remove)
	}
	for _, gone := range []error{unix.ENOENT, unix.ESRCH, unix.ENODEV, unix.ENXIO, unix.EADDRNOTAVAIL} {
		if remove && errors.Is(err, gone) {
			return nil
		}
	}
	return err
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

func (v *View) writeAddress(a object.Address, remove bool) error {
	index, err := v.index(a.Link)
	if err != nil {
		return err
	}
	link := &iproute.Device{LinkAttrs: iproute.LinkAttrs{Index: index}}
	address := &iproute.Addr{IPNet: ipNet(a.Prefix)}
	if a.Prefix.IsSingleIP() {
		address.Broadcast = net.IPv4zero
	}
	if remove {
		return iproute.AddrDel(link, address)
	}
	if a.Prefix.Addr().Is6() {
		address.Flags = unix.IFA_F_NODAD // detection would block it for a second
	}
	if a.Deprecated {
		address.Flags |= unix.IFA_F_NOPREFIXROUTE
		address.ValidLft = math.MaxUint32
	}
	return iproute.AddrReplace(link, address)
}

func (v *View) writeRoute(r object.Route, remove bool) (err error) {
	route := &iproute.Route{Dst: ipNet(r.To), Table: r.Table, Priority: r.Metric, Scope: iproute.SCOPE_NOWHERE}
	if r.Link != "" {
		if route.LinkIndex, err = v.index(r.Link); err != nil {
			return err
		}
	}
	if remove {
		return iproute.RouteDel(route)
	}

	route.Gw = r.Via.AsSlice()
	route.Src = r.Source.AsSlice()
	route.Protocol = iproute.RouteProtocol(r.Protocol)
	route.MTU = r.MTU
	if r.OnLink {
		route.Flags = unix.RTNH_F_ONLINK
	}
	switch {
	case r.Local:
		route.Type = unix.RTN_LOCAL
		route.Scope = iproute.SCOPE_HOST
	case r.Via.IsValid():
		route.Scope = iproute.SCOPE_UNIVERSE
	default:
		route.Scope = iproute.SCOPE_LINK
	}
	if r.Fallback {
		return ignoreExisting(iproute.RouteAppend(route))
	}
	return iproute.RouteReplace(route)
}

func ignoreExisting(err error) error {
	if errors.Is(err, unix.EEXIST) {
		return nil
	}
	return err
}

// writeRule adds the new rule before it removes the old one, because the kernel cannot replace a rule.
func writeRule(c object.EntryChange) error {
	write := func(do func(*iproute.Rule) error, e object.Entry) error {
		r, exists := e.(object.Rule)
		if !exists {
			return nil
		}
		rule := iproute.NewRule()
		rule.Src = ipNet(r.From)
		rule.Table = r.Table
		rule.Priority = r.Priority
		rule.Protocol = uint8(r.Protocol)
		return do(rule)
	}
	if err := ignoreExisting(write(iproute.RuleAdd, c.New)); err != nil {
		return err
	}
	return write(iproute.RuleDel, c.Old)
}

func familyOf(a netip.Addr) byte {
	if a.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// writeNeighbour writes a neighbour, a proxy or a forwarding entry.
func (v *View) writeNeighbour(entry object.Entry, remove bool) error {
	index, err := v.index(entry.List().Link)
	if err != nil {
		return err
	}
	message := header(unix.SizeofNdMsg, unix.AF_BRIDGE, index)
	state := uint16(unix.NUD_PERMANENT)
	var address, mac []byte
	switch e := entry.(type) {
	case object.Neighbour:
		message[0] = familyOf(e.Address)
		address = attribute(unix.NDA_DST, e.Address.AsSlice())
		mac = attribute(unix.NDA_LLADDR, e.MAC[:])
	case object.Proxy:
		message[0] = familyOf(e.Address)
		message[neighbourFlags] = unix.NTF_PROXY
		address = attribute(unix.NDA_DST, e.Address.AsSlice())
	case object.BridgeEntry:
		state = unix.NUD_NOARP
		message[neighbourFlags] = unix.NTF_MASTER
		if e.Sticky {
			message[neighbourFlags] |= iproute.NTF_STICKY
		}
		mac = attribute(unix.NDA_LLADDR, e.MAC[:])
	case object.TunnelEntry:
		message[neighbourFlags] = unix.NTF_SELF
		mac = attribute(unix.NDA_LLADDR, e.MAC[:])
		if !remove { // without a destination, the kernel removes all of them
			address = attribute(unix.NDA_DST, e.Host.AsSlice())
		}
	}
	binary.NativeEndian.PutUint16(message[neighbourState:], state)

	if remove {
		_, err = v.request(unix.RTM_DELNEIGH, netlink.Acknowledge, message, address, mac)
		return err
	}
	_, err = v.request(unix.RTM_NEWNEIGH, netlink.Acknowledge|netlink.Create|netlink.Replace, message, address, mac)
	return err
}
