package network

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/standin"
)

// standIns implements runtime.StandIns. It serves the tap that each NIC of a sleeping container has in its bridge.
type standIns struct {
	*host
	replay func(id int, nics []runtime.NIC, frames [][]byte) error
	events runtime.StandInEvents
	taps   sync.Map // the name of an interface to its *standin.Tap
	open   sync.Map // CTID to its *runtime.OpenPorts
}

// StandIns returns the stand-ins of this host.
func (n *Network) StandIns() runtime.StandIns { return n.standIns }

// Notify implements runtime.StandIns.
func (s *standIns) Notify(events runtime.StandInEvents) { s.events = events }

// Exists implements runtime.StandIns.
func (s *standIns) Exists(id int) bool {
	if c := s.state.Inputs().Containers[id]; c != nil && c.StandIn {
		return true
	}
	return slices.ContainsFunc(naming.StandIns(id), exists)
}

// Begin implements runtime.StandIns.
func (s *standIns) Begin(id int, nics []runtime.NIC, ports *runtime.OpenPorts) (err error) {
	c := s.state.Lock(id)
	defer c.Unlock()
	if err := s.mayConnect(); err != nil {
		return err
	}
	s.open.Store(id, ports)
	for index, name := range naming.StandIns(id) {
		at := slices.IndexFunc(nics, func(nic runtime.NIC) bool { return nic.Index == index })
		if at < 0 {
			s.close(name)
		} else if exists(name) { // SetNICs creates the others
			err = errors.Join(err, s.serve(id, nics[at]))
		}
	}
	c.StandIn = true
	c.Served = true
	c.Diverted = true
	c.Left = false
	if err = errors.Join(err, c.SetNICs(nics)); err == nil {
		err = s.attract(id, c.Container, requestTimeout)
	}
	if err != nil {
		return fmt.Errorf("cannot stand in for container %d: %w", id, err)
	}
	return nil
}

// serve answers on the tap of a NIC, which it creates if necessary.
func (s *standIns) serve(id int, nic runtime.NIC) (err error) {
	name := naming.StandIn(naming.Port(id, nic.Index))
	tap := s.tap(name)
	if tap == nil {
		if tap, err = standin.Open(name, func(cause string) { s.events.Wanted(id, cause) }); err != nil {
			return err
		}
		s.taps.Store(name, tap)
	}
	stored, _ := s.open.Load(id)
	ports, _ := stored.(*runtime.OpenPorts)
	return tap.Configure(identityOf(nic), ports)
}

// reopen implements converge.Hooks. The frames that a deleted tap held are lost, and their senders repeat them.
func (s *standIns) reopen(name string) error {
	s.close(name)
	id, _ := naming.ContainerOf(name)
	for _, nic := range s.state.Inputs().Containers[id].NICs {
		if naming.StandIn(naming.Port(id, nic.Index)) == name {
			return s.serve(id, nic)
		}
	}
	return nil
}

// close stops serving a tap (idempotent).
func (s *standIns) close(name string) {
	if tap := s.tap(name); tap != nil {
		s.taps.Delete(name)
		_ = tap.Close() // nothing is buffered for writing
	}
}

func identityOf(nic runtime.NIC) standin.Identity {
	mac := object.ParseMAC(nic.MAC)
	identity := standin.Identity{MAC: mac[:]}
	for _, p := range nic.Addresses {
		identity.Addresses = append(identity.Addresses, p.Addr())
	}
	if runtime.HasIPv6(nic.Addresses) {
		identity.Addresses = append(identity.Addresses, naming.LinkLocal(identity.MAC))
	}
	return identity
}

// LeaveStandIns makes the bridges answer address resolution for the sleeping containers, until the next agent serves
// their taps. Other frames are dropped meanwhile, and clients repeat them. Without those answers, a client or its
// router would report the address as unreachable after three seconds. The entries expire like any others. Routed
// addresses need none, because the kernel always answers for them.
func (n *Network) LeaveStandIns() (failed error) {
	for id := range n.state.Inputs().Containers {
		c := n.state.Lock(id)
		if c.Served {
			c.Served = false
			c.Record()
			for _, nic := range c.NICs {
				failed = errors.Join(failed, answerFor(naming.Port(id, nic.Index), nic))
			}
		}
		c.Unlock()
	}
	return failed
}

func answerFor(port string, nic runtime.NIC) error {
	tap, err := find(naming.StandIn(port))
	if tap == nil || nic.Segment.Routed {
		return err
	}
	err = netlink.LinkSetBrNeighSuppress(tap, true)
	identity := identityOf(nic)
	for _, a := range identity.Addresses {
		err = errors.Join(err, netlink.NeighSet(&netlink.Neigh{
			LinkIndex: tap.Attrs().MasterIndex, State: netlink.NUD_REACHABLE,
			HardwareAddr: identity.MAC, IP: a.AsSlice(),
		}))
	}
	if err != nil {
		return fmt.Errorf("cannot make the bridge answer for %s: %w", port, err)
	}
	return nil
}

// tap returns the open tap with a name, or nil.
func (s *standIns) tap(name string) *standin.Tap {
	found, _ := s.taps.Load(name)
	tap, _ := found.(*standin.Tap)
	return tap
}

// Listen implements runtime.StandIns.
func (s *standIns) Listen(id int, ports runtime.OpenPorts) (wanted bool) {
	s.open.Store(id, &ports)
	for _, name := range naming.StandIns(id) {
		if tap := s.tap(name); tap != nil && tap.Listen(&ports) {
			wanted = true
		}
	}
	return wanted
}

// held returns the frames that are held for a container, and keeps them.
func (s *standIns) held(id int) (frames [][]byte) {
	for _, name := range naming.StandIns(id) {
		if tap := s.tap(name); tap != nil {
			frames = append(frames, tap.Held()...)
		}
	}
	return frames
}

// take returns the held frames of a container, each after an empty virtio_net_hdr.
func (s *standIns) take(id int) (frames [][]byte) {
	for _, name := range naming.StandIns(id) {
		if tap := s.tap(name); tap != nil {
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
	c := s.state.Lock(id)
	defer c.Unlock()
	deliver := func() {
		if frames := s.take(id); len(frames) > 0 && nics == nil {
			s.events.Undelivered(id, frames)
		} else if err := s.replay(id, nics, frames); err != nil {
			s.log.Warn("failed to deliver the frames that woke a container", "container", id, "error", err)
		}
	}
	deliver()
	for _, port := range naming.Ports(id) {
		if link, _ := find(naming.StandIn(port)); link != nil { // waits for the frames that are on their way to it
			err = errors.Join(err, netlink.LinkSetNoMaster(link))
		}
	}
	deliver()

	for _, name := range naming.StandIns(id) {
		s.close(name)
	}
	s.open.Delete(id)
	c.StandIn = false
	c.Served = false
	c.Diverted = false
	if nics == nil {
		return errors.Join(err, s.unplug(c))
	}
	return errors.Join(err, c.Apply())
}
