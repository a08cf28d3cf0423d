// Package nameserver is the DNS server for containers. It answers for the names of containers, and relays other queries
// and their answers without changing a byte. It has no cache, and sets up no addresses or routes.
//
// The one rule for callers: the source address identifies a client, so queries must not pass NAT.
package nameserver

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// DNS resolves container names, with or without the domain, and forwards all other queries. It answers only
// the clients that have a zone.
type DNS struct {
	Addr     string                                // host:port to listen on, UDP and TCP
	Domain   string                                // empty: "vz"
	Zone     func(client netip.Addr) *runtime.Zone // what a client may see; nil refuses the client
	Upstream []string                              // servers for all other names, as host or host:port, tried in order
	// Bind may return an existing UDP socket for Addr instead of calling listen. It may be nil.
	Bind func(address string, listen func() (net.PacketConn, error)) (net.PacketConn, error)
}

// ttl is the lifetime of an answer in seconds. It is short because containers are created and removed often.
const ttl = 5

// ServeDNS serves queries until ctx is done and then returns nil.
func ServeDNS(ctx context.Context, d DNS) error {
	if d.Domain == "" {
		d.Domain = "vz"
	}
	listen := net.ListenConfig{Control: freeBind}
	if d.Bind == nil {
		d.Bind = func(_ string, listen func() (net.PacketConn, error)) (net.PacketConn, error) { return listen() }
	}
	udp, err := d.Bind(d.Addr, func() (net.PacketConn, error) {
		return listen.ListenPacket(context.WithoutCancel(ctx), "udp", d.Addr)
	})
	if err != nil {
		return fmt.Errorf("cannot serve DNS: %w", err)
	}
	tcp, err := listen.Listen(context.WithoutCancel(ctx), "tcp", udp.LocalAddr().String())
	if err != nil {
		udp.Close()
		return fmt.Errorf("cannot serve DNS: %w", err)
	}
	var g errgroup.Group
	servers := []*dns.Server{
		{PacketConn: udp, Handler: dns.HandlerFunc(d.answer)}, {Listener: tcp, Handler: dns.HandlerFunc(d.answer)},
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, s := range servers {
		g.Go(func() error {
			defer cancel() // if one server fails, stop the other
			return s.ActivateAndServe()
		})
	}
	<-ctx.Done()
	udp.Close() // Shutdown misses a server that is still starting; closing the socket always stops it
	tcp.Close()
	for _, s := range servers {
		_ = s.Shutdown()
	}
	if err := g.Wait(); err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("failed to serve DNS: %w", err)
	}
	return nil
}

// freeBind lets a socket use the resolver address of overlays, which belongs to no interface and may not exist yet.
func freeBind(_, _ string, c syscall.RawConn) (err error) {
	failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) })
	return errors.Join(failed, err)
}

func (d DNS) answer(w dns.ResponseWriter, q *dns.Msg) {
	client, _ := netip.ParseAddrPort(w.RemoteAddr().String())
	zone := d.Zone(client.Addr().Unmap())
	if zone == nil {
		_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeRefused))
		return
	}
	if len(q.Question) != 1 {
		_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeFormatError))
		return
	}
	if m, ours := d.local(zone, q); ours {
		_ = w.WriteMsg(m)
		return
	}
	if !zone.Forward {
		_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeRefused))
		return
	}
	_, stream := w.RemoteAddr().(*net.TCPAddr)
	_ = w.WriteMsg(d.forward(q, stream))
}

// local answers queries for container names and addresses. It returns false for other queries.
func (d DNS) local(zone *runtime.Zone, q *dns.Msg) (*dns.Msg, bool) {
	m := new(dns.Msg).SetReply(q)
	m.Authoritative = true
	m.RecursionAvailable = true
	request := q.Question[0]
	head := dns.RR_Header{Name: request.Name, Rrtype: request.Qtype, Class: dns.ClassINET, Ttl: ttl}
	if request.Qtype == dns.TypePTR {
		a, ok := reverseAddr(request.Name)
		if !ok {
			return nil, false
		}
		name := zone.Reverse(a)
		if name == "" {
			return nil, false
		}
		m.Answer = append(m.Answer, &dns.PTR{Hdr: head, Ptr: dns.Fqdn(name + "." + d.Domain)})
		return m, true
	}
	name := strings.TrimSuffix(strings.ToLower(request.Name), ".")
	short, inDomain := strings.CutSuffix(name, "."+d.Domain)
	otherDomain := !inDomain && strings.Contains(name, ".")
	if otherDomain || name == "" {
		return nil, false
	}
	addrs := zone.Lookup(short)
	if len(addrs) == 0 {
		m.Rcode = dns.RcodeNameError
		return m, true
	}
	for _, a := range addrs {
		switch {
		case a.Is4() && request.Qtype == dns.TypeA:
			m.Answer = append(m.Answer, &dns.A{Hdr: head, A: a.AsSlice()})
		case a.Is6() && request.Qtype == dns.TypeAAAA:
			m.Answer = append(m.Answer, &dns.AAAA{Hdr: head, AAAA: a.AsSlice()})
		}
	}
	return m, true
}

// forward tries the upstream servers in order and returns the first response.
func (d DNS) forward(q *dns.Msg, stream bool) *dns.Msg {
	c := &dns.Client{Timeout: 2 * time.Second}
	if stream {
		c.Net = "tcp"
	}
	for _, server := range d.Upstream {
		if _, _, err := net.SplitHostPort(server); err != nil {
			server = net.JoinHostPort(server, "53")
		}
		if m, _, err := c.Exchange(q, server); err == nil {
			m.Id = q.Id
			return m
		}
	}
	return new(dns.Msg).SetRcode(q, dns.RcodeServerFailure)
}

// reverseAddr parses the address in an in-addr.arpa or ip6.arpa name.
func reverseAddr(name string) (netip.Addr, bool) {
	name = strings.ToLower(name)
	if s, ok := strings.CutSuffix(name, ".in-addr.arpa."); ok {
		parts := strings.Split(s, ".")
		slices.Reverse(parts)
		a, err := netip.ParseAddr(strings.Join(parts, "."))
		return a, err == nil
	}
	s, ok := strings.CutSuffix(name, ".ip6.arpa.")
	if !ok {
		return netip.Addr{}, false
	}
	digits := strings.Split(s, ".")
	slices.Reverse(digits)
	raw, err := hex.DecodeString(strings.Join(digits, ""))
	if err != nil || len(raw) != 16 || len(digits) != 32 {
		return netip.Addr{}, false
	}
	return netip.AddrFrom16([16]byte(raw)), true
}
