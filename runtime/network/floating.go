package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
)

// floating implements runtime.FloatingHost.
type floating struct {
	host *host
	gate fence.Gate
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

func mustLinkOf(a netip.Addr) (netlink.Link, error) {
	link, err := rtnl.SubnetOf(a)
	if link == nil && err == nil {
		err = fmt.Errorf("%s is in the subnet of none of its Ethernet interfaces", a)
	}
	return link, err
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
	for _, a := range addresses {
		link, err := f.fenced(a)
		needsInstall := err != nil || !f.host.state.Translates(a) // the interface may be newer than the routes
		if link != nil && needsInstall {
			if err = f.host.state.Apply(desired.ID{Kind: desired.Floating}); err == nil {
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
	if err := f.host.state.SetRaised(addresses, true); err != nil {
		return err
	}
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
	return f.host.state.SetRaised(addresses, false)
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
	r := f.host.state.Inputs().Routes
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
