package peer

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster/connlimit"
)

// MaxHeaderBytes limits the request line and the headers of an HTTP request. Package http allows 4 KiB more.
const MaxHeaderBytes = 4 << 10

// strangerLimits applies to connections on the agent's port until their peers authenticate. The process grows by two to
// three times the memory in use. MaxBytes covers a handshake, the headers, and the TLS record that follows them. A
// joining host has to wait for a commit within the lifetime.
func strangerLimits() connlimit.Limits {
	// What follows an ordinary handshake may be short HTTP headers, whose map takes many times their size.
	cost := func(received int) int { return 48<<10 + 40*min(max(0, received-2<<10), 2*MaxHeaderBytes) }
	return connlimit.Limits{Memory: 6 << 20, Cost: cost, MaxBytes: 64 << 10, Lifetime: 30 * time.Second}
}

// admit reports whether a connection may use proto. A host's certificate lifts the limits here; an API token does so
// when the server has checked it.
func (s *Listener) admit(conn *tls.Conn, proto string) bool {
	if _, _, certified := Identity(conn); !certified {
		return proto == ProtoHTTP // with Go's slower keepalives, because a user's network may stall for some seconds
	}
	connlimit.Release(conn)
	if err := watchConn(conn, deadPeerTimeout); err != nil {
		s.log.Warn("failed to enable dead peer detection", "from", conn.RemoteAddr(), "error", err)
	}
	return true
}

// maxHandshakes keeps a burst of requests within the memory that the other host grants to a known address.
const maxHandshakes = 24

// handshakeGate limits the concurrent TLS handshakes with each address and protocol. Its zero value is ready to use.
type handshakeGate struct {
	slots sync.Map // of chan struct{}
}

func (g *handshakeGate) dial(ctx context.Context, address string, conf *tls.Config) (net.Conn, error) {
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	value, _ := g.slots.LoadOrStore(address+" "+strings.Join(conf.NextProtos, ","), make(chan struct{}, maxHandshakes))
	slots := value.(chan struct{})
	conn := tls.Client(&socket{Conn: raw}, conf)
	select {
	case slots <- struct{}{}:
		err = conn.HandshakeContext(ctx)
		<-slots
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}
