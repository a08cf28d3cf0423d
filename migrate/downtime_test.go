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
	"github.com/vzcluster/vzcluster/migrate/memory"
)

// runWithLimit runs a migration with a downtime limit and pauses it at a failpoint. It returns the source's error.
func within(t *testing.T, most time.Duration, last *cluster.MoveResult, at Point, until func(*run)) (*run, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	r := newRunWithin(t, cluster.ModeLive, most)
	r.last = last
	r.hook = func(p Point, _ string) error {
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

func TestTooLongAPredictionIsRefused(t *testing.T) {
	r, err := within(t, 100*time.Millisecond, &cluster.MoveResult{FixedMS: 900}, PointSourceFreeze, func(*run) {
		t.Error("the container was about to be frozen")
	})
	if !errors.Is(err, ErrRefused) || r.container().Host != "a" {
		t.Errorf("it is on %s: %v", r.container().Host, err)
	}
	if r, err = within(t, time.Minute, nil, "", nil); err != nil || r.container().Host != "b" {
		t.Errorf("with time enough it is on %s: %v", r.container().Host, err)
	}
	if result := r.state.LastMove(ctid); result.PredictedMS < 900 || result.FixedMS <= 0 || result.MaxDowntimeMS != 60000 {
		t.Errorf("the result is %+v", result)
	}
}

func TestDeadlineBeforeTheCommitLeadsBack(t *testing.T) {
	r, err := within(t, 100*time.Millisecond, quick(), PointSourceAssert, func(r *run) { <-r.hungUp })
	if !errors.Is(err, ErrRefused) || r.container().Host != "a" {
		t.Errorf("not yet allowed: it is on %s: %v", r.container().Host, err)
	}
	r, err = within(t, 300*time.Millisecond, quick(), PointTargetCommit, func(r *run) { <-r.hungUp })
	if !errors.Is(err, ErrRefused) || r.container().Host != "a" || r.op().Status != cluster.OpAborted {
		t.Errorf("allowed: it is on %s, %s: %v", r.container().Host, r.op().Status, err)
	}
}

func TestDeadlineAfterTheCommitIsReported(t *testing.T) {
	r, err := within(t, 300*time.Millisecond, quick(), PointTargetCommitted, func(*run) { <-time.After(400 * time.Millisecond) })
	if err != nil || r.container().Host != "b" {
		t.Fatalf("it is on %s: %v", r.container().Host, err)
	}
	if result := r.state.LastMove(ctid); result.DowntimeMS < 300 || result.MaxDowntimeMS != 300 {
		t.Errorf("the result is %+v", result)
	}
}

func TestPredictionFollowsTheRounds(t *testing.T) {
	r := &rounds{size: 1 << 30, lastTook: 500 * time.Millisecond, all: 1 << 30, took: time.Second, rest: 10 << 20}
	if got := r.memoryTime().Round(time.Millisecond); got != 1010*time.Millisecond {
		t.Errorf("1 GiB, read in 500 ms and sent in 1 s, with 10 MiB left: %v", got)
	}
	r = &rounds{size: 50 << 20, full: 50 << 20, lastTook: 3 * time.Second, all: 50 << 20, took: 5 * time.Second, rest: 30 << 20}
	if got := r.memoryTime(); got != 3*time.Second {
		t.Errorf("30 MiB left, at 10 MiB a second: %v", got)
	}
	r = &rounds{size: 1 << 30, full: 1 << 30, lastTook: time.Second, all: 5 << 20, took: time.Second, rest: 50 << 20}
	if got := r.memoryTime(); got != 2500*time.Millisecond {
		t.Errorf("a return, whose first round does not measure the link: %v", got)
	}
	if got := (*rounds)(nil).memoryTime(); got != 0 {
		t.Errorf("without rounds: %v", got)
	}
}

// throttledConn takes a second for each write, plus a minute for its rate limit.
type limited struct {
	io.ReadCloser
	paused time.Duration
}

func (l *limited) Paused() time.Duration { return l.paused }

func (l *limited) Write(p []byte) (int, error) {
	time.Sleep(time.Minute + time.Second) // fake time
	l.paused += time.Minute
	return len(p), nil
}

// The rate limit does not apply during the downtime, so it must not affect the prediction.
func TestPausesAreNoSlowLink(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	synctest.Test(t, func(t *testing.T) {
		answers := bytes.Repeat([]byte{byte(msgPassDone), 0, 0, 0, 0}, maxMemoryRounds)
		conn, host := &limited{ReadCloser: io.NopCloser(bytes.NewReader(answers))}, r.agents["a"]
		m := &move{Source: r.source(host), op: r.op(), shown: &track{}, conn: conn, s: newStream(conn), rounds: &rounds{Memory: host, send: memory.NewSender()}}
		if err := m.copyMemory(t.Context()); err != nil {
			t.Fatal(err)
		}
		if took := m.rounds.took; took < time.Second || took >= time.Minute {
			t.Errorf("the first round counts %s", took)
		}
	})
}
