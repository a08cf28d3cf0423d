package migrate

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// stopwatch times phases that follow each other.
type stopwatch struct {
	start, last time.Time
	laps        []cluster.Phase
}

func newStopwatch() *stopwatch {
	now := time.Now()
	return &stopwatch{start: now, last: now}
}

// lap ends a phase; without a name its time counts to the next one.
func (s *stopwatch) lap(name string) {
	if name == "" {
		return
	}
	now := time.Now()
	s.laps = append(s.laps, cluster.Phase{Name: name, MS: milliseconds(now.Sub(s.last))})
	s.last = now
}

func (s *stopwatch) total() time.Duration    { return time.Since(s.start) }
func (s *stopwatch) phases() []cluster.Phase { return s.laps }

func milliseconds(d time.Duration) float64 {
	return float64(d.Round(10*time.Microsecond)) / float64(time.Millisecond)
}

const clockQuestions = 5

// compareClocks learns how far the target's clock is ahead of ours, from the quickest of a few questions: half of the
// time that it took is what the estimate may be off (the idea of NTP).
func (m *move) compareClocks() error {
	best := time.Hour
	for range clockQuestions {
		asked := time.Now()
		if err := m.s.send(msgClock, struct{}{}); err != nil {
			return err
		}
		var answer clockMsg
		if err := m.s.expect(msgClock, &answer, m.op.To); err != nil {
			return err
		}
		if took := time.Since(asked); took < best {
			best, m.offset = took, time.Unix(0, answer.Clock).Sub(asked.Add(took/2))
		}
	}
	return nil
}
