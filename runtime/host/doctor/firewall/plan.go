package firewall

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

const (
	tcp  = unix.IPPROTO_TCP
	udp  = unix.IPPROTO_UDP
	ping = unix.IPPROTO_ICMP // also for IPv6

	// Source ports lie above the kernel's ephemeral range, so that no probe belongs to a real connection.
	firstPort, portCount = 61000, 4500
	maxForwards          = 2000
)

// probe is one packet.
type probe struct {
	traffic string // what it stands for, in the user's words
	packet  runtime.FlowEnd
	in      string          // the interface that receives it; empty: the host sends it
	viaPort bool            // it enters through a port of that bridge
	request runtime.FlowEnd // what it answers; zero: it opens a connection
	joining bool
	needs   opening
	later   []opening // what the same network needs as soon as a port is published

	target netip.AddrPort // its destination after NAT; zero: any
	exit   string         // the interface by which it must leave; empty: any

	trail trail
}

// opening is traffic that a firewall must accept. A zero field matches everything.
type opening struct {
	hook     hook // input, forward or output
	v6       bool
	in, out  string
	from, to netip.Prefix
	port     runtime.Port

	published, reply bool
}

// bridge returns the interface of the opening, which has at most one.
func (o opening) bridge() string { return cmp.Or(o.in, o.out) }

func (o opening) bridged() bool { return o.in != "" && o.in == o.out }

// replies returns the opening for the replies to o.
func (o opening) replies() opening {
	opposite := map[hook]hook{input: output, forward: forward, output: input}
	return opening{hook: opposite[o.hook], v6: o.v6, in: o.out, out: o.in, from: o.to, to: o.from, reply: true}
}

// planner chooses the probes for a host from its interfaces and routes.
type planner struct {
	host     Host
	subnets  []netip.Prefix // the host's addresses
	nextPort int

	probes            []*probe
	untested, missing []string
}

func (p *planner) plan() error {
	if err := p.readSubnets(); err != nil {
		return fmt.Errorf("failed to list the host's addresses: %w", err)
	}
	p.nextPort = rand.N(portCount)
	if len(p.host.Forwards) > maxForwards {
		p.host.Forwards = p.host.Forwards[:maxForwards]
		p.untested = append(p.untested, fmt.Sprintf("published ports (all but the first %d)", maxForwards))
	}
	for _, n := range p.host.Networks {
		p.planNetwork(n)
		p.planPublished(n)
	}
	for _, peer := range p.host.Peers {
		p.planPeer(peer)
	}
	p.planJoining()
	return nil
}

func (p *planner) planNetwork(n Network) {
	_, err := netlink.LinkByName(n.Bridge)
	unrouted := n.Routed && !hasHostRoute(n.Bridge, n.Container)
	if err != nil && n.Overlay {
		p.missing = appendNew(p.missing, fmt.Sprintf("traffic of %s (the bridge does not exist)", n.Bridge))
		return
	}
	if err != nil || unrouted {
		p.untested = appendNew(p.untested, fmt.Sprintf("traffic of %s (no container uses it here)", n.Bridge))
		return
	}
	if n.NAT || n.Routed {
		p.planOutside(n)
	}
	_, otherIsHost := p.subnetOf(n.Other)
	if n.Overlay && n.NAT && !otherIsHost { // a foreign route may cover only a part of the pool
		second := n
		second.Container = n.Other
		p.planOutside(second)
	}
	if !n.Routed {
		p.planBridged(n)
	}
	if !n.Resolver.IsValid() {
		return
	}
	for _, port := range []runtime.Port{{Proto: udp, Number: 53}, {Proto: tcp, Number: 53}} {
		query := p.add("DNS queries from "+n.Bridge, n.Container, n.Resolver, port,
			opening{hook: input, in: n.Bridge, from: n.Pool, to: single(n.Resolver), port: port})
		query.enterByPort(n.Bridge)
		query.target = query.packet.To
		p.answer(query, "").exit = n.onlyWay()
	}
}

// onlyWay returns the bridge if nothing else leads to the host's containers. A router may lead to a LAN or a VLAN.
func (n Network) onlyWay() string {
	if n.Overlay || n.Routed {
		return n.Bridge
	}
	return ""
}

// commonPorts stand for the traffic of containers, which may use any port.
func commonPorts() []runtime.Port {
	return []runtime.Port{{Proto: tcp, Number: 443}, {Proto: tcp, Number: 80}, {Proto: udp, Number: 123}, {Proto: ping}}
}

func (p *planner) planOutside(n Network) {
	outside, way := p.outside(n.Container.Is6())
	if way.link == "" || way.link == n.Bridge {
		return
	}
	for _, port := range commonPorts() {
		out := p.add("outbound traffic of "+n.Bridge, n.Container, outside, port,
			opening{hook: forward, in: n.Bridge, from: n.Pool})
		out.enterByPort(n.Bridge)
		if n.Overlay {
			out.later = []opening{publishedIn(n)}
		}
		reply := p.answer(out, way.link)
		reply.exit = n.onlyWay()
		if n.NAT {
			reply.packet.To = netip.AddrPortFrom(way.source, out.packet.From.Port())
			continue
		}
		in := p.add("traffic to routed addresses", outside, n.Container, port,
			opening{hook: forward, out: n.Bridge, to: n.Pool})
		in.in = way.link
		in.exit = n.Bridge
		p.answer(in, n.Bridge)
	}
}

func (p *planner) planBridged(n Network) {
	traffic := "bridged traffic in " + n.Bridge
	if runsSTP(n.Bridge) {
		p.untested = appendNew(p.untested, traffic+" (the bridge runs STP)")
		return
	}
	far := farAddress(n.Container.Is6())
	pairs := [][2]netip.Addr{{n.Container, n.Other}}
	if !n.Pool.IsValid() {
		pairs = [][2]netip.Addr{{far, far.Next()}}
	} else if !n.Overlay && !n.NAT { // the gateway is another machine
		pairs = append(pairs, [2]netip.Addr{n.Container, far}, [2]netip.Addr{far, n.Container})
	}
	for _, pair := range pairs {
		for _, port := range commonPorts() {
			sent := p.add(traffic, pair[0], pair[1], port, opening{hook: forward, in: n.Bridge, out: n.Bridge})
			sent.enterByPort(n.Bridge)
			reply := p.answer(sent, n.Bridge)
			reply.viaPort = true
			reply.needs = sent.needs
		}
	}
}

// publishedIn returns the opening for all published ports of an overlay. Not every firewall can match destination NAT,
// but the agent drops all other connections into an overlay.
func publishedIn(n Network) opening {
	return opening{hook: forward, v6: n.Container.Is6(), out: n.Bridge, to: n.Pool, published: true}
}

func (p *planner) planPublished(n Network) {
	outside, way := p.outside(n.Container.Is6())
	for _, f := range p.host.Forwards {
		if way.link == "" || !n.Pool.Contains(f.To.Addr()) {
			continue
		}
		needs := publishedIn(n)
		if !n.Overlay {
			needs.out = "" // a routed container may move to another host
			needs.to = single(f.To.Addr())
			needs.port = runtime.Port{Proto: f.Proto, Number: f.To.Port()}
		}
		sent := p.add("published ports", outside, way.source, runtime.Port{Proto: f.Proto, Number: f.Port}, needs)
		sent.in = way.link
		sent.target = f.To
		if n.NAT {
			sent.exit = n.onlyWay()
		}
		if back := routeTo(f.To.Addr()); back.link != "" {
			p.answer(sent, back.link).packet.From = f.To
		}
	}
}

func (p *planner) planPeer(peer Peer) {
	way := routeTo(peer.Address)
	if way.link == "" {
		return
	}
	own := way.source // the advertised address may be that of a NAT router
	named := cmp.Or(peer.Own, p.host.Address)
	if _, local := p.subnetOf(named); local && named.Is4() == own.Is4() {
		own = named
	}
	for _, port := range peer.In {
		sent := p.add(portName(port)+" from other hosts", peer.Address, own, port,
			opening{hook: input, from: single(peer.Address), port: port})
		sent.in = way.link
		if port.Proto == tcp {
			p.answer(sent, "")
		}
	}
	for _, port := range peer.Out {
		sent := p.add(portName(port)+" to other hosts", own, peer.Address, port,
			opening{hook: output, to: single(peer.Address), port: port})
		if port.Proto == tcp {
			p.answer(sent, way.link)
		}
	}
}

func (p *planner) planJoining() {
	subnet, local := p.subnetOf(p.host.Address)
	from := neighbour(subnet)
	way := routeTo(from)
	if !local || way.link == "" {
		return
	}
	for _, port := range p.host.Joining {
		sent := p.add(portName(port)+" from other hosts", from, p.host.Address, port,
			opening{hook: input, from: subnet.Masked(), port: port})
		sent.in = way.link
		sent.joining = true
	}
}

// add plans a packet that opens a connection.
func (p *planner) add(traffic string, from, to netip.Addr, port runtime.Port, needs opening) *probe {
	p.nextPort++
	source := netip.AddrPortFrom(from, uint16(firstPort+p.nextPort%portCount))
	needs.v6 = from.Is6()
	added := &probe{
		traffic: traffic, needs: needs,
		packet: runtime.FlowEnd{Proto: port.Proto, From: source, To: netip.AddrPortFrom(to, port.Number)},
	}
	p.probes = append(p.probes, added)
	return added
}

// answer plans the reply to a probe, except to a ping. It is sent even if a firewall drops the request.
func (p *planner) answer(to *probe, in string) *probe {
	reply := &probe{
		traffic: to.traffic, in: in, request: to.packet, needs: to.needs.replies(),
		packet: runtime.FlowEnd{Proto: to.packet.Proto, From: to.packet.To, To: to.packet.From},
	}
	if to.packet.Proto != ping {
		p.probes = append(p.probes, reply)
	}
	return reply
}

func (p *probe) enterByPort(bridge string) {
	p.in = bridge
	p.viaPort = !runsSTP(bridge)
}

// runsSTP reports whether a new port of the bridge would have to wait, and would change the topology of the LAN.
func runsSTP(bridge string) bool {
	state, err := os.ReadFile("/sys/class/net/" + bridge + "/bridge/stp_state")
	return err == nil && strings.TrimSpace(string(state)) != "0"
}

func portName(p runtime.Port) string { return fmt.Sprintf("%s/%d", protocolName(p.Proto), p.Number) }

func protocolName(proto byte) string {
	return map[byte]string{tcp: "tcp", udp: "udp", ping: "ping"}[proto]
}

func single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// isPrivate reports whether an interface is a bridge that carries only the traffic of containers.
func isPrivate(link string) bool {
	if link == naming.Router {
		return true
	}
	return strings.HasPrefix(link, naming.OverlayPrefix) || strings.HasPrefix(link, naming.VLANPrefix)
}
