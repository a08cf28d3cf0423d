package daemon

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// slowAgent needs a minute to stop. Its value says whether it expects a restart.
type slowAgent bool

func (slowAgent) Run(ctx context.Context) error {
	<-ctx.Done()
	time.Sleep(time.Minute)
	return nil
}

func (a slowAgent) ExpectsRestart() bool { return bool(a) }

func TestOnlyAPreparedRestartCutsTheExitShort(t *testing.T) {
	for _, c := range []struct {
		prepared slowAgent
		cause    error
		want     time.Duration
	}{{true, nil, exitTimeout}, {false, nil, time.Minute}, {true, errAddressChanged, time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			cancel(c.cause)
			began, left := time.Now(), false
			leave := func() error { left = true; return nil }
			err := runUntilExit(ctx, c.prepared, slog.New(slog.DiscardHandler), leave)
			if took := time.Since(began); err != nil || took != c.want || left != (c.want == exitTimeout) {
				t.Errorf("%+v: took %s, provided for the gap: %t, error: %v", c, took, left, err)
			}
			time.Sleep(time.Minute) // for the agent
		})
	}
}
