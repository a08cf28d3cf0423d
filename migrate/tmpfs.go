package migrate

import (
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/vzcluster/vzcluster/migrate/estimate"
	"github.com/vzcluster/vzcluster/runtime"
)

// TmpfsHost copies the files in a container's tmpfs mounts while it runs; see runtime.TmpfsCopier. Without it, they are
// sent only as checkpoint files.
type TmpfsHost interface {
	SendTmpfs(ctx context.Context, s runtime.Spec, images string, w io.Writer) (runtime.TmpfsRound, error)
	ReceiveTmpfs(s runtime.Spec, images string, r io.Reader) error
	ReleaseTmpfs(images string)
}

// maxTmpfsRounds is low because the target keeps every round on its disk.
const maxTmpfsRounds = 4

// copyTmpfs sends the first round. It comes before the memory, which usually changes faster.
func (m *outgoing) copyTmpfs(ctx context.Context) error {
	if !m.live || m.Tmpfs == nil {
		return nil
	}
	m.progress.stage(0, "copying the memory of tmpfs mounts")
	_, err := m.tmpfsRound(ctx)
	return err
}

// catchUpTmpfs sends rounds until one is small or they stop shrinking.
func (m *outgoing) catchUpTmpfs(ctx context.Context) error {
	if !m.live || m.Tmpfs == nil {
		return nil
	}
	before := int64(math.MaxInt64)
	for range maxTmpfsRounds - 1 {
		sent, err := m.tmpfsRound(ctx)
		if err != nil || isLastRound(sent, before) {
			return err
		}
		before = sent
	}
	return nil
}

func (m *outgoing) tmpfsRound(ctx context.Context) (sent int64, err error) {
	started := time.Now()
	paused := m.throttledTime()
	if err := m.s.Send(msgTmpfs, struct{}{}); err != nil {
		return 0, err
	}
	w := m.s.BulkWriter()
	round, err := m.Tmpfs.SendTmpfs(ctx, m.spec, m.images, w)
	if err != nil {
		return 0, err
	}
	if err := w.Close(); err != nil {
		return 0, err
	}
	err = m.s.Expect(msgPassDone, nil, m.op.To)

	took := time.Since(started) - (m.throttledTime() - paused)
	m.tmpfsTime = estimate.TmpfsTime(took, round.Left)
	return round.Sent, err
}

// receiveTmpfs receives one round.
func (a *incoming) receiveTmpfs() error {
	a.tmpfsRounds++
	if a.Tmpfs == nil || !a.prepared() || a.tmpfsRounds > maxTmpfsRounds {
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgTmpfs)
	}
	in := a.s.BulkReader()
	limited := io.LimitReader(in, newBudget(a.spec, 0).bytes) // a round that is cut off is invalid
	if err := a.Tmpfs.ReceiveTmpfs(a.spec, a.images, limited); err != nil {
		return fmt.Errorf("failed to receive the files in the memory of container %d: %w", a.spec.ID, err)
	}
	if err := in.Drain(); err != nil {
		return err
	}
	return a.s.Send(msgPassDone, struct{}{})
}
