package migrate

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/estimate"
)

// prediction is the expected downtime.
type prediction struct {
	fixed  time.Duration // independent of the memory
	memory time.Duration // to dump the memory, send the changes and restore it

	avoided time.Duration // what memory would be without post-copy
}

func (p prediction) total() time.Duration { return p.fixed + p.memory }

// LeastDowntime returns a lower bound for the predicted downtime of a live migration. last is the container's last
// migration, or nil. A migration with a lower limit is always refused.
func LeastDowntime(last *cluster.MoveResult) time.Duration {
	if last == nil || last.FixedMS <= 0 {
		return estimate.Least
	}
	return time.Duration(last.FixedMS * float64(time.Millisecond))
}

// fixedTime returns the downtime without the time for the memory. It prefers what the last migration has measured,
// unless the container has grown much since then.
func fixedTime(c estimate.Container, last *cluster.MoveResult) time.Duration {
	measured := LeastDowntime(last)
	if last != nil && last.FixedMS > 0 && c.Fixed() < 2*measured {
		return measured
	}
	return max(measured, c.Fixed())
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
	var c estimate.Container
	if m.Measure != nil {
		pids, err := m.Host.PIDs(m.spec.ID)
		if err != nil {
			return err
		}
		c = m.Measure(pids)
	}
	m.predicted = prediction{fixed: fixedTime(c, last)}
	if m.precopy != nil {
		m.predicted.memory = c.MemoryTime(m.precopy.measured)
	}
	if m.postCopy {
		m.predicted.avoided = m.predicted.memory
		m.predicted.memory = 0
	}
	m.predicted.memory += m.tmpfsTime // post-copy does not avoid it
	if budget := m.maxDowntime(); budget > 0 && m.predicted.total() > budget {
		return fmt.Errorf("%w: the predicted downtime is about %s (%s for the memory, and %s for %d processes with "+
			"%d threads), "+
			"and the limit is %s",
			ErrRefused, roundDowntime(m.predicted.total()), roundDowntime(m.predicted.memory),
			roundDowntime(m.predicted.fixed), c.Processes, c.Threads, budget)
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
			if outcome, err := m.Coordinator.Abort(ctx, m.op.ID, m.tooLong()); err != nil || outcome != Aborted {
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
	return fmt.Errorf("%w: the container was frozen for %s, and the downtime limit is %s", ErrRefused,
		roundDowntime(time.Since(m.frozen)), m.maxDowntime())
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
	r.PredictedMS = milliseconds(m.predicted.total())
	r.MaxDowntimeMS = m.op.MaxDowntimeMS
	r.FixedMS = max(r.DowntimeMS-milliseconds(m.predicted.memory), r.DowntimeMS/10)
	r.MemoryMS = milliseconds(m.predicted.memory + m.predicted.avoided)
	r.Layer = m.need.Disk
	if m.precopy != nil {
		r.Memory = m.precopy.measured.First.Read
		r.DirtyRate = m.precopy.dirtyRate
	}
}
