// Package connlimit bounds the memory, the bytes and the time of connections whose peers have not authenticated yet.
// When the memory is used up, it closes an older connection and never refuses a new one, so that a flood cannot lock
// out hosts and users. It chooses the oldest connection of the source that holds the most.
//
// The one rule for callers: call Release as soon as a peer has authenticated, or its connection will be closed.
package connlimit

import (
	"container/list"
	"errors"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// Limits configures a Pool. Memory is an estimate in bytes, which the pool derives from what a peer has sent.
type Limits struct {
	Memory   int                    // of all connections together
	Cost     func(received int) int // memory of a connection that has sent that many bytes, at least one
	MaxBytes int                    // bytes that one connection may send
	Lifetime time.Duration          // of one connection
}

const (
	// silentMemory is the memory of a connection that has sent nothing: a goroutine and a buffer.
	silentMemory = 12 << 10
	// fairShare is the memory of a few handshakes. A source that holds no more is not singled out.
	fairShare = 256 << 10
	// knownShare is the memory that does not count for an address from which a peer has authenticated.
	knownShare = 2 << 20
	// maxKnown limits the number of such addresses, and knownFor how long each is remembered.
	maxKnown = 1024
	knownFor = time.Hour
	// linger lets a peer that sends too much read the refusal, which closing would discard.
	linger = 500 * time.Millisecond
)

// ErrTooMuch is the error of a Read beyond Limits.MaxBytes.
var ErrTooMuch = errors.New("the peer has sent too much without authenticating")

// Pool holds the unauthenticated connections of one port. It is safe for concurrent use.
type Pool struct {
	limits Limits

	mu     sync.Mutex
	conns  list.List // of *Conn, oldest first
	groups map[group]int
	used   int // the sum of the groups' excess
	known  map[netip.Addr]time.Time
}

// group is the unit of fairness. Silent connections form their own group: they are much cheaper to open than a
// handshake, and would otherwise displace the handshakes from the same source.
type group struct {
	source        netip.Addr
	known, silent bool
}

// excess returns how much of the group's memory counts against the pool.
func (g group) excess(memory int) int {
	if g.known && !g.silent {
		return max(0, memory-knownShare)
	}
	return memory
}

// New returns an empty pool.
func New(l Limits) *Pool {
	return &Pool{limits: l, groups: map[group]int{}, known: map[netip.Addr]time.Time{}}
}

// Conn is a connection in a Pool.
type Conn struct {
	net.Conn
	pool    *Pool
	address netip.Addr
	left    atomic.Bool   // released or closed
	gone    chan struct{} // closed when left is set

	// Guarded by pool.mu.
	element  *list.Element
	timer    *time.Timer
	group    group
	memory   int
	received int
}

// Add puts a connection that was just accepted into the pool. Use only the result afterwards.
func (p *Pool) Add(raw net.Conn) *Conn {
	c := &Conn{Conn: raw, pool: p, gone: make(chan struct{})}
	if a, ok := raw.RemoteAddr().(*net.TCPAddr); ok {
		c.address = a.AddrPort().Addr().Unmap().WithZone("")
	}
	p.mu.Lock()
	g := group{source: c.address, silent: true}
	if at, ok := p.known[c.address]; ok && time.Since(at) < knownFor {
		g.known = true
	} else if c.address.Is6() { // one machine can have a whole /64
		g.source = netip.PrefixFrom(c.address, 64).Masked().Addr()
	}
	c.element = p.conns.PushBack(c)
	c.timer = time.AfterFunc(p.limits.Lifetime, func() { c.expire() })
	p.charge(c, g, silentMemory)
	evicted := p.evict()
	p.mu.Unlock()

	closeAll(evicted)
	if len(evicted) > 0 {
		runtime.Gosched() // accept no faster than the connections are served
	}
	return c
}

// charge replaces the group and the memory of c.
func (p *Pool) charge(c *Conn, g group, memory int) {
	p.change(c.group, -c.memory)
	c.group = g
	c.memory = memory
	p.change(g, memory)
}

func (p *Pool) change(g group, by int) {
	before := p.groups[g]
	p.used += g.excess(before+by) - g.excess(before)
	p.groups[g] = before + by
	if before+by == 0 {
		delete(p.groups, g)
	}
}

// remove takes c out of the pool, and reports whether it was in it.
func (p *Pool) remove(c *Conn) bool {
	if c.left.Swap(true) {
		return false
	}
	close(c.gone)
	c.timer.Stop()
	p.conns.Remove(c.element)
	p.charge(c, c.group, 0)
	return true
}

// evict removes connections until the rest fits. The caller closes them without the lock.
func (p *Pool) evict() (evicted []*Conn) {
	for p.used > p.limits.Memory {
		c := p.victim()
		p.remove(c)
		evicted = append(evicted, c)
	}
	return evicted
}

// victim returns the oldest connection of the heaviest group. If no group stands out, the flood has many sources, and
// it returns the oldest connection of the heavier kind, silent or not.
func (p *Pool) victim() *Conn {
	var heaviest group
	most := 0
	silent := 0
	for g, memory := range p.groups {
		if g.silent {
			silent += memory
		}
		if excess := g.excess(memory); excess > most {
			heaviest = g
			most = excess
		}
	}

	standsOut := most > fairShare
	mostlySilent := 2*silent > p.used
	for e := p.conns.Front(); e != nil; e = e.Next() {
		c := e.Value.(*Conn)
		if standsOut && c.group == heaviest {
			return c
		}
		if !standsOut && !c.group.known && c.group.silent == mostlySilent {
			return c
		}
	}
	return p.conns.Front().Value.(*Conn)
}

func closeAll(conns []*Conn) {
	for _, c := range conns {
		c.Conn.Close()
	}
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 || c.left.Load() || c.count(n) {
		return n, err
	}
	select {
	case <-c.gone:
		return n, err // the next Read fails unless the peer has authenticated
	case <-time.After(linger):
	}
	if c.expire() {
		return 0, ErrTooMuch
	}
	return n, err
}

// count charges n received bytes, and reports whether c may send that much.
func (c *Conn) count(n int) (allowed bool) {
	p := c.pool
	p.mu.Lock()
	c.received += n
	allowed = c.received <= p.limits.MaxBytes
	if !c.left.Load() {
		p.charge(c, group{c.group.source, c.group.known, false}, p.limits.Cost(c.received))
	}
	evicted := p.evict()
	p.mu.Unlock()
	closeAll(evicted)
	return allowed
}

func (c *Conn) leave() bool {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	return c.pool.remove(c)
}

// expire closes c unless it has left the pool, and reports whether it did.
func (c *Conn) expire() bool {
	if !c.leave() {
		return false
	}
	c.Conn.Close()
	return true
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.leave()
	return c.Conn.Close()
}

// NetConn returns the connection that was passed to Add, for socket options.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Release lifts all limits from a connection of a Pool, or from a TLS connection over one. It ignores other
// connections.
func Release(conn net.Conn) {
	for conn != nil {
		if c, ok := conn.(*Conn); ok {
			c.release()
			return
		}
		outer, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			return
		}
		conn = outer.NetConn()
	}
}

func (c *Conn) release() {
	if c.left.Load() {
		return
	}
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remove(c)
	p.known[c.address] = time.Now()
	if len(p.known) > maxKnown {
		oldest := c.address
		for a, at := range p.known {
			if at.Before(p.known[oldest]) {
				oldest = a
			}
		}
		delete(p.known, oldest)
	}
}
