package auth

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

// An address may fail failureBurst logins at once, and one more per failureInterval.
const (
	failureBurst    = 20
	failureInterval = 3 * time.Second
	retryAfter      = "3" // failureInterval in seconds
)

// failureLimiter counts failed logins per IPv4 address or IPv6 /64. It has a fixed size: addresses with the same hash
// share a counter, which is harmless because the limit never applies to a valid token.
type failureLimiter struct {
	mu      sync.Mutex
	seed    maphash.Seed
	cleared [4096]time.Time // when each counter is back at zero
}

func (l *failureLimiter) counter(address string) *time.Time {
	if l.seed == (maphash.Seed{}) {
		l.seed = maphash.MakeSeed()
	}
	if a, err := netip.ParseAddr(address); err == nil && a.Unmap().Is6() {
		address = netip.PrefixFrom(a, 64).Masked().String()
	}
	return &l.cleared[maphash.String(l.seed, address)%uint64(len(l.cleared))]
}

func full(cleared, now time.Time) bool { return cleared.Sub(now) > (failureBurst-1)*failureInterval }

// exceeded reports whether the address has no failures left.
func (l *failureLimiter) exceeded(address string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return full(*l.counter(address), now)
}

// add records a failure, unless the address has none left.
func (l *failureLimiter) add(address string, now time.Time) (exceeded bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	cleared := l.counter(address)
	if full(*cleared, now) {
		return true
	}
	if cleared.Before(now) {
		*cleared = now
	}
	*cleared = cleared.Add(failureInterval)
	return false
}
