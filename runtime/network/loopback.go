package network

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// The agent relays published ports on the loopback addresses itself. NAT cannot do that for ::1, and for 127.0.0.1 it
// needs route_localnet, which lets neighbours reach the host's loopback services whenever the firewall is flushed.

const (
	maxRelayed   = 1024 // connections or UDP clients per port and address, to bound the agent's open files
	relayTimeout = 10 * time.Second
)

// relays holds the running relays. It is not safe for concurrent use.
type relays map[relayed]func()

// relayed identifies a relay.
type relayed struct {
	proto  byte
	at, to netip.AddrPort
}

// set runs a relay on each loopback address for exactly these ports. A relay prefers the destination of its own IP
// version.
func (r relays) set(forwards []runtime.Forward, log *slog.Logger) {
	wanted := map[relayed]netip.AddrPort{} // the keys have no destination
	for _, at := range []netip.Addr{localhost(), netip.IPv6Loopback()} {
		for _, f := range forwards {
			if key := (relayed{proto: f.Proto, at: netip.AddrPortFrom(at, f.Port)}); !wanted[key].IsValid() ||
				f.To.Addr().Is4() == at.Is4() {
				wanted[key] = f.To
			}
		}
	}
	for key, stop := range r {
		if wanted[relayed{proto: key.proto, at: key.at}] != key.to {
			stop()
			delete(r, key)
		}
	}
	for key, to := range wanted {
		key.to = to
		if r[key] != nil {
			continue
		}
		if stop, err := relay(key.proto, key.at, to); err == nil {
			r[key] = stop
		} else if key.at.Addr().Is4() { // a host may have no IPv6
			log.Warn("failed to serve a published port on the loopback address", "error", err)
		}
	}
}

func localhost() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 1}) }

// relay starts to relay a port. stop frees the port and closes all connections.
func relay(proto byte, at, to netip.AddrPort) (stop func(), err error) {
	ctx, cancel := context.WithCancel(context.Background())
	var listener io.Closer
	if proto == unix.IPPROTO_TCP {
		var l *net.TCPListener
		if l, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at)); err == nil {
			listener = l
			go relayTCP(ctx, l, to)
		}
	} else {
		var l *net.UDPConn
		if l, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(at)); err == nil {
			listener = l
			go func() {
				awaitDatagram(l) // the unused ports of a range then hold no buffer
				relayUDP(ctx, l, to)
			}()
		}
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return func() { cancel(); listener.Close() }, nil
}

func relayTCP(ctx context.Context, l *net.TCPListener, to netip.AddrPort) {
	slots := make(chan struct{}, maxRelayed)
	for ctx.Err() == nil {
		slots <- struct{}{}
		client, err := l.AcceptTCP()
		if err != nil {
			<-slots
			time.Sleep(10 * time.Millisecond) // the agent may be out of file descriptors
			continue
		}
		go func() {
			defer func() { <-slots }()
			relayConnection(ctx, client, to)
		}()
	}
}

func relayConnection(ctx context.Context, client *net.TCPConn, to netip.AddrPort) {
	defer client.Close()
	server, err := (&net.Dialer{Timeout: relayTimeout}).DialTCP(ctx, "tcp", netip.AddrPort{}, to)
	if err != nil {
		_ = client.SetLinger(0)
		return
	}
	defer server.Close()
	reset := func() { // an orderly close would make a truncated stream look complete
		_ = client.SetLinger(0)
		_ = server.SetLinger(0)
		_ = client.Close()
		_ = server.Close()
	}
	defer context.AfterFunc(ctx, reset)()
	pass := func(to, from *net.TCPConn) {
		if _, err := io.Copy(to, from); err != nil {
			reset()
		}
		_ = to.CloseWrite()
	}
	var both sync.WaitGroup
	both.Go(func() { pass(server, client) })
	pass(client, server)
	both.Wait()
}

// awaitDatagram returns when a socket has a datagram, which stays in its queue, or has been closed.
func awaitDatagram(l *net.UDPConn) {
	raw, err := l.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Read(func(fd uintptr) bool {
		_, _, err := unix.Recvfrom(int(fd), nil, unix.MSG_PEEK)
		return !errors.Is(err, unix.EAGAIN)
	})
}

func relayUDP(ctx context.Context, l *net.UDPConn, to netip.AddrPort) {
	var flows sync.Map // client to *net.UDPConn
	slots := make(chan struct{}, maxRelayed)
	for buf := make([]byte, 1<<16); ctx.Err() == nil; {
		size, client, err := l.ReadFromUDPAddrPort(buf)
		if err != nil {
			continue
		}
		known, _ := flows.Load(client)
		server, _ := known.(*net.UDPConn)
		if server == nil {
			if len(slots) == cap(slots) {
				continue
			}
			if server, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to)); err != nil {
				continue
			}
			slots <- struct{}{}
			flows.Store(client, server)
			go func() {
				defer func() { flows.Delete(client); server.Close(); <-slots }()
				defer context.AfterFunc(ctx, func() { server.Close() })()
				relayReplies(l, client, server)
			}()
		}
		_ = server.SetReadDeadline(time.Now().Add(udpRelayIdle))
		_, _ = server.Write(buf[:size])
	}
}

// udpRelayIdle is how long the relay keeps a UDP client that neither sends nor receives.
const udpRelayIdle = 30 * time.Second

func relayReplies(l *net.UDPConn, client netip.AddrPort, server *net.UDPConn) {
	for buf := make([]byte, 1<<16); ; {
		size, err := server.Read(buf)
		if err != nil {
			return
		}
		_ = server.SetReadDeadline(time.Now().Add(udpRelayIdle))
		_, _ = l.WriteToUDPAddrPort(buf[:size], client)
	}
}
