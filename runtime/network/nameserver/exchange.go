package nameserver

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// resendDelay is the time after which a datagram is sent once more, so that one lost packet causes no SERVFAIL.
const resendDelay = 2500 * time.Millisecond

// endpoint is a name server with a transport.
type endpoint struct {
	address netip.AddrPort
	stream  bool
}

// response is the result of an exchange.
type response struct {
	endpoint
	answer message  // nil: there was none
	conn   net.Conn // carries the further messages of an answer over TCP
}

func (r response) close() {
	if r.conn != nil {
		r.conn.Close()
	}
}

// relayRest passes on the further messages of a zone transfer. It does not parse them to find the last one, so it
// continues until the connection ends or is idle, and returns that error.
func (r response) relayRest(ctx context.Context, reply func(message) error) error {
	defer context.AfterFunc(ctx, r.close)()
	for {
		_ = r.conn.SetReadDeadline(time.Now().Add(idleTimeout))
		m, err := readFramed(r.conn)
		if err != nil {
			return err
		}
		if err := reply(m); err != nil {
			return err
		}
	}
}

// exchange sends a query, and waits for its answer until ctx is done. Each query has a socket with a random port of its
// own, so it can keep its ID, which a signature may cover.
func (e endpoint) exchange(ctx context.Context, query message) response {
	if e.stream {
		return e.exchangeTCP(ctx, query)
	}
	return e.exchangeUDP(ctx, query)
}

func (e endpoint) exchangeTCP(ctx context.Context, query message) response {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", e.address.String())
	if err != nil {
		return response{}
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = conn.(*net.TCPConn).SetLinger(0) // with TIME_WAIT, one client could use up the host's ports

	_, _ = conn.Write(query.framed()) // after a failure, reading fails too
	answer, err := readFramed(conn)
	if err != nil || !answer.answers(query) {
		conn.Close()
		return response{}
	}
	return response{e, answer, conn}
}

func (e endpoint) exchangeUDP(ctx context.Context, query message) response {
	dialer := net.Dialer{Control: reportICMP}
	conn, err := dialer.DialContext(ctx, "udp", e.address.String())
	if err != nil {
		return response{}
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	if _, err := conn.Write(query); err != nil {
		return response{}
	}
	defer time.AfterFunc(resendDelay, func() { _, _ = conn.Write(query) }).Stop()
	for {
		answer, err := readDatagram(conn.(*net.UDPConn))
		if err != nil {
			return response{}
		}
		if answer.answers(query) {
			return response{endpoint: e, answer: answer}
		}
	}
}

// reportICMP makes a socket fail if its peer's host or network is unreachable. By default, only a closed port does.
func reportICMP(network, _ string, c syscall.RawConn) error {
	if network == "udp6" {
		return setOption(c, unix.SOL_IPV6, unix.IPV6_RECVERR, 1)
	}
	return setOption(c, unix.SOL_IP, unix.IP_RECVERR, 1)
}

// readDatagram reads a datagram of any size. It holds no buffer while it waits.
func readDatagram(conn *net.UDPConn) (message, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var size int
	failed := raw.Read(func(fd uintptr) bool {
		size, _, err = unix.Recvfrom(int(fd), nil, unix.MSG_PEEK|unix.MSG_TRUNC)
		return !errors.Is(err, unix.EAGAIN)
	})
	if err := errors.Join(failed, err); err != nil {
		return nil, err
	}

	m := make(message, max(size, 1)) // Read would leave an empty datagram in the socket
	n, err := conn.Read(m)
	return m[:n], err
}
