package connlimit

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fake is a connection whose peer always has more to send.
type fake struct {
	net.Conn
	from   string
	closed atomic.Bool
}

func (f *fake) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(f.from), 1))
}

func (f *fake) Read(b []byte) (int, error) { return len(b), nil }

func (f *fake) Close() error {
	f.closed.Store(true)
	return nil
}

func newPool() *Pool {
	return New(Limits{
		Memory: 4 << 20, Cost: func(n int) int { return 32<<10 + 8*n }, MaxBytes: 8 << 10, Lifetime: time.Minute,
	})
}

func open(p *Pool, from string, send int) (*Conn, *fake) {
	f := &fake{from: from}
	c := p.Add(f)
	_, _ = c.Read(make([]byte, send))
	return c, f
}

func TestFloodsSpareAHandshake(t *testing.T) {
	const user = "192.0.2.1"
	one := func(int) string { return "192.0.2.2" }
	many := func(i int) string { return fmt.Sprintf("10.0.%d.%d", i/256, i%256) }
	for name, c := range map[string]struct {
		from  func(int) string
		send  int
		known bool
	}{
		"one source":                     {one, 2000, false},
		"one IPv6 network":               {func(i int) string { return fmt.Sprintf("2001:db8::%x", i) }, 2000, false},
		"silent, from the same address":  {func(int) string { return user }, 0, false},
		"silent, from many sources":      {many, 0, false},
		"many sources and a known peer":  {many, 2000, true},
		"one source and a known peer":    {one, 2000, true},
		"silent, from the known address": {func(int) string { return user }, 0, true},
	} {
		p := newPool()
		if c.known {
			earlier, _ := open(p, user, 2000)
			Release(earlier)
		}
		_, handshake := open(p, user, 3000)
		var flood []*fake
		for i := range 2000 {
			_, f := open(p, c.from(i), c.send)
			flood = append(flood, f)
		}
		if handshake.closed.Load() || !flood[0].closed.Load() || flood[len(flood)-1].closed.Load() ||
			p.used > p.limits.Memory {
			t.Errorf("%s: closed the handshake: %v, the oldest: %v, the newest: %v; %d bytes are used",
				name, handshake.closed.Load(), flood[0].closed.Load(), flood[len(flood)-1].closed.Load(), p.used)
		}
		for p.conns.Len() > 0 {
			p.conns.Front().Value.(*Conn).Close()
		}
		if p.used != 0 || len(p.groups) != 0 {
			t.Errorf("%s: %d bytes in %d groups remain", name, p.used, len(p.groups))
		}
	}
}

func TestLimitsEndWithRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool()
		_, idle := open(p, "192.0.2.1", 1)
		talker, _ := open(p, "192.0.2.1", 1)
		user, released := open(p, "192.0.2.1", 1)
		Release(tls.Server(user, nil))
		if _, err := talker.Read(make([]byte, 8<<10)); !errors.Is(err, ErrTooMuch) || idle.closed.Load() {
			t.Errorf("too many bytes: %v; closed another connection: %v", err, idle.closed.Load())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if _, err := user.Read(make([]byte, 1<<20)); err != nil || released.closed.Load() || !idle.closed.Load() {
			t.Errorf("released: %v, closed: %v; the idle one closed: %v", err, released.closed.Load(),
				idle.closed.Load())
		}
	})
}

func TestKnownAddressesAreBounded(t *testing.T) {
	p := newPool()
	for i := range maxKnown + 10 {
		c, _ := open(p, fmt.Sprintf("2001:db8::%x", i), 1)
		Release(c)
	}
	if len(p.known) != maxKnown {
		t.Errorf("%d addresses are known", len(p.known))
	}
}
