package peer

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync/atomic"
)

// TLS makes one system call for each record of recordSize bytes, and the kernel then handles each as a packet of its
// own. A bulk connection reads and writes up to batchSize bytes at once, which takes far less CPU time.
const (
	recordSize = 16 << 10
	batchSize  = 256 << 10
)

// socket is the connection below TLS. It passes everything through until Bulk is called.
type socket struct {
	net.Conn
	in      *bufio.Reader // may be nil
	collect atomic.Bool   // more records follow at once
	out     []byte        // guarded by the lock that TLS holds for each write

	timedOut func() // called when the network has failed; may be nil
}

// NetConn returns the underlying connection.
func (s *socket) NetConn() net.Conn { return s.Conn }

// observe passes on the result of a read or a write.
func (s *socket) observe(n int, err error) (int, error) {
	if err != nil && s.timedOut != nil && isTimeout(err) {
		s.timedOut()
	}
	return n, err
}

func (s *socket) Read(p []byte) (int, error) {
	if s.in != nil {
		return s.observe(s.in.Read(p))
	}
	return s.observe(s.Conn.Read(p))
}

func (s *socket) Write(record []byte) (int, error) {
	collect := s.collect.Load()
	if !collect && len(s.out) == 0 {
		return s.observe(s.Conn.Write(record))
	}
	s.out = append(s.out, record...)
	if collect && len(s.out) < batchSize {
		return len(record), nil
	}
	_, err := s.observe(s.Conn.Write(s.out))
	s.out = s.out[:0]
	if err != nil {
		return 0, err
	}
	return len(record), nil
}

// bulkConn is a TLS connection whose large writes reach the kernel in batches.
type bulkConn struct {
	*tls.Conn
	socket *socket
}

// Bulk returns a connection from a Listener or Dial with buffers for large transfers. Nothing may use conn during the
// call, and only one goroutine at a time may write to the result. Like before, no data waits for a later write.
func Bulk(conn net.Conn) net.Conn {
	secure, ok := conn.(*tls.Conn)
	if !ok {
		return conn
	}
	s, ok := secure.NetConn().(*socket)
	if !ok {
		return conn
	}
	s.in = bufio.NewReaderSize(s.Conn, batchSize)
	return bulkConn{secure, s}
}

// Write lets the last record send the batch. It thus blocks only inside of TLS, where Close interrupts it at once.
func (c bulkConn) Write(p []byte) (n int, err error) {
	if len(p) > recordSize {
		c.socket.collect.Store(true)
		n, err = c.Conn.Write(p[:(len(p)-1)/recordSize*recordSize])
		c.socket.collect.Store(false)
		if err != nil {
			return n, err
		}
	}
	last, err := c.Conn.Write(p[n:])
	return n + last, err
}
