// Package nameserver is the DNS server for containers. It answers for the names of containers, and relays other queries
// and their answers without changing a byte. It has no cache, and sets up no addresses or routes.
//
// The one rule for callers: the source address identifies a client, so queries must not pass NAT.
package nameserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	idleTimeout   = 10 * time.Second       // for each message on a TCP connection
	shutdownGrace = 500 * time.Millisecond // for the queries that the server has read when it stops
	errorPause    = 50 * time.Millisecond  // after a socket has failed, for example for lack of file descriptors
	maxPipelined  = 8                      // queries of one connection at a time; each opens a connection upstream
	// socketBuffer exceeds by far what the kernel queues for a client that does not answer ARP requests. With the
	// default size, that queue would block the answers to all clients.
	socketBuffer = 2 << 20
)

// Config configures a Server.
type Config struct {
	Domain   string                                // of the containers' names, in lower case and without dots
	Zone     func(client netip.Addr) *runtime.Zone // what a client may see; nil refuses the client
	Upstream []string                              // addresses of name servers; empty: those in /etc/resolv.conf
	// Bind may return an existing UDP socket for an address instead of calling listen. It may be nil.
	Bind func(address string, listen func() (net.PacketConn, error)) (net.PacketConn, error)
}

// Server serves DNS on any number of addresses, which share its limits.
type Server struct {
	conf        Config
	upstream    forwarder
	pacer       pacer
	queries     quota // that have been read and not answered
	forwarded   quota // those of them that wait for a name server; the rest remains for the containers' names
	connections quota
}

// New returns a server that does not listen yet.
func New(conf Config) *Server {
	if conf.Bind == nil {
		conf.Bind = func(_ string, listen func() (net.PacketConn, error)) (net.PacketConn, error) { return listen() }
	}
	return &Server{
		conf:        conf,
		upstream:    forwarder{configured: conf.Upstream, file: hostResolvConf, port: 53},
		queries:     quota{perClient: 1024, shared: 8192, guaranteed: 32},
		forwarded:   quota{perClient: 512, shared: 2048, guaranteed: 16},
		connections: quota{perClient: 128, shared: 1024, guaranteed: 4},
	}
}

// Serve answers queries at a host:port, over UDP and TCP, until ctx is done. It fails only if it cannot listen.
func (s *Server) Serve(ctx context.Context, address string) error {
	listen := net.ListenConfig{Control: prepareListener}
	udp, err := s.conf.Bind(address, func() (net.PacketConn, error) {
		return listen.ListenPacket(context.WithoutCancel(ctx), "udp", address)
	})
	if err != nil {
		return fmt.Errorf("cannot serve DNS: %w", err)
	}
	defer udp.Close()

	tcp, err := listen.Listen(context.WithoutCancel(ctx), "tcp", address)
	if err != nil {
		return fmt.Errorf("cannot serve DNS: %w", err)
	}
	s.serve(ctx, udp.(*net.UDPConn), tcp.(*net.TCPListener))
	return nil
}

// prepareListener lets a socket use the resolver address of overlays, which belongs to no interface and may not exist
// yet.
func prepareListener(_, _ string, c syscall.RawConn) error {
	return setOption(c, unix.SOL_IP, unix.IP_FREEBIND, 1)
}

func setOption(c syscall.RawConn, level, option, value int) (err error) {
	failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, option, value) })
	return errors.Join(failed, err)
}

// serve closes tcp when ctx is done. Unread queries stay in udp for the next agent.
func (s *Server) serve(ctx context.Context, udp *net.UDPConn, tcp *net.TCPListener) {
	s.upstream.own.Store(udp.LocalAddr().(*net.UDPAddr).AddrPort(), true)
	if raw, err := udp.SyscallConn(); err == nil {
		_ = setOption(raw, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, socketBuffer) // only root may
		_ = setOption(raw, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, socketBuffer)
	}

	work, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	var loops sync.WaitGroup
	loops.Go(func() { s.serveUDP(ctx, work, udp) })
	loops.Go(func() { s.serveTCP(ctx, work, tcp) })

	<-ctx.Done()
	tcp.Close()
	_ = udp.SetReadDeadline(time.Now())
	_ = udp.SetWriteDeadline(time.Now().Add(2 * shutdownGrace))
	defer time.AfterFunc(shutdownGrace, abort).Stop()
	loops.Wait()
}

// request is a query with its client.
type request struct {
	query  message
	zone   *runtime.Zone // nil: the client is not a container
	stream bool          // the query came over TCP
	reply  func(message) error
}

// cost returns the request's share of a quota. Large queries count more, so that the quota also bounds memory.
func (r request) cost() int { return 1 + len(r.query)/4096 }

// clientOf returns whose limits apply. All clients that are not containers count as one.
func clientOf(zone *runtime.Zone) int {
	if zone == nil {
		return -1
	}
	return zone.Client
}

// serveUDP reads queries until ctx is done, and answers them until work is done.
func (s *Server) serveUDP(ctx, work context.Context, conn *net.UDPConn) {
	var handlers sync.WaitGroup
	defer handlers.Wait()

	flood := floodFilter{conn: conn, period: blockPeriod}
	flood.clear() // the socket may come from the previous agent
	defer flood.clear()

	buf := make(message, dns.MaxMsgSize)
	for ctx.Err() == nil {
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if err != nil {
			_ = wait.Sleep(ctx, errorPause)
			continue
		}
		r := request{query: buf[:n], zone: s.conf.Zone(from.Addr().Unmap())}
		if !s.queries.take(clientOf(r.zone), r.cost()) {
			flood.block(from.Addr().Unmap())
			continue
		}

		r.query = slices.Clone(r.query)
		r.reply = func(m message) error {
			_, err := conn.WriteToUDPAddrPort(m, from)
			return err
		}
		handlers.Go(func() {
			defer s.queries.release(clientOf(r.zone), r.cost())
			_ = s.answer(work, r) // the client asks again
		})
	}
}

// serveTCP is like serveUDP.
func (s *Server) serveTCP(ctx, work context.Context, listener *net.TCPListener) {
	var handlers sync.WaitGroup
	defer handlers.Wait()

	for ctx.Err() == nil {
		conn, err := listener.AcceptTCP()
		if err != nil {
			_ = wait.Sleep(ctx, errorPause)
			continue
		}
		from := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		client := clientOf(s.conf.Zone(from))
		if !s.connections.take(client, 1) {
			conn.Close()
			continue
		}

		handlers.Go(func() {
			defer s.connections.release(client, 1)
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.CloseRead() })()
			defer context.AfterFunc(work, func() { conn.Close() })()
			s.serveConnection(work, conn, from)
		})
	}
}

// serveConnection answers queries in the order in which the answers arrive. It also does so after the client has
// closed its direction.
func (s *Server) serveConnection(ctx context.Context, conn *net.TCPConn, from netip.Addr) {
	_ = conn.SetWriteBuffer(dns.MaxMsgSize) // the kernel would keep megabytes for a client that does not read
	reply := func(m message) error {
		_ = conn.SetDeadline(time.Now().Add(idleTimeout))
		_, err := conn.Write(m.framed())
		if err != nil {
			conn.Close() // a part of the message may have been sent
		}
		return err
	}

	var handlers errgroup.Group
	handlers.SetLimit(maxPipelined)
	for {
		_ = conn.SetReadDeadline(time.Now().Add(idleTimeout))
		query, err := readFramed(conn)
		if err != nil {
			break
		}
		r := request{query: query, zone: s.conf.Zone(from), stream: true, reply: reply}
		if !s.queries.take(clientOf(r.zone), r.cost()) {
			break
		}

		handlers.Go(func() error {
			defer s.queries.release(clientOf(r.zone), r.cost())
			if s.answer(ctx, r) != nil {
				return conn.CloseRead() // the client must notice that a zone transfer has stopped
			}
			return nil
		})
	}
	_ = handlers.Wait()
}

// answer replies to a request. An error means that the reply may be incomplete.
func (s *Server) answer(ctx context.Context, r request) error {
	s.pacer.wait(ctx, clientOf(r.zone))
	if !r.query.isQuery() {
		return errors.New("the message is not a query")
	}

	v := decide(r.query, r.zone, s.conf.Domain)
	if !v.forward {
		return r.reply(r.compose(v))
	}

	failure := verdict{rcode: dns.RcodeServerFailure}
	if !s.forwarded.take(clientOf(r.zone), r.cost()) {
		return r.reply(r.compose(failure))
	}
	defer s.forwarded.release(clientOf(r.zone), r.cost())

	got := s.upstream.forward(ctx, r.query, r.stream)
	defer got.close()
	switch {
	case got.answer == nil:
		return r.reply(r.compose(failure))
	case v.exists && got.answer.rcode() == dns.RcodeNameError:
		// A cache in the container would conclude that the name has no address either.
		return r.reply(r.compose(v))
	case got.stream && len(got.answer) > r.maxAnswer(): // the host has "options use-vc"
		return r.reply(r.compose(verdict{truncated: true}))
	}

	if err := r.reply(got.answer); err != nil {
		return err
	}
	continues := r.query.isTransfer() && got.answer.rcode() == dns.RcodeSuccess
	if r.stream && continues {
		return got.relayRest(ctx, r.reply)
	}
	return nil
}
