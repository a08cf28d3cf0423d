package migrate

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// stopwatch times consecutive phases.
type stopwatch struct {
	start, last time.Time
	laps        []cluster.Phase
}

func newStopwatch() *stopwatch {
	now := time.Now()
	return &stopwatch{start: now, last: now}
}

// backdate begins with a phase that lasted from began until the stopwatch started. It ignores the zero time.
func (s *stopwatch) backdate(name string, began time.Time) {
	if began.IsZero() {
		return
	}
	s.last = began
	s.start = began
	s.lap(name)
}

// lap ends a phase. The time of an unnamed phase is added to the next one.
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

// withSteps returns phases followed by the steps of part, which is "dump" or "restore".
func withSteps(phases []cluster.Phase, part string, steps []runtime.StepTime) []cluster.Phase {
	phases = slices.Clone(phases)
	for _, s := range steps {
		phases = append(phases, cluster.Phase{Name: part + cluster.StepSeparator + s.Name, MS: milliseconds(s.Took)})
	}
	return phases
}

func milliseconds(d time.Duration) float64 {
	return float64(d.Round(10*time.Microsecond)) / float64(time.Millisecond)
}

const clockProbes = 5

// compareClocks estimates how far the target's clock is ahead, as NTP does. It uses the fastest of a few probes; the
// error is at most half of that round trip.
func (m *outgoing) compareClocks() error {
	best := time.Hour
	for range clockProbes {
		asked := time.Now()
		if err := m.s.Send(msgClock, struct{}{}); err != nil {
			return err
		}
		var answer clockMsg
		if err := m.s.Expect(msgClock, &answer, m.op.To); err != nil {
			return err
		}
		if took := time.Since(asked); took < best {
			best = took
			m.offset = time.Unix(0, answer.Clock).Sub(asked.Add(took / 2))
		}
	}
	return nil
}
