package rtnl

import (
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// Detour describes what keeps the packets for an address from an interface that has a route to it. It returns "" if
// they leave by that interface, if the interface has no such route, or if the kernel does not tell.
func (v *View) Detour(to netip.Addr, link string) string {
	covers := func(e object.Entry) bool {
		r := e.(object.Route)
		return r.Table == object.MainTable && r.To.Contains(to)
	}
	own, _ := v.List(object.List{Kind: object.Routes, Link: link})
	if own == nil || !slices.ContainsFunc(own.All, covers) {
		return ""
	}

	taken, err := v.routeTo(to, 0)
	rejections := []error{unix.EINVAL, unix.EHOSTUNREACH, unix.ENETUNREACH, unix.EACCES}
	if slices.ContainsFunc(rejections, func(e error) bool { return errors.Is(err, e) }) {
		return "a blackhole, unreachable or prohibit route or rule"
	}
	if err != nil || taken.Link == link {
		return ""
	}
	match, err := v.routeTo(to, unix.RTM_F_FIB_MATCH)
	switch {
	case err != nil:
		return ""
	case match.Local:
		return "a local address on " + match.Link
	case match.Link == "":
		return "the " + match.String()
	}
	return "the " + match.String() + " on " + match.Link
}

// routeTo is `ip route get`.
func (v *View) routeTo(to netip.Addr, options int) (object.Route, error) {
	const bits, flags = 1, 8 // offsets
	if to.Is4() {
		options |= unix.RTM_F_LOOKUP_TABLE // IPv6 always names the table, and refuses this flag
	}
	message := header(unix.SizeofRtMsg, familyOf(to), 0)
	message[bits] = byte(to.BitLen())
	copy(message[flags:], number(options))
	replies, err := v.request(unix.RTM_GETROUTE, 0, message, attribute(unix.RTA_DST, to.AsSlice()))
	if err != nil {
		return object.Route{}, err
	}
	return v.parseRoute(object.List{}, replies[0].Data).(object.Route), nil
}
