package migrate

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/memory"
)

// defaultFixed is the size-independent downtime that is assumed for a container's first migration. It fits a small
// Debian with systemd on a slow host.
const defaultFixed = time.Second

// A round may spend its time on other things than the transfer, so predictions assume at least minRate bytes per
// second. Only a round that sent most of what it read, and at least minSample bytes, measures the link.
const (
	minRate   = 100 << 20
	minSample = 4 << 20
)

// prediction is the expected downtime.
type prediction struct {
	fixed  time.Duration // from the last migration, or defaultFixed
	memory time.Duration // to dump the memory, send the changes and restore it
}

func (p prediction) total() time.Duration { return p.fixed + p.memory }

// memoryTime estimates the downtime that depends on the memory size. The dump reads as much as the last round, and the
// restore reads everything, both at that round's rate. Changed pages are sent at the rate of the first round.
func (r *precopy) memoryTime() time.Duration {
	if r == nil {
		return 0
	}
	quick := timeFor(r.lastRead+max(r.lastRead, r.firstRead), r.lastRead, r.lastTook) + timeFor(r.lastSent, r.firstSent, r.firstTook)
	if r.firstSent < max(minSample, r.firstRead/2) {
		return quick
	}
	return max(quick, time.Duration(float64(r.firstTook)*float64(r.lastSent)/float64(r.firstSent))) // a slow link hides the rest
}

// timeFor returns the time for bytes, given that sample bytes needed took.
func timeFor(bytes, sample int64, took time.Duration) time.Duration {
	rate := float64(minRate)
	if took > 0 && sample > memory.PageSize {
		rate = max(rate, float64(sample)/took.Seconds())
	}
	return time.Duration(float64(bytes) / rate * float64(time.Second))
}

// LeastDowntime returns the predicted downtime of a live migration without the time for its memory. last is the
// container's last migration, or nil. A migration with a lower limit is always refused.
func LeastDowntime(last *cluster.MoveResult) time.Duration {
	if last == nil || last.FixedMS <= 0 {
		return defaultFixed
	}
	return time.Duration(last.FixedMS * float64(time.Millisecond))
}

// predict refuses the migration if the predicted downtime exceeds the limit.
func (m *outgoing) predict(context.Context) error {
	if !m.live {
		return nil
	}
	var last *cluster.MoveResult
	if m.LastMigration != nil {
		last = m.LastMigration(m.op.Container)
	}
	m.predicted = prediction{fixed: LeastDowntime(last)}
	if !m.postCopy {
		m.predicted.memory = m.precopy.memoryTime()
	}
	if budget := m.maxDowntime(); budget > 0 && m.predicted.total() > budget {
		return fmt.Errorf("%w: the predicted downtime is about %s (%s for the memory), and the limit is %s",
			ErrRefused, roundDowntime(m.predicted.total()), roundDowntime(m.predicted.memory), budget)
	}
	return nil
}

func roundDowntime(d time.Duration) time.Duration { return d.Round(10 * time.Millisecond) }

// maxDowntime returns the downtime limit, or zero if there is none.
func (m *outgoing) maxDowntime() time.Duration {
	return time.Duration(m.op.MaxDowntimeMS) * time.Millisecond
}

// deadline aborts a migration that reaches its downtime limit.
type deadline struct {
	mu      sync.Mutex
	timer   *time.Timer
	allowed bool // the target may commit; only a recorded abort stops it
	late    bool
}

// startDeadline starts the timer at the freeze. Until the target may commit, closing the connection is enough to abort.
// After that the abort races with the commit. If the commit wins, it stands, and the result shows the real downtime.
func (m *outgoing) startDeadline(ctx context.Context) {
	budget := m.maxDowntime()
	if budget == 0 || !m.live {
		return
	}
	d := &m.deadline
	d.timer = time.AfterFunc(budget, func() {
		d.mu.Lock()
		allowed := d.allowed
		d.mu.Unlock()
		if allowed {
			if outcome, err := m.Coordinator.Abort(ctx, m.op.ID, m.tooLong().Error()); err != nil || outcome != Aborted {
				return
			}
		}
		d.mu.Lock()
		d.late = true
		d.mu.Unlock()
		m.disconnect()
	})
}

func (m *outgoing) tooLong() error {
	return fmt.Errorf("%w: the container was frozen for %s, and the downtime limit is %s", ErrRefused, roundDowntime(time.Since(m.frozen)), m.maxDowntime())
}

// stopDeadline stops the timer. If the deadline has caused err, the returned error says so.
func (m *outgoing) stopDeadline(err error) error {
	d := &m.deadline
	if d.timer != nil {
		d.timer.Stop()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.late && err != nil {
		return fmt.Errorf("%w (%w)", m.tooLong(), err)
	}
	return err
}

// addPrediction adds the prediction, the limit and the inputs for later predictions to r.
func (m *outgoing) addPrediction(r *cluster.MoveResult) {
	if !m.live {
		return
	}
	r.PredictedMS, r.MaxDowntimeMS = milliseconds(m.predicted.total()), m.op.MaxDowntimeMS
	r.FixedMS = max(r.DowntimeMS-milliseconds(m.predicted.memory), r.DowntimeMS/10)
	r.MemoryMS = milliseconds(m.precopy.memoryTime())
	r.Layer = m.need.Disk
	if m.precopy != nil {
		r.Memory, r.DirtyRate = m.precopy.firstRead, m.precopy.dirtyRate
	}
}
