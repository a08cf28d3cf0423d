package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/drift"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/flows"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// floating implements runtime.FloatingHost.
type floating struct {
	gate   fence.Gate
	routes atomic.Pointer[runtime.Routes] // nil: not known yet, so the rules of an earlier agent stay

	mu     sync.Mutex // serializes install
	rules  func(func(*filter.Host)) error
	failed atomic.Bool // the last install did
}

func newFloating() *floating {
	return &floating{
		gate: fence.Gate{Links: hostLinks},
	}
}

// Floating returns the floating addresses of this host.
func (n *Network) Floating() runtime.FloatingHost { return n.floating }

// hostLinks returns the interfaces other than the ports of containers.
func hostLinks() ([]netlink.Link, error) {
	all, err := netlink.LinkList()
	for try := 0; try < 10 && errors.Is(err, netlink.ErrDumpInterrupted); try++ {
		all, err = netlink.LinkList()
	}
	return slices.DeleteFunc(all,
		func(l netlink.Link) bool { return l.Type() == "veth" && l.Attrs().MasterIndex != 0 }), err
}

// linkOf returns the Ethernet interface on whose subnet an address is, or nil.
func linkOf(a netip.Addr) (netlink.Link, error) {
	routes, err := netlink.RouteList(nil, nl.GetIPFamily(a.AsSlice()))
	if err != nil {
		return nil, fmt.Errorf("cannot read the routes: %w", err)
	}
	index := 0
	longest := 0
	for _, r := range routes {
		onLink := r.Gw == nil && r.Via == nil && r.LinkIndex != 0
		if onLink && r.Dst != nil && r.Dst.Contains(a.AsSlice()) {
			if bits, _ := r.Dst.Mask.Size(); bits > longest {
				index = r.LinkIndex
				longest = bits
			}
		}
	}
	if index == 0 {
		return nil, nil
	}
	link, err := netlink.LinkByIndex(index)
	if err != nil || link.Attrs().EncapType != "ether" {
		return nil, err
	}
	return link, nil
}

func mustLinkOf(a netip.Addr) (netlink.Link, error) {
	link, err := linkOf(a)
	if link == nil && err == nil {
		err = fmt.Errorf("%s is in the subnet of none of its Ethernet interfaces", a)
	}
	return link, err
}

// setRoutes fences the addresses before any rule uses them. It must follow the creation of the overlays.
func (f *floating) setRoutes(r runtime.Routes) error {
	f.routes.Store(&r)
	return f.install()
}

func (f *floating) install() (err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer func() {
		if f.failed.Store(err != nil); err != nil {
			err = fmt.Errorf("cannot set up the floating addresses: %w", err)
		}
	}()
	r := f.routes.Load()
	have, err := f.gate.Places()
	if err != nil || r == nil {
		return err
	}
	if len(have) == 0 && len(r.Floating) == 0 {
		return nil
	}
	var places []fence.Place
	lans := map[netip.Addr]string{}
	for _, fl := range r.Floating {
		overlay, err := find(naming.Overlay(fl.VNI))
		for _, a := range fl.Reserved {
			lan, failed := linkOf(a)
			err = errors.Join(err, failed)
			if lan != nil {
				places = append(places, fence.Place{Link: lan.Attrs().Index, Address: a})
				lans[a] = lan.Attrs().Name
			}
			err = errors.Join(err, disableBridgeNetfilter(a.Is6())) // it would track flows on their way to the holder
			if overlay != nil {                                     // for the containers that connect to the address
				places = append(places, fence.Place{Link: overlay.Attrs().Index, Address: a})
			}
		}
		if err != nil {
			return err
		}
	}
	if err := drift.Apply(f.gate.Compare(places)); err != nil {
		return err
	}
	if err := f.rules(func(h *filter.Host) { h.FloatingLANs = lans }); err != nil {
		return err
	}
	for _, p := range have {
		if !slices.Contains(places, p) {
			err = errors.Join(err, removeAddress(p))
		}
	}
	if err != nil {
		return err
	}
	return f.gate.Keep(places)
}

// lanAddress returns a floating address as an interface has it. It is deprecated, so that the host's own IPv6
// connections do not choose it.
func lanAddress(a netip.Addr) *netlink.Addr {
	address := &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(a, a.BitLen())), Broadcast: net.IPv4zero}
	if a.Is6() {
		address.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE
		address.ValidLft = 1<<32 - 1
	}
	return address
}

func removeAddress(p fence.Place) error {
	err := netlink.AddrDel(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: p.Link}}, lanAddress(p.Address))
	gone := errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ENXIO)
	if err != nil && !gone {
		return fmt.Errorf("cannot remove the address %s: %w", p.Address, err)
	}
	return nil
}

func (f *floating) Addresses() (all []netip.Addr, err error) {
	places, err := f.gate.Places()
	for _, p := range places {
		if !slices.Contains(all, p.Address) {
			all = append(all, p.Address)
		}
	}
	return all, err
}

func (f *floating) Probe(ctx context.Context, a netip.Addr) (string, error) {
	link, err := mustLinkOf(a)
	if err != nil {
		return "", err
	}
	return otherUser(ctx, link, a, ""), nil
}

// fenced returns the interface of an address, and fails unless the address is fenced on it.
func (f *floating) fenced(a netip.Addr) (netlink.Link, error) {
	link, err := mustLinkOf(a)
	if err != nil {
		return nil, err
	}
	return link, f.gate.Check(fence.Place{Link: link.Attrs().Index, Address: a})
}

func (f *floating) Check(addresses []netip.Addr) error {
	f.mu.Lock() // an install in progress has fenced the addresses, but not written their rules
	failed := f.failed.Load()
	f.mu.Unlock()
	for _, a := range addresses {
		link, err := f.fenced(a)
		needsInstall := err != nil || failed // the interface may be newer than the routes
		if link != nil && needsInstall {
			if err = f.install(); err == nil {
				_, err = f.fenced(a)
			}
		}
		if err != nil {
			return err
		}
		if link.Attrs().RawFlags&unix.IFF_LOWER_UP == 0 {
			return fmt.Errorf("%s has no carrier", link.Attrs().Name)
		}
	}
	return nil
}

func (f *floating) Lease(addresses []netip.Addr, expiry time.Duration) error {
	return f.gate.Lease(addresses, expiry)
}

func (f *floating) Raise(addresses []netip.Addr) error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("cannot announce the floating addresses: %w", err)
	}
	defer closeAsync(fd)
	for _, a := range addresses {
		link, err := f.fenced(a)
		if err != nil {
			return err
		}
		err = netlink.AddrReplace(link, lanAddress(a))
		for _, frame := range announcements(link.Attrs().HardwareAddr,
			[]netip.Prefix{netip.PrefixFrom(a, a.BitLen())}) {
			if err == nil {
				err = sendFrame(fd, link.Attrs().Index, frame)
			}
		}
		if err != nil {
			return fmt.Errorf("cannot announce %s on %s: %w", a, link.Attrs().Name, err)
		}
	}
	return nil
}

func (f *floating) Lower(addresses []netip.Addr) error {
	places, err := f.gate.Places()
	for _, p := range places {
		if slices.Contains(addresses, p.Address) {
			err = errors.Join(err, removeAddress(p))
		}
	}
	return err
}

func (f *floating) Flows(addresses []netip.Addr, closed bool) ([]byte, error) {
	return flows.Export(addresses, closed)
}

func (f *floating) SetFlows(addresses []netip.Addr, exported []byte) error {
	return flows.Import(addresses, exported)
}

func (f *floating) Reset(addresses []netip.Addr) error {
	all, err := flows.List()
	all = slices.DeleteFunc(all, func(f runtime.Flow) bool { return !f.Uses(addresses...) })
	open := slices.DeleteFunc(slices.Clone(all), func(f runtime.Flow) bool { return !f.Open })
	return errors.Join(err, flows.Reset(context.Background(), open), flows.Untrack(all))
}

func (f *floating) Nudge(pid int) error {
	r := f.routes.Load()
	if r == nil {
		return nil
	}
	var ends []runtime.FlowEnd
	at := func(ip net.IP, port uint16) netip.AddrPort {
		a, _ := netip.AddrFromSlice(ip)
		return netip.AddrPortFrom(a.Unmap(), port)
	}
	err := InNamespace(pid, func() error {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			sockets, err := netlink.SocketDiagTCP(family)
			if err != nil {
				return err
			}
			for _, s := range sockets {
				e := runtime.FlowEnd{
					Proto: unix.IPPROTO_TCP, From: at(s.ID.Source, s.ID.SourcePort),
					To: at(s.ID.Destination, s.ID.DestinationPort),
				}
				exits := func(x runtime.Egress) bool {
					return x.Exit != "" && x.Pool.Contains(e.From.Addr()) && !x.Pool.Contains(e.To.Addr())
				}
				connected := s.State != netlink.TCP_LISTEN && s.State != netlink.TCP_TIME_WAIT &&
					s.State != netlink.TCP_SYN_SENT
				if connected && slices.ContainsFunc(r.Exits, exits) {
					ends = append(ends, e)
				}
			}
		}
		return nil
	})
	return errors.Join(err, flows.Probe(ends))
}
