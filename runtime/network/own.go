package network

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// maxOwnAddresses limits the time that the announcements of one NIC add to the downtime.
const maxOwnAddresses = 256

// AnnounceOwn implements runtime.Network. It sends from inside the container. The frames therefore get the VLAN tag of
// their interface, pass the fence and the guard like any other, and teach the host's bridge their MAC.
func (p *ports) AnnounceOwn(id, pid int, nics []runtime.NIC) {
	for _, nic := range nics {
		if !nic.HasOwnAddresses() {
			continue
		}
		port, err := find(naming.Port(id, nic.Index))
		if port != nil {
			// The peer's index identifies the NIC even if the container has changed its name and its MAC.
			err = InNamespace(pid, func() error { return announceOwn(port.Attrs().ParentIndex, nic) })
		}
		if err != nil {
			p.log.Warn("failed to announce the addresses that a container has given itself", "container", id,
				"interface", naming.Inside(nic), "error", err)
		}
	}
}

// announceOwn announces the addresses of the NIC that has an index in the current network namespace, and those of the
// interfaces on top of it. An interface without an address stays silent, such as that of a VRRP backup, which has the
// same MAC as the master's.
func announceOwn(index int, nic runtime.NIC) error {
	links, err := netlink.LinkList()
	if err != nil {
		return err
	}
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer closeAsync(fd)
	given, _ := net.ParseMAC(nic.MAC)
	senders := stackedOn(index, links)
	sent := 0
	for _, a := range addrs {
		ip, _ := netip.AddrFromSlice(a.IP)
		ip = ip.Unmap()
		l := senders[a.LinkIndex]
		if l == nil || !ip.IsGlobalUnicast() {
			continue
		}
		if l.Flags&net.FlagUp == 0 || l.RawFlags&unix.IFF_NOARP != 0 {
			continue
		}
		passesGuard := nic.MayClaim(ip) && bytes.Equal(l.HardwareAddr, given)
		if !nic.Unfiltered && !passesGuard {
			continue
		}
		if sent++; sent > maxOwnAddresses {
			break
		}
		for _, frame := range announcements(l.HardwareAddr, []netip.Prefix{netip.PrefixFrom(ip, ip.BitLen())}) {
			if failed := sendFrame(fd, l.Index, frame); !errors.Is(failed, unix.ENOBUFS) { // the container's rules
				err = errors.Join(err, failed)
			}
		}
	}
	return err
}

// stackedOn returns, by index, an interface and those that send through it: its bridge, macvlans and VLANs.
func stackedOn(index int, links []netlink.Link) map[int]*netlink.LinkAttrs {
	found := map[int]*netlink.LinkAttrs{}
	next := []int{index}
	for ; len(next) > 0; next = next[1:] {
		for _, l := range links {
			switch a := l.Attrs(); {
			case found[a.Index] != nil || len(a.HardwareAddr) != 6:
			case a.Index == next[0]:
				found[a.Index] = a
				if a.MasterIndex != 0 {
					next = append(next, a.MasterIndex)
				}
			case a.ParentIndex == next[0] && slices.Contains([]string{"macvlan", "vlan"}, l.Type()):
				found[a.Index] = a
				next = append(next, a.Index)
			}
		}
	}
	return found
}
