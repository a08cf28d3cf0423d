package migrate

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/estimate"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/migrate/wire"
)

// runWithLimit runs a migration with a downtime limit and pauses it at a failpoint. It returns the source's error.
func runWithLimit(
	t *testing.T, most time.Duration, last *cluster.MoveResult, at Failpoint, until func(*run),
) (*run, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	r := newRunWithLimit(t, cluster.ModeLive, most)
	r.last = last
	r.hook = func(p Failpoint, _ string) error {
		if p == at {
			until(r)
		}
		return nil
	}
	r.start(ctx)
	err := <-r.sourceDone
	r.sourceDone <- err
	r.settle(ctx, "")
	r.verify()
	return r, err
}

func quick() *cluster.MoveResult { return &cluster.MoveResult{FixedMS: 1} }

func TestPredictionAboveLimitIsRefused(t *testing.T) {
	r, err := runWithLimit(t, 100*time.Millisecond, &cluster.MoveResult{FixedMS: 900}, FailpointSourceFreeze,
		func(*run) {
			t.Error("the container was about to be frozen")
		})
	if !errors.Is(err, ErrRefused) || r.container().Host != "a" {
		t.Errorf("it is on %s: %v", r.container().Host, err)
	}
	if r, err = runWithLimit(t, time.Minute, nil, "", nil); err != nil || r.container().Host != "b" {
		t.Errorf("with time enough it is on %s: %v", r.container().Host, err)
	}
	if result := r.state.LastMove(ctid); result.PredictedMS <= 0 || result.FixedMS <= 0 ||
		result.MaxDowntimeMS != 60000 {
		t.Errorf("the result is %+v", result)
	}
}

func TestDeadlineBeforeCommitRollsBack(t *testing.T) {
	r, err := runWithLimit(t, 100*time.Millisecond, quick(), FailpointSourceAssert, func(r *run) { <-r.closed })
	if !errors.Is(err, ErrRefused) || r.container().Host != "a" {
		t.Errorf("not yet allowed: it is on %s: %v", r.container().Host, err)
	}
	r, err = runWithLimit(t, 300*time.Millisecond, quick(), FailpointTargetCommit, func(r *run) { <-r.closed })
	if !errors.Is(err, ErrRefused) || r.container().Host != "a" || r.op().Status != cluster.OpAborted {
		t.Errorf("allowed: it is on %s, %s: %v", r.container().Host, r.op().Status, err)
	}
}

func TestDeadlineAfterTheCommitIsReported(t *testing.T) {
	t.Parallel()
	const limit = 3 * time.Second // the commit must come first, also on a busy machine
	r, err := runWithLimit(t, limit, quick(), FailpointTargetCommitted,
		func(*run) { <-time.After(limit + 100*time.Millisecond) })
	if err != nil || r.container().Host != "b" {
		t.Fatalf("it is on %s: %v", r.container().Host, err)
	}
	if result := r.state.LastMove(ctid); result.DowntimeMS < 3000 || result.MaxDowntimeMS != 3000 {
		t.Errorf("the result is %+v", result)
	}
}

func TestFixedTimePrefersAMeasurementThatStillApplies(t *testing.T) {
	small, large := estimate.Container{Processes: 1, Slowness: 1}, estimate.Container{Processes: 500, Slowness: 1}
	last := &cluster.MoveResult{FixedMS: 300}
	for name, c := range map[string]struct{ got, want time.Duration }{
		"the first migration":  {fixedTime(large, nil), large.Fixed()},
		"after an offline one": {fixedTime(large, &cluster.MoveResult{}), large.Fixed()},
		"measured":             {fixedTime(small, last), 300 * time.Millisecond},
		"grown since":          {fixedTime(large, last), large.Fixed()},
		"a very fast host":     {fixedTime(estimate.Container{}, nil), LeastDowntime(nil)},
	} {
		if c.got != c.want {
			t.Errorf("%s: %s, want %s", name, c.got, c.want)
		}
	}
}

// throttledConn takes a second for each write, plus a minute for its rate limit.
type throttledConn struct {
	io.ReadCloser
	paused time.Duration
}

func (l *throttledConn) Paused() time.Duration { return l.paused }

func (l *throttledConn) Write(p []byte) (int, error) {
	time.Sleep(time.Minute + time.Second) // fake time
	l.paused += time.Minute
	return len(p), nil
}

// The rate limit does not apply during the downtime, so it must not affect the prediction.
func TestPredictionIgnoresRateLimit(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	synctest.Test(t, func(t *testing.T) {
		replies := bytes.Repeat([]byte{byte(msgPassDone), 0, 0, 0, 2, '{', '}'}, maxMemoryRounds)
		conn, host := &throttledConn{ReadCloser: io.NopCloser(bytes.NewReader(replies))}, r.agents["a"]
		m := &outgoing{
			Source: r.source(host), op: r.op(), progress: &progress{}, conn: conn, s: wire.New(conn),
			precopy: &precopy{Memory: host, send: memory.NewSender()},
		}
		if err := m.copyMemory(t.Context()); err != nil {
			t.Fatal(err)
		}
		if took := m.precopy.measured.First.Took; took < time.Second || took >= time.Minute {
			t.Errorf("the first round counts %s", took)
		}
	})
}
