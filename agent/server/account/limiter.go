package account

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

// limit allows burst attempts at once, and one more per interval.
type limit struct {
	burst    int
	interval time.Duration
	what     string // completes "too many ..."; it also makes each limit distinct
}

// The limits on wrong passwords and codes. An attempt is counted before its check, so that concurrent ones cannot
// exceed a limit, and is given back if it was right. One address alone cannot use up the limit of a user.
var (
	pairFailures    = limit{10, 5 * time.Minute, "failed logins as this user from your address"}
	userFailures    = limit{50, time.Minute, "failed logins as this user"}
	addressFailures = limit{50, 10 * time.Second, "failed logins from your address"}
	trustedFailures = limit{10, time.Minute, "wrong passwords"}
	codeFailures    = limit{10, 10 * time.Minute, "wrong TOTP codes"}
)

// The limits on work, which count every attempt.
var (
	addressLogins = limit{60, time.Second, "logins from your address"}
	allLogins     = limit{100, 100 * time.Millisecond, "logins at the moment"}
	userChanges   = limit{30, time.Second, "requests of this user"}
)

// bucket is the counter of one limit for one key.
type bucket struct {
	limit
	key string
}

// limiter holds the buckets that are not empty. Its zero value is ready to use. Its size is bounded, because a refused
// attempt adds no bucket, and every attempt of a stranger counts against allLogins.
type limiter struct {
	mu      sync.Mutex
	emptyAt map[bucket]time.Time
	swept   time.Time
}

// take counts an attempt in all buckets. If one is full, it counts nothing and returns api.CodeRateLimited.
func (l *limiter) take(buckets ...bucket) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if l.emptyAt == nil {
		l.emptyAt = map[bucket]time.Time{}
	}
	if now.Sub(l.swept) > time.Minute {
		maps.DeleteFunc(l.emptyAt, func(_ bucket, at time.Time) bool { return at.Before(now) })
		l.swept = now
	}
	for _, b := range buckets {
		if free := l.emptyAt[b].Add(-time.Duration(b.burst-1) * b.interval); free.After(now) {
			wait := free.Sub(now).Truncate(time.Second) + time.Second
			return api.Errorf(api.CodeRateLimited, "try again in "+wait.String(), "too many %s", b.what)
		}
	}
	for _, b := range buckets {
		at := l.emptyAt[b]
		if at.Before(now) {
			at = now
		}
		l.emptyAt[b] = at.Add(b.interval)
	}
	return nil
}

// giveBack undoes a take.
func (l *limiter) giveBack(buckets ...bucket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range buckets {
		if at, ok := l.emptyAt[b]; ok {
			l.emptyAt[b] = at.Add(-b.interval)
		}
	}
}

// network returns the key of an address. The addresses of an IPv6 /64 count together.
func network(address string) string {
	if a, err := netip.ParseAddr(address); err == nil && a.Unmap().Is6() {
		return netip.PrefixFrom(a, 64).Masked().String()
	}
	return address
}
