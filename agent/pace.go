package agent

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	tokens "golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/cluster"
)

// pace is what a host sends for all moves of containers together, as the cluster's settings allow.
type pace struct {
	allowed func() cluster.BitRate // 0: any
	bucket  *tokens.Limiter
}

// paceStep is what is sent in one go: little, so that moves take turns. Questions and answers of up to paceFree bytes do not wait: clocks
// are compared by them.
const (
	paceStep = 64 << 10
	paceFree = 4 << 10
)

func newPace(allowed func() cluster.BitRate) *pace {
	return &pace{allowed: allowed, bucket: tokens.NewLimiter(tokens.Inf, paceStep)}
}

// wait returns when so many bytes may be sent, or ctx ends.
func (p *pace) wait(ctx context.Context, bytes int) {
	limit := tokens.Inf
	if bits := p.allowed(); bits > 0 {
		limit = tokens.Limit(bits / 8)
	}
	if limit != p.bucket.Limit() {
		p.bucket.SetLimit(limit)
	}
	_ = p.bucket.WaitN(ctx, bytes) // it fails only when ctx ends
}

// paced is a connection that keeps to the pace until a container stands still for it.
type paced struct {
	net.Conn
	pace   *pace
	calm   context.Context
	hurry  context.CancelFunc
	paused atomic.Int64 // nanoseconds
}

func (p *pace) keep(conn net.Conn) *paced {
	calm, hurry := context.WithCancel(context.Background())
	return &paced{Conn: conn, pace: p, calm: calm, hurry: hurry}
}

// Hurry implements migrate.Hurrier.
func (c *paced) Hurry() { c.hurry() }

// Paused is how long it has waited for the pace so far.
func (c *paced) Paused() time.Duration { return time.Duration(c.paused.Load()) }

func (c *paced) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		next := b[n:]
		if c.calm.Err() == nil && len(b) > paceFree {
			next = next[:min(len(next), paceStep)]
			began := time.Now()
			c.pace.wait(c.calm, len(next))
			c.paused.Add(int64(time.Since(began)))
		}
		var sent int
		sent, err = c.Conn.Write(next)
		n += sent
	}
	return n, err
}

func (c *paced) Close() error {
	c.hurry()
	return c.Conn.Close()
}
