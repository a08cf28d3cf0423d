package load

import (
	"cmp"
	"time"
)

// The history holds one hour of minutes and one day of quarter hours.
const (
	minute   = time.Minute
	minutes  = 60
	quarter  = 15 * time.Minute
	quarters = 96
)

// Point is a container's resource use over one interval.
type Point struct {
	End      uint32   `json:"end"`     // Unix time
	Seconds  uint32   `json:"seconds"` // length of the interval
	CPU      uint32   `json:"cpu"`     // millicores
	RAM      uint32   `json:"ram"`     // KiB; last value of a minute, maximum of a quarter hour
	Read     uint32   `json:"read"`    // bytes per second, like the next three
	Written  uint32   `json:"written"`
	Received uint32   `json:"received"`
	Sent     uint32   `json:"sent"`
	Waited   [3]int16 `json:"waited"` // per mille stalled on CPU, memory and I/O; -1: not measured
}

// Due reports whether it is time to call Record.
func (t *Track) Due(at time.Time) bool { return at.Sub(t.recordedAt) >= minute }

// RecordIfIdle records an idle interval and returns true if the CPU time has not changed since the last Record. The
// caller can then skip reading the other counters.
func (t *Track) RecordIfIdle(at time.Time, cpu int64) bool {
	rests := !t.recordedAt.IsZero() && cpu == t.recorded.CPU
	if rests {
		t.Record(at, t.recorded)
	}
	return rests
}

// Record adds the use since the previous call to the history.
func (t *Track) Record(at time.Time, now Counters) {
	prev := t.recorded
	elapsed := at.Sub(t.recordedAt)
	first := t.recordedAt.IsZero() || now.CPU < prev.CPU
	t.recordedAt = at
	t.recorded = now
	if first || elapsed < time.Second {
		return
	}
	rate := func(a, b int64) uint32 { return uint32(min(max(float64(b-a)/elapsed.Seconds(), 0), 1<<32-1)) }
	p := Point{
		End: uint32(at.Unix()), Seconds: uint32(elapsed.Round(time.Second).Seconds()),
		CPU: rate(prev.CPU/1000, now.CPU/1000), RAM: uint32(now.RAM >> 10),
		Read: rate(prev.Read, now.Read), Written: rate(prev.Written, now.Written),
		Received: rate(prev.Received, now.Received), Sent: rate(prev.Sent, now.Sent), Waited: [3]int16{-1, -1, -1},
	}
	a := prev.Waited
	b := now.Waited
	if a != nil && b != nil {
		part := func(a, b int64) int16 { return int16(min(rate(a/1000, b/1000), 1000)) }
		p.Waited = [3]int16{part(a.CPU, b.CPU), part(a.RAM, b.RAM), part(a.IO, b.IO)}
	}
	t.RAM.Add(float64(now.RAM), elapsed, at)
	t.add(p)
}

// RecordSum adds the sum of the last minute of the given tracks to the history.
func (t *Track) RecordSum(at time.Time, parts []*Track) {
	first := t.recordedAt.IsZero()
	elapsed := at.Sub(t.recordedAt)
	t.recordedAt = at
	if first {
		return
	}
	sum := Point{End: uint32(at.Unix()), Seconds: uint32(elapsed.Round(time.Second).Seconds())}
	sum.Waited = [3]int16{-1, -1, -1}
	plus := func(a, b uint32) uint32 { return uint32(min(uint64(a)+uint64(b), 1<<32-1)) }
	for _, part := range parts {
		if len(part.Hour) == 0 {
			continue
		}
		if p := part.Hour[len(part.Hour)-1]; int64(p.End) > at.Add(-2*minute).Unix() {
			sum.CPU = plus(sum.CPU, p.CPU)
			sum.RAM = plus(sum.RAM, p.RAM)
			sum.Read = plus(sum.Read, p.Read)
			sum.Written = plus(sum.Written, p.Written)
			sum.Received = plus(sum.Received, p.Received)
			sum.Sent = plus(sum.Sent, p.Sent)
		}
	}
	t.add(sum)
}

func (t *Track) add(p Point) {
	t.Hour = appendBounded(t.Hour, p, minutes)
	if recent := t.sinceQuarter(); span(recent) >= quarter {
		t.Day = appendBounded(t.Day, merge(recent), quarters)
	}
}

// length returns the time that the points cover.
func (t *Track) length() time.Duration { return span(t.Day) + span(t.sinceQuarter()) }

// End returns the Unix time at which the last point ends, or 0 if there is none.
func (t *Track) End() uint32 {
	if len(t.Hour) == 0 {
		return 0
	}
	return t.Hour[len(t.Hour)-1].End
}

// Supersedes reports whether t is the better of two tracks of one container: the longer one, or else the newer one.
// Tracks that have a full history are equally long.
func (t *Track) Supersedes(other *Track) bool {
	longer := cmp.Compare(min(t.length(), fullHistory), min(other.length(), fullHistory))
	return cmp.Or(longer, cmp.Compare(t.End(), other.End())) >= 0
}

// sinceQuarter returns the minutes that are not yet merged into a quarter hour.
func (t *Track) sinceQuarter() []Point {
	for i, p := range t.Hour {
		if len(t.Day) == 0 || p.End > t.Day[len(t.Day)-1].End {
			return t.Hour[i:]
		}
	}
	return nil
}

func span(ps []Point) (d time.Duration) {
	for _, p := range ps {
		d += time.Duration(p.Seconds) * time.Second
	}
	return d
}

// appendBounded appends p and drops the oldest points beyond limit, reusing the slice.
func appendBounded(ps []Point, p Point, limit int) []Point {
	if len(ps) >= limit {
		ps = ps[:copy(ps, ps[len(ps)-limit+1:])]
	}
	return append(ps, p)
}

// merge combines several points into one.
func merge(ps []Point) Point {
	out := ps[len(ps)-1]
	var seconds, cpu, read, written, received, sent float64
	var waited [3]float64
	for _, p := range ps {
		s := float64(p.Seconds)
		seconds += s
		cpu += s * float64(p.CPU)
		read += s * float64(p.Read)
		written += s * float64(p.Written)
		received += s * float64(p.Received)
		sent += s * float64(p.Sent)
		out.RAM = max(out.RAM, p.RAM)
		for i, w := range p.Waited {
			waited[i] += s * float64(w)
		}
	}
	mean := func(sum float64) uint32 { return uint32(sum/seconds + 0.5) }
	out.Seconds = uint32(seconds)
	out.CPU = mean(cpu)
	out.Read = mean(read)
	out.Written = mean(written)
	out.Received = mean(received)
	out.Sent = mean(sent)
	for i := range waited {
		out.Waited[i] = int16(max(waited[i]/seconds, -1))
	}
	return out
}
