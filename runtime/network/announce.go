package network

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// attract waits until the interfaces that take a container's traffic forward, and tells the network where they are.
func (h *host) attract(id int, c desired.Container, timeout time.Duration) (err error) {
	if !c.Reachable() || h.fence.Disconnected(id) {
		return nil
	}
	for _, nic := range c.NICs {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		if c.Diverted && c.Served {
			err = errors.Join(err, h.attractToStandIn(ctx, id, nic))
		} else if c.Stage == desired.Open {
			err = errors.Join(err, h.attractToPort(ctx, id, nic))
		}
		cancel()
	}
	return err
}

func (h *host) attractToPort(ctx context.Context, id int, nic runtime.NIC) error {
	name := naming.Port(id, nic.Index)
	port, err := netlink.LinkByName(name)
	if err != nil {
		return fmt.Errorf("interface %s: %w", name, err)
	}
	if err := cmp.Or(waitUp(ctx, name), waitForwarding(ctx, name)); err != nil {
		return err
	}
	if nic.Segment.Routed {
		_, _ = netlink.LinkByName(naming.Router) // a query applies a pending change of the carrier
		if err := waitUp(ctx, naming.Router); err != nil {
			return err
		}
		return h.announceNIC(id, nic)
	}
	// The bridge learned the MAC on its uplink while the container was on another host.
	mac := object.ParseMAC(nic.MAC)
	if err := learn(port, mac[:]); err != nil || nic.Unfiltered { // only AnnounceOwn knows the MAC of such a NIC
		return err
	}
	return h.announceNIC(id, nic)
}

func (h *host) attractToStandIn(ctx context.Context, id int, nic runtime.NIC) error {
	port := naming.Port(id, nic.Index)
	_, _ = netlink.LinkByName(naming.StandIn(port)) // a query applies a pending change of the carrier
	if err := waitForwarding(ctx, naming.StandIn(port)); err != nil {
		return err
	}
	if exists(port) { // the network knows where the container is
		return nil
	}
	return h.announceNIC(id, nic)
}

// announceNIC announces the addresses of a NIC in its segment, or those of a routed one on the LAN with the host's MAC.
func (h *host) announceNIC(id int, nic runtime.NIC) error {
	segment := nic.Segment
	if segment.Routed {
		segment = runtime.Segment{}
	}
	bridge, err := h.bridge(segment)
	if err != nil {
		return err
	}
	mac := object.ParseMAC(nic.MAC)
	if nic.Segment.Routed {
		copy(mac[:], bridge.Attrs().HardwareAddr)
	}
	if err := h.announce(id, segment, bridge, mac[:], nic.Addresses); err != nil {
		return err
	}
	for _, p := range nic.Addresses {
		forgetFormerOwner(bridge, p.Addr(), mac[:])
	}
	return nil
}

// forgetFormerOwner deletes the neighbour entry that this host has learned for an address, if it names another MAC.
// A bridge does not deliver announcements to the host that sends them. Published ports would therefore lead to a
// destroyed container that had the address, until the entry expires. That also limits the harm of a failure here.
func forgetFormerOwner(bridge netlink.Link, address netip.Addr, mac net.HardwareAddr) {
	family := nl.GetIPFamily(address.AsSlice())
	request := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, 0)
	request.AddData(&netlink.Ndmsg{Family: uint8(family), Index: uint32(bridge.Attrs().Index)})
	request.AddData(nl.NewRtAttr(netlink.NDA_DST, address.AsSlice()))
	answers, err := request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGH)
	if err != nil || len(answers) == 0 {
		return
	}
	entry, err := netlink.NeighDeserialize(answers[0])
	if err != nil {
		return
	}
	learned := entry.State&(netlink.NUD_REACHABLE|netlink.NUD_STALE|netlink.NUD_DELAY|netlink.NUD_PROBE) != 0
	if learned && !bytes.Equal(entry.HardwareAddr, mac) {
		_ = netlink.NeighDel(entry)
	}
}

// announce sends gratuitous ARP and unsolicited neighbour advertisements, so that bridges and switches learn the
// container's new location. The frames have the container's MAC as source and go to all ports of the bridge.
//
// ARP is sent as both request and reply, because neighbours differ in which they accept. The reply goes only to the
// uplink, if that is known: containers accept the request, and flooding a frame to a thousand of them takes
// milliseconds. With a lease all frames go to the bridge, where the fence checks them.
func (h *host) announce(
	id int, s runtime.Segment, bridge netlink.Link, mac net.HardwareAddr, addrs []netip.Prefix,
) error {
	if h.fence.Disconnected(id) {
		return nil
	}
	leased, err := h.fence.Claim(id, bridge, addrs)
	if err != nil {
		return err
	}
	lan := bridge
	if uplink := h.uplink(s); uplink != "" && !leased {
		if l, err := find(uplink); err == nil && l != nil {
			lan = l
		}
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("cannot announce the addresses: %w", err)
	}
	defer closeAsync(fd)
	for _, frame := range announcements(mac, addrs) {
		to := bridge
		if isReply(frame) {
			to = lan
		}
		err := unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: to.Attrs().Index})
		fenced := leased && errors.Is(err, unix.ENOBUFS)
		if err != nil && to == bridge && !fenced { // the uplink may be down
			return fmt.Errorf("cannot announce the addresses: %w", err)
		}
	}
	return nil
}

// closeAsync closes a packet socket in the background, because closing waits 10 ms or more for an RCU grace period.
func closeAsync(fd int) { go unix.Close(fd) }

// isReply reports whether a frame is an ARP reply.
func isReply(b []byte) bool {
	frame, _ := packet.ParseFrame(b)
	arp, ok := frame.ARP()
	return ok && arp.Operation == packet.ARPReply
}

// sendFrame sends a frame from a packet socket through the interface with an index.
func sendFrame(fd, index int, b []byte) error {
	frame, _ := packet.ParseFrame(b)
	return unix.Sendto(fd, b, 0, &unix.SockaddrLinklayer{Ifindex: index, Protocol: htons(frame.Type)})
}

func announcements(mac net.HardwareAddr, addrs []netip.Prefix) [][]byte {
	var frames [][]byte
	for _, p := range addrs {
		if p.Addr().Is4() {
			frames = append(frames, arpFrame(packet.ARPRequest, mac, p.Addr()),
				arpFrame(packet.ARPReply, mac, p.Addr()))
		} else {
			frames = append(frames, advertisement(mac, p.Addr()))
		}
	}
	return frames
}

// arpFrame builds a gratuitous ARP frame.
func arpFrame(operation uint16, mac net.HardwareAddr, a netip.Addr) []byte {
	arp := packet.ARP{Operation: operation, SenderMAC: mac, Sender: a, TargetMAC: mac, Target: a}
	if operation == packet.ARPRequest {
		arp.TargetMAC = make(net.HardwareAddr, 6)
	}
	return arp.Frame(mac, net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
}

// neighbourQuery builds an ARP request or neighbour solicitation for a, on behalf of a neighbour. The receiver learns
// the neighbour's MAC from it.
func neighbourQuery(from, to net.HardwareAddr, neighbour, a netip.Addr) []byte {
	if a.Is4() {
		request := packet.ARP{
			Operation: packet.ARPRequest,
			SenderMAC: from, Sender: neighbour,
			TargetMAC: make(net.HardwareAddr, 6), Target: a,
		}
		return request.Frame(from, to)
	}
	solicitation := append([]byte{135, 0, 0, 0, 0, 0, 0, 0}, a.AsSlice()...)
	return packet.ICMPv6Frame(from, to, neighbour, a, append(append(solicitation, 1, 1), from...))
}

// advertisement builds an unsolicited ICMPv6 neighbour advertisement to all nodes, with the override flag.
func advertisement(mac net.HardwareAddr, a netip.Addr) []byte {
	icmp := append([]byte{136, 0, 0, 0, 0x20, 0, 0, 0}, a.AsSlice()...)
	return packet.ICMPv6Frame(mac, net.HardwareAddr{0x33, 0x33, 0, 0, 0, 1}, a, netip.MustParseAddr("ff02::1"),
		append(append(icmp, 2, 1), mac...))
}
