package migrate

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// fakeTmpfs sends one byte in each round.
type fakeTmpfs struct {
	left     int64
	received atomic.Int64
	released atomic.Bool
}

func (f *fakeTmpfs) SendTmpfs(_ context.Context, _ runtime.Spec, _ string, w io.Writer) (runtime.TmpfsRound, error) {
	_, err := w.Write([]byte{1})
	return runtime.TmpfsRound{Sent: 1, Left: f.left}, err
}

func (f *fakeTmpfs) ReceiveTmpfs(_ runtime.Spec, _ string, r io.Reader) error {
	n, err := io.Copy(io.Discard, r)
	f.received.Add(n)
	return err
}

func (f *fakeTmpfs) ReleaseTmpfs(string) { f.released.Store(true) }

func TestPredictionIncludesTmpfs(t *testing.T) {
	for left, want := range map[int64]error{0: nil, 100 << 30: ErrRefused} {
		tmpfs := &fakeTmpfs{left: left}
		r := newRunWithLimit(t, cluster.ModeLive, time.Minute)
		r.tmpfs = tmpfs
		r.start(t.Context())
		err := <-r.sourceDone
		r.sourceDone <- err
		r.settle(t.Context(), "")
		r.verify()
		if !errors.Is(err, want) || tmpfs.received.Load() != 2 || !tmpfs.released.Load() {
			t.Errorf("%d left: %d rounds, released %v: %v", left, tmpfs.received.Load(), tmpfs.released.Load(), err)
		}
	}
}
