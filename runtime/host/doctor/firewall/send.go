package firewall

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/conntrack"
)

// sender injects the probes of one run.
type sender struct {
	tracer  *tracer
	flows   conntrack.Table
	tracked []runtime.FlowEnd // the entries that it has created

	direct      *tap // redirects to any interface
	entry, exit *tap // ports of bridge
	bridge      string
}

// sendAll sends the probes and fills in their trails.
func sendAll(ctx context.Context, probes []*probe) (err error) {
	if len(probes) == 0 {
		return nil
	}
	if len(probes) > math.MaxUint16 {
		return fmt.Errorf("the host needs %d probes, but a run is limited to %d", len(probes), math.MaxUint16)
	}
	token := rand.Uint32() | 1
	tables, err := installTables(token, probes)
	if err != nil {
		return fmt.Errorf("failed to create the nftables tables for probes: %w", err)
	}
	defer tables.CloseLasting()

	var s sender
	if s.tracer, err = openTracer(token); err != nil {
		return fmt.Errorf("failed to subscribe to the traces of nftables: %w", err)
	}
	defer s.tracer.close()
	if s.flows, err = conntrack.Open(); err != nil {
		return fmt.Errorf("failed to open the conntrack table: %w", err)
	}
	defer s.untrack()
	for _, t := range []**tap{&s.direct, &s.entry, &s.exit} {
		if *t, err = openTap(); err != nil {
			return err
		}
		defer (*t).close()
	}
	if err := s.direct.redirect(); err != nil {
		return fmt.Errorf("failed to add a tc filter for probes: %w", err)
	}

	for _, p := range probes {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.send(p); err != nil {
			return fmt.Errorf("failed to probe %s: %w", p.traffic, err)
		}
		if err := s.tracer.read(); err != nil {
			return err
		}
	}
	return s.tracer.settle()
}

func (s *sender) send(p *probe) error {
	if p.isReply() {
		if err := s.track(p); err != nil {
			return err
		}
	}
	if p.in == "" {
		return sendFromHost(p.packet, s.tracer.follow(p))
	}
	link, err := netlink.LinkByName(p.in)
	if err != nil {
		return err
	}
	to := link.Attrs().HardwareAddr
	if !p.viaPort {
		return s.direct.receive(stationMAC(link), to, s.tracer.follow(p))
	}
	if err := s.moveTo(link); err != nil {
		return err
	}
	if p.needs.bridged() {
		to = stationMAC(s.exit.link)
	}
	return s.entry.receive(stationMAC(s.entry.link), to, s.tracer.follow(p))
}

// moveTo makes the taps ports of a bridge, after the probes in the previous one have ended.
func (s *sender) moveTo(bridge netlink.Link) error {
	if s.bridge == bridge.Attrs().Name {
		return nil
	}
	s.bridge = bridge.Attrs().Name
	if err := s.tracer.settle(); err != nil {
		return err
	}
	if err := s.entry.join(bridge); err != nil {
		return err
	}
	return s.exit.join(bridge)
}

// track creates the conntrack entry for a reply. The request has left none, because it was dropped.
func (s *sender) track(reply *probe) error {
	const synSent, seconds = 1, 5
	flow := runtime.Flow{Ends: [2]runtime.FlowEnd{reply.request, reply.packet}}
	entry := conntrack.NewEntry(flow, synSent, conntrack.FixedTimeout, seconds)
	if err := s.flows.Create(entry.Creation()); err != nil {
		return fmt.Errorf("failed to create a conntrack entry: %w", err)
	}
	s.tracked = append(s.tracked, reply.request)
	return nil
}

func (s *sender) untrack() {
	for _, end := range s.tracked {
		_ = s.flows.Delete(end) // it expires anyway
	}
	s.flows.Close()
}

// sendFromHost sends an IP packet through the output hook. It binds the socket, because routing rules select by source.
func sendFromHost(end runtime.FlowEnd, ip []byte) error {
	family := unix.AF_INET6
	var from unix.Sockaddr = &unix.SockaddrInet6{Addr: end.From.Addr().As16()}
	var to unix.Sockaddr = &unix.SockaddrInet6{Addr: end.To.Addr().As16()}
	if end.From.Addr().Is4() {
		family = unix.AF_INET
		from = &unix.SockaddrInet4{Addr: end.From.Addr().As4()}
		to = &unix.SockaddrInet4{Addr: end.To.Addr().As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if family == unix.AF_INET6 { // the resolver's address belongs to no interface
		if err := unix.SetsockoptInt(fd, unix.SOL_IPV6, unix.IPV6_FREEBIND, 1); err != nil {
			return err
		}
	}
	// Sending always fails, because some chain drops the probe. Without an address or a route, it counts as lost.
	if unix.Bind(fd, from) == nil {
		_ = unix.Sendto(fd, ip, 0, to)
	}
	return nil
}
