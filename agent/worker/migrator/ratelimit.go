package migrator

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/cluster"
)

// rateLimiter limits the combined bandwidth of this host's outgoing migrations.
type rateLimiter struct {
	allowed func() cluster.BitRate // 0 means unlimited
	bucket  *rate.Limiter
}

func (p *rateLimiter) wrap(conn net.Conn) *limitedConn {
	throttled, unthrottle := context.WithCancel(context.Background())
	return &limitedConn{Conn: conn, limiter: p, throttled: throttled, unthrottle: unthrottle}
}

// Chunks are small so that migrations share the bandwidth fairly. Writes of up to unlimitedSize bytes are never
// delayed, because control messages are used to compare clocks.
const (
	chunkSize     = 64 << 10
	unlimitedSize = 4 << 10
)

func newRateLimiter(allowed func() cluster.BitRate) *rateLimiter {
	return &rateLimiter{allowed: allowed, bucket: rate.NewLimiter(rate.Inf, chunkSize)}
}

// limitedConn is a connection that is rate-limited until Unthrottle is called, when the container is frozen.
type limitedConn struct {
	net.Conn
	limiter    *rateLimiter
	throttled  context.Context
	unthrottle context.CancelFunc
	paused     atomic.Int64 // nanoseconds
}

// wait blocks until the given number of bytes may be sent, or ctx is done.
func (p *rateLimiter) wait(ctx context.Context, bytes int) {
	limit := rate.Inf
	if bits := p.allowed(); bits > 0 {
		limit = rate.Limit(bits / 8)
	}
	if limit != p.bucket.Limit() {
		p.bucket.SetLimit(limit)
	}
	_ = p.bucket.WaitN(ctx, bytes) // fails only when ctx is done
}

// Unthrottle implements migrate.Unthrottler.
func (c *limitedConn) Unthrottle() { c.unthrottle() }

// Paused returns the total time spent waiting for the rate limiter.
func (c *limitedConn) Paused() time.Duration { return time.Duration(c.paused.Load()) }

func (c *limitedConn) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		next := b[n:]
		throttled := c.throttled.Err() == nil && len(b) > unlimitedSize
		if throttled && c.limiter.allowed() > 0 {
			next = next[:min(len(next), chunkSize)]
			start := time.Now()
			c.limiter.wait(c.throttled, len(next))
			c.paused.Add(int64(time.Since(start)))
		}
		var sent int
		sent, err = c.Conn.Write(next)
		n += sent
	}
	return n, err
}

func (c *limitedConn) Close() error {
	c.unthrottle()
	return c.Conn.Close()
}
