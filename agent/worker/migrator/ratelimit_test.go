package migrator

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Two migrations share the host's rate. One whose container is frozen is not limited.
func TestMigrationsShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		allowed := cluster.BitRate(0)
		limiter := newRateLimiter(func() cluster.BitRate { return allowed })
		data := make([]byte, 4*chunkSize+1)
		write := func(c *limitedConn) chan struct{} {
			done := make(chan struct{})
			go func() {
				defer close(done)
				if n, err := c.Write(data); n != len(data) || err != nil {
					t.Errorf("sent %d of %d bytes: %v", n, len(data), err)
				}
			}()
			return done
		}
		var conns []*limitedConn
		for range 2 {
			a, b := net.Pipe()
			defer a.Close()
			go func() { _, _ = io.Copy(io.Discard, b) }()
			conns = append(conns, limiter.wrap(a))
		}
		<-write(conns[0]) // without a limit

		allowed = 8 // one byte per second
		start := time.Now()
		first, second := write(conns[0]), write(conns[1])
		synctest.Wait()
		if n := limiter.bucket.Tokens(); n >= -chunkSize {
			t.Errorf("only %.0f bytes are waiting, want those of both migrations", -n)
		}
		conns[1].Unthrottle()
		<-second
		synctest.Wait()
		select {
		case <-first:
			t.Error("the limited migration sent at once")
		default:
		}
		conns[0].Unthrottle()
		<-first
		if waited := time.Since(start); waited > 0 {
			t.Errorf("an unlimited migration waited for %s", waited)
		}
	})
}
