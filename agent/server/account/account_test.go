package account

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// guess counts a wrong password without hashing it, and reports whether the limits allow it.
func guess(l *limiter, a attempt) bool { return l.take(append(a.failures, a.work...)...) == nil }

func TestGuessesDoNotLockOutTheUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l limiter
		ann := cluster.User{Name: "ann", Secrets: cluster.UserSecrets{Password: "hash"}}
		// flood guesses for an hour, and returns how many guesses were allowed.
		flood := func(address func(int) string) (allowed int) {
			for i := range 3600 {
				if time.Sleep(time.Second); guess(&l, strangerAttempt(ann, address(i))) {
					allowed++
				}
			}
			return allowed
		}
		if n := flood(func(i int) string { return fmt.Sprintf("2001:db8::%x", i) }); n > 22 {
			t.Errorf("one network made %d guesses", n)
		}
		if !guess(&l, strangerAttempt(ann, "192.0.2.1")) {
			t.Error("one network has locked out the others")
		}
		if n := flood(func(i int) string { return fmt.Sprintf("2001:db8:%x::1", i) }); n > 110 {
			t.Errorf("many networks made %d guesses", n)
		}
		if !guess(&l, trustedAttempt("device", ann)) {
			t.Error("strangers have locked out a client with the device key")
		}
		ann.Secrets.Password = "new"
		if !guess(&l, strangerAttempt(ann, "192.0.2.2")) {
			t.Error("a new password is locked")
		}
	})
}

func TestFloodsNeedBoundedMemoryAndHashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l limiter
		allowed := 0
		for i := range 60_000 { // 20 minutes
			time.Sleep(20 * time.Millisecond)
			if guess(&l, strangerAttempt(cluster.User{Name: fmt.Sprint(i)}, fmt.Sprint(i))) {
				allowed++
			}
		}
		if allowed > 12_100 || len(l.emptyAt) > 7000 {
			t.Errorf("the flood caused %d hashes and left %d buckets", allowed, len(l.emptyAt))
		}
		busy := make(hasher, 1)
		busy <- struct{}{}
		if _, err := busy.create(t.Context(), "password"); api.CodeOf(err) != api.CodeRateLimited {
			t.Errorf("a second hash at once: %v", err)
		}
	})
}

func TestHashes(t *testing.T) {
	h, ctx := make(hasher, 1), context.Background()
	stored, _ := h.create(ctx, "right")
	if again, _ := h.create(ctx, "right"); again == stored || !strings.HasPrefix(stored, "$argon2id$v=19$m=19456,") {
		t.Errorf("the hashes are %s and %s", stored, again)
	}
	for _, c := range []struct{ stored, password string }{{stored, "right"}, {stored, "wrong"}, {"", ""}} {
		if got, err := h.matches(ctx, c.stored, c.password); got != (c.password == "right") || err != nil {
			t.Errorf("%+v: got %v, %v", c, got, err)
		}
	}
	for _, bad := range []string{"short", " starts with a space", "has a\nline break", strings.Repeat("x", 257)} {
		if checkPassword(bad) == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

// The seed and the code are a test vector of RFC 6238.
func TestTOTPSteps(t *testing.T) {
	const seed, at, step = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ", 1111111109, 37037036
	for _, c := range []struct {
		code             string
		used, late, want int64
	}{
		{"081804", 0, 0, step},
		{"081 804", step - 1, 30, step},
		{"081804", 0, -30, step},
		{"081804", 0, 60, 0},
		{"081804", step, 0, 0},
		{"081805", 0, 0, 0},
	} {
		if got := stepOf(seed, c.code, c.used, time.Unix(at+c.late, 0)); got != c.want {
			t.Errorf("%+v: got step %d", c, got)
		}
	}
}

// clockOnly is a Store that only tells the date.
type clockOnly struct{ Store }

func (clockOnly) Date() time.Time { return time.Now() }

func TestCodeGuessesAreLimited(t *testing.T) {
	p, a := newPasswords(clockOnly{}, &limiter{}), strangerAttempt(cluster.User{}, "")
	for i := range codeFailures.burst + 1 {
		_, err := p.verifyCode(a, cluster.UserSecrets{TOTP: strings.Repeat("A", 32)}, "wrong")
		if limited := api.CodeOf(err) == api.CodeRateLimited; err == nil || limited != (i == codeFailures.burst) {
			t.Errorf("guess %d: %v", i, err)
		}
	}
}
