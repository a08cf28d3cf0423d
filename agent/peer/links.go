package peer

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync"

	"github.com/vzcluster/vzcluster/cluster/trust"
)

// Links holds the open connections with other hosts, in both directions, so that those of a removed host can be closed.
// It is safe for concurrent use.
type Links struct {
	creds *trust.Credentials

	mu    sync.Mutex
	open  map[*net.TCPConn]*link
	limit int // the size at which add next forgets the closed connections
}

type link struct {
	certs   []*x509.Certificate
	trusted bool // a removed host may still connect, to ask whether it was removed
}

// add registers a connection after its handshake, and reports whether its peer is a trusted host.
func (l *Links) add(conn *tls.Conn) (trusted bool) {
	certs := conn.ConnectionState().PeerCertificates
	tcp := tcpOf(conn)
	if len(certs) == 0 || tcp == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.open) >= l.limit {
		l.forgetClosed()
	}
	trusted = l.creds.Judge(certs) >= trust.Newcomer // again, because CloseRemoved may have run since the handshake
	l.open[tcp] = &link{certs, trusted}
	return trusted
}

// forgetClosed needs mu. Connections cannot report their end, because net/http needs them unwrapped.
func (l *Links) forgetClosed() {
	for tcp := range l.open {
		if raw, err := tcp.SyscallConn(); err != nil || raw.Control(func(uintptr) {}) != nil {
			delete(l.open, tcp)
		}
	}
	l.limit = 2*len(l.open) + 16
}

// CloseRemoved closes the connections of the hosts that are no longer trusted. It discards what they have not been sent
// yet.
func (l *Links) CloseRemoved() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetClosed()
	for tcp, k := range l.open {
		trusted := l.creds.Judge(k.certs) >= trust.Newcomer
		if k.trusted && !trusted {
			_ = tcp.SetLinger(0)
			tcp.Close()
		}
		k.trusted = trusted
	}
}

// Standing returns the present standing of the peer of a connection from a Listener or Dial.
func (p *Client) Standing(conn net.Conn) trust.Standing {
	t, isTLS := conn.(*tls.Conn)
	if !isTLS {
		return trust.Stranger
	}
	return p.Credentials.Judge(t.ConnectionState().PeerCertificates)
}
