package network

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// A veth pair leads from a container's namespace into that of each nested container. The nested namespaces do not exist
// yet when Layout.Write restores the container's own, whose bridges and routes need the outer ends. So it creates each
// pair with a waiting inner end, which MoveNICs later moves into its namespace.

// waitingIndex is added to the index of an outer end to give that of its waiting inner end.
const waitingIndex = 1 << 30

// waitingPeer describes the inner end of a pair.
func (i iface) waitingPeer() []byte {
	return append(linkHead(waitingIndex+i.Index, 0, 0), iface{Name: fmt.Sprint("vz-", i.Index)}.named()...)
}

// readInterfacesBelow is readInterfaces for a namespace whose NICs lead to the namespace above, which may be nil.
func readInterfacesBelow(above *os.File) ([]iface, error) {
	all, err := readInterfaces()
	if err != nil || above == nil {
		return all, err
	}
	id, err := netlink.GetNetNsIdByFd(int(above.Fd())) // the dump has given an ID to each namespace with a peer
	if err != nil {
		return nil, fmt.Errorf("failed to identify a network namespace: %w", err)
	}
	for at, i := range all {
		if i.IsNIC && native(i.linkNamespace) != uint32(id) {
			all[at].IsNIC = false
			all[at].LeadsInward = true
		}
	}
	return all, nil
}

// End is one end of a veth pair between two namespaces.
type End struct {
	Name        string
	Index, Peer uint32
}

// Ends returns the ends in the current namespace that lead to the namespace above, and those that lead elsewhere.
func Ends(above *os.File) (nics, inward []End, _ error) {
	var all []iface
	err := retryInterrupted(func() (err error) {
		all, err = readInterfacesBelow(above)
		return err
	})
	for _, i := range all {
		if end := (End{i.Name, i.Index, i.Link}); i.IsNIC {
			nics = append(nics, end)
		} else if i.LeadsInward {
			inward = append(inward, end)
		}
	}
	return nics, inward, err
}

// UnmigratableNested is Unmigratable for a namespace inside a container, whose own namespace is above.
func UnmigratableNested(above *os.File) ([]string, error) {
	all, err := readInterfacesBelow(above)
	if err != nil {
		return nil, err
	}
	var peers []uint32
	for _, i := range all {
		switch {
		case i.IsNIC:
			peers = append(peers, i.Link)
		case i.LeadsInward:
			return []string{"the interface " + i.Name + " with a peer outside of the container's first namespace"}, nil
		case i.Kind == wireGuardKind, i.Kind == "tun":
			return []string{fmt.Sprintf("the interface %s (%s)", i.Name, i.Kind)}, nil
		}
	}
	return Unmigratable(peers, above)
}

// MoveNICs moves the waiting ends of a nested layout from the current namespace into the nested one.
func (l Layout) MoveNICs(into *os.File) error {
	for _, i := range l.Interfaces {
		if !i.IsNIC {
			continue
		}
		m := slices.Concat(linkHead(waitingIndex|i.Link, 0, 0), i.named(),
			attr(unix.IFLA_NET_NS_FD, nl.Uint32Attr(uint32(into.Fd()))), attr(unix.IFLA_MTU, nl.Uint32Attr(i.MTU)))
		index := attr(unix.IFLA_NEW_IFINDEX, nl.Uint32Attr(i.Index))
		err := execute(unix.NETLINK_ROUTE, unix.RTM_SETLINK, 0, slices.Concat(m, index))
		if errors.Is(err, unix.EBUSY) { // this kernel puts more interfaces, such as sit0, into each namespace
			err = execute(unix.NETLINK_ROUTE, unix.RTM_SETLINK, 0, m)
		}
		if err != nil {
			return fmt.Errorf("failed to move the interface %s into its namespace: %w", i.Name, err)
		}
	}
	return nil
}

// NoticeCarriers lets the interfaces of the current namespace send at once after their peers have come up. The kernel
// would take up to a second, but from Linux 6.8 on it updates an interface that is asked for.
func NoticeCarriers() error {
	all, err := readInterfaces()
	for _, kind := range []string{"veth", "bridge"} {
		for _, i := range all {
			if i.Kind == kind {
				_, _ = netlink.LinkByIndex(int(i.Index))
			}
		}
	}
	return err
}
