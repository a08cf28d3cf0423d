package network

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
	"github.com/vzcluster/vzcluster/runtime/network/standin"
)

// standIns implements runtime.StandIns. Each NIC has a tap in its bridge, which shares the rules of the NIC's port. A
// forwarding entry chooses between the two, so no frame is lost when one takes over from the other.
type standIns struct {
	network *Network
	events  runtime.StandInEvents
	taps    sync.Map // the name of an interface to its *standin.Tap
	bridged sync.Map // the name of a port that is not routed to the []netlink.Neigh of its addresses
}

// StandIns returns the stand-ins of this host.
func (n *Network) StandIns() runtime.StandIns { return n.standIns }

// Notify implements runtime.StandIns.
func (s *standIns) Notify(events runtime.StandInEvents) { s.events = events }

// Exists implements runtime.StandIns.
func (*standIns) Exists(id int) bool { return slices.ContainsFunc(naming.StandIns(id), exists) }

// Begin implements runtime.StandIns.
func (s *standIns) Begin(id int, nics []runtime.NIC, ports *runtime.OpenPorts) error {
	n := s.network
	if err := n.mayConnect(); err != nil {
		return err
	}
	if err := n.rules.SetPorts(id, nics); err != nil {
		return err
	}
	for index, port := range naming.Ports(id) {
		var err error
		if i := slices.IndexFunc(nics, func(nic runtime.NIC) bool { return nic.Index == index }); i >= 0 {
			err = s.connect(id, nics[i], ports)
		} else if exists(naming.StandIn(port)) { // the NIC was removed
			err = errors.Join(s.remove(port), n.unplug([]string{port}))
		}
		if err != nil {
			return fmt.Errorf("cannot stand in for container %d: %w", id, err)
		}
	}
	return errors.Join(n.addRoutes(id, nics), n.steering.SetPresent(id, nics))
}

// connect directs the frames for a NIC to its tap.
func (s *standIns) connect(id int, nic runtime.NIC, ports *runtime.OpenPorts) error {
	n := s.network
	port := naming.Port(id, nic.Index)
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return err
	}
	bridge, err := n.segment(nic.Segment)
	if err != nil {
		return err
	}
	tap := s.tap(port)
	if tap == nil {
		wanted := func(cause string) { s.events.Wanted(id, cause) }
		if tap, err = standin.Open(naming.StandIn(port), wanted); err != nil {
			return err
		}
		s.taps.Store(port, tap)
	}
	identity := standin.Identity{MAC: mac}
	for _, p := range nic.Addresses {
		identity.Addresses = append(identity.Addresses, p.Addr())
	}
	if runtime.HasIPv6(nic.Addresses) {
		identity.Addresses = append(identity.Addresses, naming.LinkLocal(mac))
	}
	link, err := netlink.LinkByName(naming.StandIn(port))
	if err != nil {
		return err
	}
	if err := errors.Join(tap.Configure(identity, ports), n.guard(id, link)); err != nil {
		return err
	}
	if err := joinAsStandIn(link, bridge); err != nil {
		return err
	}
	if nic.Segment.Routed {
		return isolatePort(link, mac)
	}
	var neighbours []netlink.Neigh
	for _, a := range identity.Addresses {
		neighbours = append(neighbours, netlink.Neigh{
			LinkIndex: bridge.Attrs().Index, State: netlink.NUD_REACHABLE, HardwareAddr: mac, IP: a.AsSlice(),
		})
	}
	s.bridged.Store(port, neighbours)
	// Sticky, because the container may still send, which would move the entry back.
	err = netlink.NeighSet(&netlink.Neigh{
		LinkIndex: link.Attrs().Index, Family: unix.AF_BRIDGE, State: netlink.NUD_NOARP,
		Flags: netlink.NTF_MASTER | netlink.NTF_STICKY, HardwareAddr: mac,
	})
	if err != nil {
		return fmt.Errorf("cannot add %s to the bridge's forwarding database: %w", mac, err)
	}
	if exists(port) { // the network knows where the container is
		return nil
	}
	return n.announce(id, nic.Segment, bridge, mac, nic.Addresses)
}

// joinAsStandIn adds a tap to a bridge (idempotent), and waits until it forwards.
func joinAsStandIn(tap, bridge netlink.Link) error {
	name := tap.Attrs().Name
	if tap.Attrs().MasterIndex != bridge.Attrs().Index {
		// A bridge takes the lowest MAC and MTU of its ports.
		err := netlink.LinkSetHardwareAddr(tap, net.HardwareAddr{0xfe, 0xff, 0xff, 0xff, 0xff, 0xff})
		if err == nil {
			err = netlink.LinkSetMTU(tap, bridge.Attrs().MTU)
		}
		if err == nil {
			err = netlink.LinkSetMaster(tap, bridge)
		}
		if err != nil {
			return fmt.Errorf("cannot add %s to bridge %s: %w", name, bridge.Attrs().Name, err)
		}
	} else if err := netlink.LinkSetBrNeighSuppress(tap, false); err != nil { // undoes LeaveStandIns
		return fmt.Errorf("cannot set up %s: %w", name, err)
	}
	// Without learning, a late reply of the tap does not take the traffic from a container that has woken.
	err := netlink.LinkSetLearning(tap, false)
	if err == nil {
		err = netlink.LinkSetFlood(tap, false)
	}
	if err == nil {
		err = netlink.LinkSetUp(tap)
	}
	if err != nil {
		return fmt.Errorf("cannot set up %s: %w", name, err)
	}
	_, _ = netlink.LinkByName(name) // a query applies a pending change of the carrier
	return waitForwarding(name)
}

// LeaveStandIns makes the bridges answer address resolution for the sleeping containers, until the next agent serves
// their taps. Other frames are dropped meanwhile, and clients repeat them. Without those answers, a client or its
// router would report the address as unreachable after three seconds. The entries expire like any others. Routed
// addresses need none, because the kernel always answers for them.
func (n *Network) LeaveStandIns() (failed error) {
	n.standIns.bridged.Range(func(port, neighbours any) bool {
		tap, err := find(naming.StandIn(port.(string)))
		if tap != nil {
			err = netlink.LinkSetBrNeighSuppress(tap, true)
			for _, neighbour := range neighbours.([]netlink.Neigh) {
				err = errors.Join(err, netlink.NeighSet(&neighbour))
			}
		}
		if err != nil {
			failed = fmt.Errorf("cannot make the bridge answer for %s: %w", port, err)
		}
		return true
	})
	return failed
}

// tap returns the open tap of a port, or nil.
func (s *standIns) tap(port string) *standin.Tap {
	found, _ := s.taps.Load(port)
	tap, _ := found.(*standin.Tap)
	return tap
}

// Listen implements runtime.StandIns.
func (s *standIns) Listen(id int, ports runtime.OpenPorts) (wanted bool) {
	for _, port := range naming.Ports(id) {
		if tap := s.tap(port); tap != nil && tap.Listen(&ports) {
			wanted = true
		}
	}
	return wanted
}

// take returns the held frames of a container, each after an empty virtio_net_hdr.
func (s *standIns) take(id int) (frames [][]byte) {
	for _, port := range naming.Ports(id) {
		if tap := s.tap(port); tap != nil {
			for _, frame := range tap.Take() {
				frames = append(frames, append(make([]byte, vnetHeader), frame...))
			}
		}
	}
	return frames
}

// End implements runtime.StandIns.
func (s *standIns) End(id int, nics []runtime.NIC) (err error) {
	if !s.Exists(id) {
		return nil
	}
	deliver := func() {
		if frames := s.take(id); len(frames) > 0 && nics == nil {
			s.events.Undelivered(id, frames)
		} else if err := s.network.Replay(id, runtime.WithoutFirewalls(nics), frames); err != nil {
			s.network.log.Warn("failed to deliver the frames that woke a container", "container", id, "error", err)
		}
	}
	deliver()
	for _, port := range naming.Ports(id) {
		if link, _ := find(naming.StandIn(port)); link != nil { // waits for the frames that are on their way to it
			err = errors.Join(err, netlink.LinkSetNoMaster(link))
		}
	}
	deliver()
	for _, port := range naming.Ports(id) {
		err = errors.Join(err, s.remove(port))
	}
	if nics == nil && err == nil {
		return s.network.Unplug(id)
	}
	return err
}

// remove deletes the tap of a port (idempotent).
func (s *standIns) remove(port string) error {
	s.bridged.Delete(port)
	if tap := s.tap(port); tap != nil {
		s.taps.Delete(port)
		_ = tap.Close() // nothing is buffered for writing
	}
	return deleteLink(naming.StandIn(port))
}
