package load

import (
	"encoding/json"
	"math"
	"testing"
	"time"
	"unsafe"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func near(a, b float64) bool { return math.Abs(a-b) <= 0.1*math.Abs(b)+1 }

func TestHistogram(t *testing.T) {
	h := Histogram{Least: 10, HalfLife: time.Hour}
	if h.Quantile(0.95) != 0 {
		t.Error("something was counted")
	}
	at := noon
	count := func(value float64, minutes int) {
		for range minutes {
			at = at.Add(time.Minute)
			h.Add(value, time.Minute, at)
		}
	}
	count(100, 90)
	count(2000, 10)
	if p50, p95 := h.Quantile(0.5), h.Quantile(0.95); !near(p50, 100) || !near(p95, 2000) {
		t.Errorf("p50 %.0f, p95 %.0f", p50, p95)
	}
	count(100, 6*60) // ten minutes of 2000 are one sixty-fourth of that by now
	if p := h.Quantile(0.95); !near(p, 100) {
		t.Errorf("what was long ago weighs as much as ever: %.0f", p)
	}
	count(3, 40*60) // past the point where weights are computed anew
	if p := h.Quantile(0.99); p != 0 {
		t.Errorf("p99 of idleness is %.0f", p)
	}
	count(1e12, 600)
	if p := h.Quantile(0.5); math.IsInf(p, 0) || p < 1e8 || len(h.Weights) > buckets {
		t.Errorf("beyond all bounds: %.0f in %d buckets", p, len(h.Weights))
	}
}

// drive simulates a constant CPU use, sampled like an agent does.
func drive(t *Track, c *Counters, at *time.Time, milli int64, lasts time.Duration) {
	const every = 15 * time.Second
	for end := at.Add(lasts); at.Before(end); {
		*at = at.Add(every)
		c.CPU += milli * every.Microseconds() / 1000
		c.Written += 1000 * 15
		if c.Waited != nil {
			c.Waited = &Pressure{CPU: c.Waited.CPU + every.Microseconds()/4}
		}
		t.Tick(*at, c.CPU)
		if t.Due(*at) {
			t.Record(*at, *c)
		}
	}
}

func TestUse(t *testing.T) {
	tr, c, at := NewTrack(), Counters{RAM: 64 << 20}, noon
	tr.Started(at)
	drive(tr, &c, &at, 2000, time.Minute)
	if mean, peak, _ := tr.Use(); mean > 0 || peak > 0 {
		t.Errorf("booting counts: %d, %d", mean, peak)
	}
	drive(tr, &c, &at, 100, time.Hour)
	mean, peak, ram := tr.Use()
	if !near(float64(mean), 100) || !near(float64(peak), 100) || !near(float64(ram), 64<<20) {
		t.Errorf("it uses %d, %d at peak times, %d bytes", mean, peak, ram)
	}
	drive(tr, &c, &at, 1000, 3*time.Minute)
	if mean, _, _ := tr.Use(); mean < 500 || mean > 600 {
		t.Errorf("after a half-life of burning it uses %d", mean)
	}
	drive(tr, &c, &at, 1000, 7*time.Minute)
	drive(tr, &c, &at, 0, time.Hour)
	if mean, peak, _ := tr.Use(); mean > 10 || !near(float64(peak), 1000) {
		t.Errorf("an hour later it uses %d, %d at peak times", mean, peak)
	}
	c.CPU = 5000 // it was started again, and boots
	drive(tr, &c, &at, 2000, 30*time.Second)
	if mean, _, _ := tr.Use(); mean > 10 {
		t.Errorf("booting again counts: %d", mean)
	}
}

// A burst is soon seen in the mean, and hardly in what is steady; what lasts is in both, and what has ended in none.
func TestSteady(t *testing.T) {
	tr, c, at := NewTrack(), Counters{}, noon
	for _, step := range []struct {
		milli             int64
		lasts             time.Duration
		mean, least, most int64
	}{
		{0, time.Hour, 0, 0, 0},
		{1000, 10 * time.Minute, 880, 80, 130},
		{0, time.Hour, 0, 0, 0},
		{1000, 4 * time.Hour, 990, 900, 1000},
		{0, 30 * time.Minute, 0, 0, 10},
	} {
		drive(tr, &c, &at, step.milli, step.lasts)
		if mean, _, _ := tr.Use(); mean < step.mean || tr.Steady() < step.least || tr.Steady() > step.most {
			t.Errorf("after %d for %s it uses %d, %d steadily", step.milli, step.lasts, mean, tr.Steady())
		}
	}
}

func TestHistory(t *testing.T) {
	tr, c, at := NewTrack(), Counters{RAM: 64 << 20}, noon
	drive(tr, &c, &at, 500, 10*time.Minute)
	if p := tr.Hour[len(tr.Hour)-1]; p.CPU != 500 || p.Written != 1000 || p.RAM != 64<<10 || p.Seconds != 60 ||
		p.Waited != [3]int16{-1, -1, -1} {
		t.Errorf("a minute is %+v", p)
	}
	c.Waited = &Pressure{}
	drive(tr, &c, &at, 500, 2*time.Minute)
	if p := tr.Hour[len(tr.Hour)-1]; p.Waited != [3]int16{250, 0, 0} {
		t.Errorf("a minute with pressure is %+v", p)
	}

	raw, err := json.Marshal(tr) // as in a migration
	if err != nil {
		t.Fatal(err)
	}
	there, fresh := &Track{}, Counters{RAM: 32 << 20, Waited: &Pressure{}}
	if err := json.Unmarshal(raw, there); err != nil {
		t.Fatal(err)
	}
	before := len(there.Hour)
	drive(there, &fresh, &at, 1500, 30*time.Minute)
	if n := len(there.Hour); n < before+28 || there.Hour[before].CPU != 1500 {
		t.Errorf("after the migration there are %d points: %+v", n, there.Hour)
	}
	if d := there.Day; len(d) != 2 || d[0].Seconds != 15*60 || d[0].CPU <= 500 || d[0].CPU >= 1500 || d[1].CPU != 1500 {
		t.Errorf("the day is %+v", d)
	}

	drive(there, &fresh, &at, 1500, 30*time.Hour)
	size := int(unsafe.Sizeof(Point{}))*(cap(there.Hour)+cap(there.Day)) +
		4*(cap(there.CPU.Weights)+cap(there.RAM.Weights))
	if len(there.Hour) != minutes || len(there.Day) != quarters || size > 10<<10 {
		t.Errorf("%d minutes and %d quarters are kept in %d bytes", len(there.Hour), len(there.Day), size)
	}
}

// An idle container repeats its last counters and need not be measured.
func TestRecordIfIdle(t *testing.T) {
	track := NewTrack()
	at := time.Unix(1e9, 0)
	if track.RecordIfIdle(at, 0) {
		t.Error("nothing was noted yet")
	}
	track.Record(at, Counters{CPU: 5, RAM: 1 << 20})
	if at = at.Add(time.Minute); track.RecordIfIdle(at, 6) || !track.Due(at) {
		t.Error("it has computed")
	}
	if !track.RecordIfIdle(at, 5) || track.Due(at) || len(track.Hour) != 1 || track.Hour[0].RAM != 1<<10 {
		t.Errorf("it rests, and this is noted: %+v", track.Hour)
	}
}

func TestRecordSum(t *testing.T) {
	at := func(ago time.Duration, cpu uint32) *Track {
		return &Track{Hour: []Point{{End: uint32(noon.Add(-ago).Unix()), CPU: cpu, Read: math.MaxUint32}}}
	}
	host := NewTrack()
	host.RecordSum(noon.Add(-time.Minute), nil)
	host.RecordSum(noon, []*Track{at(0, 100), at(50*time.Second, 20), at(time.Hour, 3), NewTrack()})
	if p := host.Hour; len(p) != 1 || p[0].CPU != 120 || p[0].Read != math.MaxUint32 || p[0].Seconds != 60 {
		t.Errorf("got %+v", p)
	}
}
