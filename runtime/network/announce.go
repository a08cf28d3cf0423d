package network

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// announce sends gratuitous ARP, as request and as reply since neighbours differ in what they heed, and unsolicited
// neighbour advertisements. They go out through the bridge device, to all its ports, with the container's MAC as source:
// from that every bridge and switch on the way learns the new place. The reply goes to the LAN only, if it is known where
// that is: containers heed the request, and a frame to a thousand of them takes milliseconds.
func (n *Network) announce(s runtime.Segment, bridge netlink.Link, mac net.HardwareAddr, addrs []netip.Prefix) error {
	lan := bridge
	if uplink := n.uplink(s); uplink != "" {
		if l, err := find(uplink); err == nil && l != nil {
			lan = l
		}
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("cannot announce the addresses: %w", err)
	}
	defer closeBeside(fd)
	for _, frame := range announcements(mac, addrs) {
		to := bridge
		if isReply(frame) {
			to = lan
		}
		err := unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: to.Attrs().Index})
		if err != nil && to == bridge { // the uplink may be down
			return fmt.Errorf("cannot announce the addresses: %w", err)
		}
	}
	return nil
}

// closeBeside closes a packet socket without waiting: that takes a grace period of the kernel, 10 ms and more.
func closeBeside(fd int) { go unix.Close(fd) }

// isReply says whether a frame is a reply of ARP.
func isReply(frame []byte) bool {
	return binary.BigEndian.Uint16(frame[12:]) == unix.ETH_P_ARP && frame[21] == 2
}

func announcements(mac net.HardwareAddr, addrs []netip.Prefix) [][]byte {
	var frames [][]byte
	for _, p := range addrs {
		if p.Addr().Is4() {
			frames = append(frames, arpFrame(1, mac, p.Addr()), arpFrame(2, mac, p.Addr()))
		} else {
			frames = append(frames, advertisement(mac, p.Addr()))
		}
	}
	return frames
}

// arpFrame says that the address is at the MAC; operation 1 is a request, 2 a reply.
func arpFrame(operation byte, mac net.HardwareAddr, a netip.Addr) []byte {
	f := make([]byte, 0, 42)
	f = append(f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff)
	f = append(f, mac...)
	f = binary.BigEndian.AppendUint16(f, unix.ETH_P_ARP)
	f = append(f, 0, 1, 8, 0, 6, 4, 0, operation)
	f = append(f, mac...)
	f = append(f, a.AsSlice()...)
	if operation == 1 {
		f = append(f, 0, 0, 0, 0, 0, 0)
	} else {
		f = append(f, mac...)
	}
	return append(f, a.AsSlice()...)
}

// question is sent to a MAC in a neighbour's name: where is that address? Whoever is asked knows the neighbour from then on.
func question(from, to net.HardwareAddr, neighbour, a netip.Addr) []byte {
	if a.Is4() {
		f := arpFrame(1, from, neighbour)
		copy(f, to)
		copy(f[38:], a.AsSlice())
		return f
	}
	solicitation := append([]byte{135, 0, 0, 0, 0, 0, 0, 0}, a.AsSlice()...)
	return icmpFrame(from, to, neighbour, a, append(append(solicitation, 1, 1), from...))
}

// advertisement is an unsolicited ICMPv6 neighbour advertisement to all nodes, with the override flag.
func advertisement(mac net.HardwareAddr, a netip.Addr) []byte {
	icmp := append([]byte{136, 0, 0, 0, 0x20, 0, 0, 0}, a.AsSlice()...)
	return icmpFrame(mac, net.HardwareAddr{0x33, 0x33, 0, 0, 0, 1}, a, netip.MustParseAddr("ff02::1"), append(append(icmp, 2, 1), mac...))
}

// icmpFrame puts a message of ICMPv6 that says nothing of its checksum into a frame.
func icmpFrame(from, to net.HardwareAddr, source, destination netip.Addr, icmp []byte) []byte {
	pseudo := append(source.AsSlice(), destination.AsSlice()...)
	pseudo = append(pseudo, 0, 0, 0, byte(len(icmp)), 0, 0, 0, unix.IPPROTO_ICMPV6)
	binary.BigEndian.PutUint16(icmp[2:], checksum(append(pseudo, icmp...)))

	f := append(append([]byte{}, to...), from...)
	f = binary.BigEndian.AppendUint16(f, unix.ETH_P_IPV6)
	f = append(f, 0x60, 0, 0, 0, 0, byte(len(icmp)), unix.IPPROTO_ICMPV6, 255)
	f = append(f, source.AsSlice()...)
	f = append(f, destination.AsSlice()...)
	return append(f, icmp...)
}

// checksum is the Internet checksum of an even number of bytes.
func checksum(b []byte) uint16 {
	var sum uint32
	for i := 0; i+1 < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
