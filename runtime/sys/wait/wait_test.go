package wait

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		bell := NewBell()
		bell.Ring()
		bell.Ring()
		for _, c := range []struct {
			name  string
			sleep func(context.Context, time.Duration) error
			took  time.Duration
			err   error
		}{
			{"after two rings", bell.Sleep, 0, nil},
			{"once more", bell.Sleep, 2 * time.Second, nil},
			{"without a bell", Sleep, 2 * time.Second, nil},
			{"beyond the deadline", Sleep, time.Second, context.DeadlineExceeded},
		} {
			start := time.Now()
			if err := c.sleep(ctx, 2*time.Second); !errors.Is(err, c.err) || time.Since(start) != c.took {
				t.Errorf("%s: returned %v after %v", c.name, err, time.Since(start))
			}
		}
	})
}

func TestEvery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
		defer cancel()
		calls := 0
		if Every(ctx.Done(), 2*time.Second, func() { calls++ }); calls != 3 {
			t.Errorf("%d calls, want 3", calls)
		}
	})
}

func TestAligned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		time.Sleep(300 * ms) // after a whole second
		for interval, want := range map[time.Duration]time.Duration{
			0: 0, 100 * ms: 100 * ms, 250 * ms: 200 * ms, 1000 * ms: 700 * ms, 2500 * ms: 1700 * ms,
		} {
			if got := Aligned(interval); got != want {
				t.Errorf("Aligned(%v) = %v, want %v", interval, got, want)
			}
		}
	})
}

func TestBackoff(t *testing.T) {
	b := Backoff{First: 2, Max: 10}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()}
	b.Max = 3
	got = append(got, b.Next())
	b.Reset()
	if got = append(got, b.Next()); !slices.Equal(got, []time.Duration{2, 4, 8, 10, 10, 3, 2}) {
		t.Errorf("the delays are %d", got)
	}
}
