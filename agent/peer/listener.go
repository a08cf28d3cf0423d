package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/cluster/connlimit"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// ALPN protocols of the agent's TCP port. The default is HTTP.
const (
	ProtoHTTP    = "http/1.1"
	ProtoRaft    = "vz-raft"
	ProtoMigrate = "vz-migrate"
	ProtoEpoch   = "vz-epoch"
)

// HandshakeTimeout limits how long a peer may take for the TLS handshake or the request headers.
const HandshakeTimeout = 10 * time.Second

// useHTTPS answers a browser whose user has typed the address without its scheme.
const useHTTPS = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 44\r\n\r\n" +
	"Use https:// instead of http:// to connect.\n"

// Listener accepts TLS connections and hands each to the listener of its protocol.
type Listener struct {
	// Epoch is the ID of this host's cluster epoch. It must be set before Run.
	Epoch string

	ports []net.Listener
	conf  *tls.Config
	links *Links
	log   *slog.Logger
	out   map[string]*chanListener
}

// Run accepts connections until ctx is done. It then closes the ports and all connections not yet accepted.
func (s *Listener) Run(ctx context.Context) error {
	defer func() {
		for _, l := range s.out {
			l.Close()
		}
	}()
	pool := connlimit.New(strangerLimits())
	ports, ctx := errgroup.WithContext(ctx)
	for _, ln := range s.ports {
		ports.Go(func() error { return s.accept(ctx, ln, pool) })
	}
	return ports.Wait()
}

// Add serves a further port. It must be called before Run.
func (s *Listener) Add(ln net.Listener) { s.ports = append(s.ports, ln) }

func (s *Listener) accept(ctx context.Context, ln net.Listener, pool *connlimit.Pool) error {
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	defer stop()
	defer ln.Close() // the function above may not have run yet
	for {
		conn, err := ln.Accept()
		if ctx.Err() != nil {
			if err == nil {
				conn.Close()
			}
			return nil
		}
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return err
			}
			s.log.Warn("failed to accept a connection", "error", err)
			_ = wait.Sleep(ctx, 100*time.Millisecond) // out of file descriptors, most likely
			continue
		}
		go s.dispatch(ctx, pool.Add(conn))
	}
}

// dispatch completes the handshake and passes the connection to the listener of its protocol.
func (s *Listener) dispatch(ctx context.Context, raw net.Conn) {
	conn := tls.Server(&socket{Conn: raw}, s.conf)
	hctx, cancel := context.WithTimeout(ctx, HandshakeTimeout)
	defer cancel()
	if err := conn.HandshakeContext(hctx); err != nil {
		s.log.Debug("TLS handshake failed", "from", raw.RemoteAddr(), "error", err)
		if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(plain.RecordHeader[:]) == "GET /" {
			_, _ = io.WriteString(raw, useHTTPS)
		}
		raw.Close()
		return
	}
	proto := conn.ConnectionState().NegotiatedProtocol
	if proto == "" {
		proto = ProtoHTTP
	}
	if epoch, stated := trust.EpochOf(conn.ConnectionState().ServerName); stated && epoch != s.Epoch &&
		proto != ProtoEpoch {
		s.log.Debug("refused a host of another cluster epoch", "from", raw.RemoteAddr())
		conn.Close()
		return
	}
	s.links.add(conn) // each protocol decides what a removed host may do
	if !s.admit(conn, proto) || !s.out[proto].put(ctx, conn) {
		conn.Close()
	}
}

// NewListener returns a Listener that serves TLS on ln with the credentials of peers.
func NewListener(ln net.Listener, peers *Client, log *slog.Logger) *Listener {
	conf := peers.Credentials.ServerTLS(ProtoHTTP, ProtoRaft, ProtoEpoch, ProtoMigrate)
	s := &Listener{conf: conf, links: peers.Links, log: log, out: map[string]*chanListener{}}
	s.Add(ln)
	for _, p := range conf.NextProtos {
		s.out[p] = newChanListener(ln.Addr())
	}
	return s
}

// Identity returns the host name and key in the peer certificate of a connection from a Listener or Dial.
func Identity(conn net.Conn) (name, key string, ok bool) {
	t, isTLS := conn.(*tls.Conn)
	if !isTLS {
		return "", "", false
	}
	return trust.PeerOf(t.ConnectionState())
}

// Caller returns the host name and key in the certificate of the sender of a request.
func Caller(r *http.Request) (name, key string, ok bool) {
	if r.TLS == nil {
		return "", "", false
	}
	return trust.PeerOf(*r.TLS)
}

// chanListener is a net.Listener that is fed by put.
type chanListener struct {
	addr   net.Addr
	conns  chan net.Conn // never closed
	closed chan struct{} // closed by Close
	once   sync.Once
}

func newChanListener(addr net.Addr) *chanListener {
	return &chanListener{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *chanListener) put(ctx context.Context, c net.Conn) bool {
	select {
	case l.conns <- c:
		return true
	case <-l.closed:
	case <-ctx.Done():
	}
	return false
}

// Accept waits for the next connection.
func (l *chanListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept.
func (l *chanListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns the address of the port.
func (l *chanListener) Addr() net.Addr { return l.addr }

// For returns the listener of one protocol.
func (s *Listener) For(proto string) net.Listener { return s.out[proto] }
