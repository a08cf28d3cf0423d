package operations

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestWithinDowntime(t *testing.T) {
	const limit = 5 * time.Millisecond
	for name, c := range map[string]struct {
		predicted    time.Duration
		result, want error // of a freeze that reaches the limit
	}{
		"predicted too long": {2 * limit, nil, errDowntime},
		"given up":           {limit, context.DeadlineExceeded, errDowntime},
		"complete, but late": {limit, nil, nil},
		"damaged":            {limit, runtime.ErrBroken, runtime.ErrBroken},
	} {
		task := &Task{Host: &Host{Log: slog.New(slog.DiscardHandler)}, Op: new(cluster.Operation)}
		task.Op.MaxDowntimeMS = limit.Milliseconds()
		err := task.Predict(c.predicted)
		if err == nil {
			err = task.WithinDowntime(t.Context(), 0, func(ctx context.Context) error {
				<-ctx.Done()
				return c.result
			})
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
