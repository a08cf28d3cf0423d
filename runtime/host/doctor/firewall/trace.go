package firewall

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// step is one trace message: a packet has matched a rule or reached the end of a chain.
type step struct {
	family, table, chain string
	verdict              int32
	policy               bool
}

const verdictDrop = 0 // negative verdicts stay within a base chain

// trail is the way of a probe through the host.
type trail struct {
	hook   hook   // the last one that it has entered
	legacy string // the table of iptables-legacy that it has entered and not left
	last   step
	chains []string // those that it has visited since the start of the last base chain
	ended  bool     // a chain of nftables has dropped it

	to  netip.AddrPort // its destination after NAT; zero before routing
	out string         // the interface that routing has chosen, if any
}

func (t *trail) record(s step, ownTable string) {
	if t.last.verdict >= 0 {
		t.chains = nil
	}
	t.chains = appendNew(t.chains, s.chain)
	t.last = s
	t.ended = s.verdict == verdictDrop
	if s.table != ownTable {
		return
	}
	name, stage, _ := strings.Cut(s.chain, ".")
	t.hook = hook(name)
	t.legacy = ""
	if table, before := strings.CutPrefix(stage, beforeLegacy); before {
		t.legacy = table
	}
}

// diversion says how a probe has left its way, and what can cause that. It is empty if the probe has not.
func (p *probe) diversion() string {
	t := p.trail
	wrongTarget := p.target.IsValid() && t.to.IsValid() && t.to != p.target
	wrongExit := p.exit != "" && t.out != "" && t.out != p.exit
	switch {
	case wrongTarget:
		return fmt.Sprintf("sent to %s instead of %s; look for a foreign NAT or NOTRACK rule", t.to, p.target)
	case wrongExit:
		return fmt.Sprintf("routed to %s instead of %s; look for a foreign route, routing rule or address",
			t.out, p.exit)
	case t.hook == input && p.needs.hook != input:
		return "delivered to the host; look for a foreign address, NAT rule or NOTRACK rule"
	case t.hook == forward && p.needs.hook != forward:
		return "forwarded; look for a foreign NAT rule"
	}
	return ""
}

func (p *probe) whyLost() string {
	if how := p.diversion(); how != "" {
		return how
	}
	switch p.trail.hook {
	case "":
		return "before the first hook"
	case prerouting:
		return "last seen in the prerouting hook; a foreign route or address can cause that"
	}
	return fmt.Sprintf("last seen in the %s hook", p.trail.hook)
}

// outcome is what has happened to a probe.
type outcome int

const (
	lost     outcome = iota // no firewall that we can name has dropped it, but it has not arrived
	passed                  // it has reached our last chain
	filtered                // a rule of the agent has dropped it, as the firewall of a container may
	blocked                 // another firewall has dropped it
)

func (p *probe) outcome() outcome {
	t := p.trail
	switch {
	case p.diversion() != "":
		return lost
	case !t.ended && t.legacy != "":
		return blocked
	case !t.ended:
		return lost
	case strings.HasPrefix(t.last.table, prefix):
		return passed
	case strings.HasPrefix(t.last.table, naming.Table):
		return filtered
	}
	return blocked
}

// tracer assigns the kernel's trace messages to probes.
type tracer struct {
	fd      int
	token   uint32
	sent    []*probe          // by number, from 1
	settled int               // how many of them are no longer awaited
	byID    map[string]*probe // only the first message from a base chain shows the packet
	buffer  []byte
}

func openTracer(token uint32) (*tracer, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, err
	}
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20) // read reports an overflow
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Groups: 1 << (unix.NFNLGRP_NFTRACE - 1)}); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return &tracer{fd: fd, token: token, byID: map[string]*probe{}, buffer: make([]byte, 64<<10)}, nil
}

func (t *tracer) close() { unix.Close(t.fd) }

// follow registers a probe and returns its IP packet.
func (t *tracer) follow(p *probe) []byte {
	t.sent = append(t.sent, p)
	return p.encode(t.token, uint16(len(t.sent)))
}

// settle waits for the probes that have not ended. The kernel usually handles a probe within the call that sends it,
// but may pass it to another thread.
func (t *tracer) settle() error {
	const rounds, pause = 10, 20 * time.Millisecond
	awaited := t.sent[t.settled:]
	t.settled = len(t.sent)
	for range rounds {
		if !slices.ContainsFunc(awaited, func(p *probe) bool { return !p.trail.ended }) {
			break
		}
		time.Sleep(pause)
		if err := t.read(); err != nil {
			return err
		}
	}
	return nil
}

// read handles the messages that have arrived.
func (t *tracer) read() error {
	const limit = 100_000 // somebody else may be tracing all traffic
	for range limit {
		n, _, err := unix.Recvfrom(t.fd, t.buffer, unix.MSG_DONTWAIT)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		if err != nil {
			return fmt.Errorf("failed to read the traces of nftables: %w", err)
		}
		messages, _ := syscall.ParseNetlinkMessage(t.buffer[:n]) // the data comes from the kernel
		for _, m := range messages {
			t.handle(m.Data)
		}
	}
	return nil
}

func (t *tracer) handle(message []byte) {
	a := attributes(message[nl.SizeofNfgenmsg:])
	id := string(a[unix.NFTA_TRACE_ID])
	if header := a[unix.NFTA_TRACE_TRANSPORT_HEADER]; header != nil {
		t.byID[id] = t.identify(header)
	}
	p := t.byID[id]
	if p == nil || p.trail.ended {
		return
	}
	families := map[byte]string{
		unix.NFPROTO_INET: "inet", unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6", unix.NFPROTO_BRIDGE: "bridge",
		unix.NFPROTO_NETDEV: "netdev",
	}
	s := step{
		family: families[message[0]], table: unix.ByteSliceToString(a[unix.NFTA_TRACE_TABLE]),
		chain: unix.ByteSliceToString(a[unix.NFTA_TRACE_CHAIN]), verdict: unix.NFT_CONTINUE,
	}
	code := attributes(a[unix.NFTA_TRACE_VERDICT])[unix.NFTA_VERDICT_CODE]
	if policy := a[unix.NFTA_TRACE_POLICY]; policy != nil {
		code = policy
		s.policy = true
	}
	if len(code) == 4 {
		s.verdict = int32(binary.BigEndian.Uint32(code))
	}
	p.trail.record(s, tableName(t.token))
	routed := slices.Contains([]hook{input, forward, postrouting}, p.trail.hook)
	if routed && s.family == "inet" {
		p.trail.locate(a, t.fd)
	}
}

// locate records where a trace message shows the packet going. Any socket serves to look up the interface's name.
func (t *trail) locate(a map[uint16][]byte, socket int) {
	const ip4Header, ip6Header = 20, 40 // both end with the destination
	ip := a[unix.NFTA_TRACE_NETWORK_HEADER]
	ports := a[unix.NFTA_TRACE_TRANSPORT_HEADER]
	if len(ip) < ip4Header || len(ports) < transportSize {
		return
	}
	to := netip.AddrFrom4([4]byte(ip[ip4Header-4:]))
	if len(ip) == ip6Header {
		to = netip.AddrFrom16([16]byte(ip[ip6Header-16:]))
	}
	t.to = netip.AddrPortFrom(to, binary.BigEndian.Uint16(ports[2:]))

	if index := a[unix.NFTA_TRACE_OIF]; len(index) == 4 {
		var request unix.Ifreq
		request.SetUint32(binary.BigEndian.Uint32(index))
		_ = unix.IoctlIfreq(socket, unix.SIOCGIFNAME, &request) // the name of a deleted interface stays empty
		t.out = request.Name()
	}
}

// identify returns the probe that has a transport header, or nil.
func (t *tracer) identify(header []byte) *probe {
	if len(header) < transportSize || binary.BigEndian.Uint32(header[tokenOffset:]) != t.token {
		return nil
	}
	number := int(binary.BigEndian.Uint16(header[numberOffset:]))
	if number == 0 || number > len(t.sent) {
		return nil
	}
	return t.sent[number-1]
}

func attributes(b []byte) map[uint16][]byte {
	list, _ := nl.ParseRouteAttr(b) // the data comes from the kernel
	all := map[uint16][]byte{}
	for _, a := range list {
		all[a.Attr.Type&nl.NLA_TYPE_MASK] = a.Value
	}
	return all
}
