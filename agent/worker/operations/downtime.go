package operations

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// errDowntime marks a task that has given up, because it could not keep the user's limit.
var errDowntime = errors.New("the limit is too short; raise --max-downtime, or omit it")

// CopyAhead copies the memory of a running container, and then what it has written to its disks meanwhile. The
// forecast includes the last pass of the disks.
func CopyAhead(ctx context.Context, memory runtime.Saving, disks runtime.LayerCopy) (runtime.Forecast, error) {
	forecast, err := memory.Copy(ctx)
	if err != nil {
		return forecast, err
	}
	const maxPasses, shortPass = 3, 100 * time.Millisecond
	var took time.Duration
	for range maxPasses {
		started := time.Now()
		if err := disks.Pass(ctx, false); err != nil {
			return forecast, err
		}
		if took = time.Since(started); took < shortPass {
			break
		}
	}
	forecast.Dump += took
	forecast.Suspend += took
	return forecast, nil
}

func (t *Task) maxDowntime() time.Duration {
	return time.Duration(t.Op.MaxDowntimeMS) * time.Millisecond
}

// Predict records the predicted downtime, and fails if it exceeds the operation's limit.
func (t *Task) Predict(downtime time.Duration) error {
	t.Outcome.Predicted = downtime
	if limit := t.maxDowntime(); limit > 0 && downtime > limit {
		return fmt.Errorf("the predicted downtime is about %s, so %w", downtime.Round(time.Millisecond), errDowntime)
	}
	return nil
}

// WithinDowntime calls freeze with a context that ends when only rest is left of the operation's downtime limit. If
// freeze succeeds nevertheless, so does the call.
func (t *Task) WithinDowntime(ctx context.Context, rest time.Duration, freeze func(context.Context) error) error {
	limit := t.maxDowntime()
	if limit == 0 {
		return freeze(ctx)
	}

	limited, cancel := context.WithTimeoutCause(ctx, limit-rest, errDowntime)
	defer cancel()
	began := time.Now()
	err := freeze(limited)
	isLate := errors.Is(context.Cause(limited), errDowntime)
	if err == nil || !isLate || errors.Is(err, runtime.ErrBroken) {
		return err
	}
	t.Log.Info("a task has reached its downtime limit", "operation", t.Op.ID, "error", err)
	return fmt.Errorf("the container was thawed after %s without saving its memory, because %w",
		time.Since(began).Round(time.Millisecond), errDowntime)
}
