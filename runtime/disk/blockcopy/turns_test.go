package blockcopy

import (
	"context"
	"io"
	"math/rand/v2"
	"testing"
	"time"
)

func TestTurnsEndWhenWritersMayBePaused(t *testing.T) {
	data := noise(rand.New(rand.NewPCG(1, 2)), 3*batchSize)
	to, _ := receiver(t, data)
	disk := newMemoryDisk(len(data))
	f := &Follower{Sender: NewSender(disk)}
	turns, open := 0, 0
	ctx := WithTurns(t.Context(), func(context.Context) func() {
		turns, open = turns+1, open+1
		return func() { open-- }
	})
	must(t, pipe(func(w io.Writer) error { return to.Checksums(ctx, w) }, f.Learn))
	if turns == 0 {
		t.Error("the checksums took no turn")
	}

	paused := make(chan struct{}, 1)
	f.Pause = func(ctx context.Context, wait func(context.Context)) (time.Duration, error) {
		select {
		case paused <- struct{}{}:
		default:
		}
		wait(ctx)
		return 0, nil
	}
	turns = 0
	reads, readsInPause := 0, 0
	disk.during = func() {
		if reads++; reads <= 4 && open != 1 {
			t.Errorf("read %d has %d turns", reads, open)
		}
		if len(paused) > 0 {
			if readsInPause++; readsInPause > 1 && open != 0 {
				t.Error("a read took a turn during a pause")
			}
		}
		if readsInPause < 3 {
			disk.write(0, []byte{byte(reads)})
		}
	}
	_, err := f.Follow(ctx, io.Discard, time.Minute)
	must(t, err)
}
