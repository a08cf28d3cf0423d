package peer

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"testing"
	"time"
)

// countingConn counts the calls of Write.
type countingConn struct {
	net.Conn
	writes int
}

func (c *countingConn) Write(p []byte) (int, error) {
	c.writes++
	return c.Conn.Write(p)
}

// bulkPair returns the two ends of a bulk connection, and the socket of the first.
func bulkPair(t *testing.T) (client, server net.Conn, below *countingConn) {
	t.Helper()
	certified := httptest.NewTLSServer(nil)
	certified.Close()
	a, b := pair(t)
	below = &countingConn{Conn: a}
	c := tls.Client(&socket{Conn: below}, &tls.Config{InsecureSkipVerify: true})
	s := tls.Server(&socket{Conn: b}, certified.TLS)
	accepted := make(chan error, 1)
	go func() { accepted <- s.HandshakeContext(t.Context()) }()
	must(t, c.HandshakeContext(t.Context()))
	must(t, <-accepted)
	return Bulk(c), Bulk(s), below
}

func TestBulkWritesInBatchesAndKeepsNothingBack(t *testing.T) {
	client, server, below := bulkPair(t)
	must(t, server.SetReadDeadline(time.Now().Add(time.Minute)))
	for _, size := range []int{1, recordSize, recordSize + 1, batchSize, 4*batchSize + 5} {
		data := make([]byte, size)
		rand.Read(data)
		below.writes = 0
		written := make(chan error, 1)
		go func() { _, err := client.Write(data); written <- err }()
		got := make([]byte, size)
		_, err := io.ReadFull(server, got)
		must(t, err)
		must(t, <-written)
		tooMany := size >= batchSize && below.writes > size/batchSize+1
		if !bytes.Equal(got, data) || tooMany {
			t.Errorf("%d bytes took %d writes; they are equal: %v", size, below.writes, bytes.Equal(got, data))
		}
	}
}
