package migrate

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"math"
	"time"

	"github.com/vzcluster/vzcluster/migrate/estimate"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// LocalCopy implements runtime.Precopy. It joins the two ends of a migration's memory copy with a pipe.
type LocalCopy struct {
	read     Memory
	send     *memory.Sender
	store    *memory.Store
	measured estimate.Memory
}

// NewLocalCopy returns a copy into the directory images, and takes over read. Charge is that of memory.Open.
func NewLocalCopy(read Memory, images string, charge func(bytes int64) error) (*LocalCopy, error) {
	store, err := memory.Open(images, charge)
	if err != nil {
		return nil, err
	}
	store.KeepScattered()
	return &LocalCopy{read: read, send: memory.NewSender(), store: store}, nil
}

// Rounds implements runtime.Precopy.
func (c *LocalCopy) Rounds(ctx context.Context, pids func() ([]int, error)) error {
	before := int64(math.MaxInt64)
	for range maxMemoryRounds {
		running, err := pids()
		if err != nil {
			return err
		}
		round, err := c.round(ctx, running)
		if err != nil {
			return err
		}
		c.measured.First = cmp.Or(c.measured.First, round)
		c.measured.Last = round
		if isLastRound(round.Sent, before) {
			break
		}
		before = round.Sent
	}
	return nil
}

func (c *LocalCopy) round(ctx context.Context, pids []int) (estimate.Round, error) {
	started := time.Now()
	err := c.pass(ctx, false, func() error {
		return c.read.Round(ctx, pids, func(space memory.Space, first uint64, data []byte) error {
			stall.Advance(ctx)
			return c.send.Pages(space, first, data, 0)
		})
	})
	s := c.send.Stats()
	return estimate.Round{Read: int64(s.Pages) * memory.PageSize, Sent: s.Bytes, Took: time.Since(started)}, err
}

// Serve implements runtime.Precopy.
func (c *LocalCopy) Serve(ctx context.Context, criu io.ReadWriter) error {
	return c.pass(ctx, true, func() error { return c.read.Serve(criu, c.send) })
}

// pass stores what send gives to the sender.
func (c *LocalCopy) pass(ctx context.Context, last bool, send func() error) error {
	const bufferSize = 64 << 10 // joins the records of scattered pages
	in, out := io.Pipe()
	stored := wait.Async(func() error {
		err := c.store.Receive(bufio.NewReaderSize(in, bufferSize), last)
		in.CloseWithError(err)
		return err
	})
	stop := context.AfterFunc(ctx, func() { in.CloseWithError(context.Cause(ctx)) })
	defer stop()

	buffered := bufio.NewWriterSize(out, bufferSize)
	c.send.Begin(buffered, last)
	err := send()
	if err == nil {
		err = buffered.Flush()
	}
	out.CloseWithError(err)
	notStored := stored()
	return cmp.Or(context.Cause(ctx), err, notStored)
}

// Forecast implements runtime.Precopy.
func (c *LocalCopy) Forecast(pids []int, fullTrial bool) runtime.Forecast {
	container := estimate.Measure(pids)
	return runtime.Forecast{
		Dump: container.DumpTime(c.measured), Suspend: container.SuspendTime(c.measured, fullTrial),
	}
}

// Close implements runtime.Precopy.
func (c *LocalCopy) Close() {
	c.read.Close()
	_ = c.store.Close() // it only has the directory open
}
