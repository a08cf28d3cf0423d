package nameserver

import (
	"context"
	"maps"
	"sync"

	"golang.org/x/time/rate"
)

// quota limits how much of a resource the clients hold at a time.
type quota struct {
	perClient  int
	shared     int // for all clients together
	guaranteed int // for each client, even if the others hold all that is shared

	mu    sync.Mutex
	held  map[int]int
	total int
}

// take reports whether the client gets n units. If so, the caller must release them.
func (q *quota) take(client, n int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	limit := q.perClient
	if q.total+n > q.shared {
		limit = q.guaranteed
	}
	if q.held[client]+n > limit {
		return false
	}

	if q.held == nil {
		q.held = map[int]int{}
	}
	q.held[client] += n
	q.total += n
	return true
}

func (q *quota) release(client, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.total -= n
	q.held[client] -= n
	if q.held[client] == 0 {
		delete(q.held, client)
	}
}

const (
	queriesPerSecond = 1000 // bounds the CPU time that one client costs the agent
	queryBurst       = 32   // fits into the default socket buffer of a name server
)

// pacer delays the queries of a client that exceeds queriesPerSecond.
type pacer struct {
	mu      sync.Mutex
	clients map[int]*limiter
}

// limiter paces one client.
type limiter struct {
	*rate.Limiter
	// turn lets one query wait at a time. On a busy host, hundreds would become due together and delay other clients.
	turn sync.Mutex
}

// wait returns when it is the turn of the client's next query, or ctx is done.
func (p *pacer) wait(ctx context.Context, client int) {
	l := p.limiter(client)
	l.turn.Lock()
	defer l.turn.Unlock()

	_ = l.Wait(ctx)
}

func (p *pacer) limiter(client int) *limiter {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.clients == nil {
		p.clients = map[int]*limiter{}
	}
	if p.clients[client] == nil {
		idle := func(_ int, l *limiter) bool { return l.Tokens() >= queryBurst }
		maps.DeleteFunc(p.clients, idle)
		p.clients[client] = &limiter{Limiter: rate.NewLimiter(queriesPerSecond, queryBurst)}
	}
	return p.clients[client]
}
