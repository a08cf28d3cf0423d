package stall

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// guest has one thread in uninterruptible sleep if blocked is set. With moves, that thread runs now and then.
type guest struct {
	blocked, moves bool
	switches       int
	lifted         atomic.Int32
}

func (g *guest) Blocked(int) []Blocked {
	if g.moves {
		g.switches++
	}
	if !g.blocked {
		return nil
	}
	return []Blocked{{Description: "process 7", Switches: g.switches}}
}

func (g *guest) LiftIO(int) func() {
	g.lifted.Add(1)
	return func() { g.lifted.Add(-1) }
}

func TestWatch(t *testing.T) {
	for name, tc := range map[string]struct {
		guest            *guest
		advances, exempt bool
		after            time.Duration // 0: never
		want             string
	}{
		"held":            {guest: &guest{blocked: true}, after: heldLimit, want: "process 7"},
		"idle":            {guest: &guest{}, after: idleLimit, want: "no process"},
		"a thread moves":  {guest: &guest{blocked: true, moves: true}, after: idleLimit, want: "no process"},
		"slow":            {guest: &guest{blocked: true}, advances: true},
		"without reports": {guest: &guest{blocked: true}, exempt: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var after time.Duration
			work, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			ctx, stop := Watch(work, tc.guest, 1, func(err error) { after = time.Since(began); cancel(err) })
			if tc.exempt {
				defer Exempt(ctx)()
			}
			for range 200 {
				time.Sleep(50 * time.Second)
				if tc.advances {
					Advance(ctx)
				}
			}
			stop()
			synctest.Wait()
			cause := context.Cause(ctx)
			if after != tc.after || cause != nil && !strings.Contains(cause.Error(), tc.want) {
				t.Errorf("%s: gave up after %s: %v", name, after, cause)
			}
			if n := tc.guest.lifted.Load(); n != 0 {
				t.Errorf("%s: %d lifts are left", name, n)
			}
		})
	}
}

func TestInsist(t *testing.T) {
	for name, tc := range map[string]struct {
		guest        *guest
		needs, after time.Duration
		want         error
	}{
		"held":    {&guest{blocked: true}, time.Hour, 30 * time.Second, ErrNoProgress},
		"slow":    {&guest{blocked: true, moves: true}, time.Minute, 122 * time.Second, nil},
		"endless": {&guest{blocked: true, moves: true}, time.Hour, totalAttempts, ErrNoProgress},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := Insist(t.Context(), tc.guest, 1, "the freeze", func(ctx context.Context) error {
				select {
				case <-ctx.Done():
				case <-time.After(tc.needs):
				}
				return ctx.Err()
			})
			unnamed := err != nil && !strings.Contains(err.Error(), "process 7")
			if !errors.Is(err, tc.want) || unnamed || time.Since(began) != tc.after {
				t.Errorf("%s: after %s: %v", name, time.Since(began), err)
			}
		})
	}
}

func TestErrorNamesTheFaultOfTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := WithCause(t.Context(), func(int) string { return "a disk is stalled" })
		err := Insist(ctx, &guest{blocked: true}, 1, "the kill", func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, ErrNoProgress) || !strings.Contains(err.Error(), "a disk is stalled") {
			t.Errorf("got %v", err)
		}
	})
}
