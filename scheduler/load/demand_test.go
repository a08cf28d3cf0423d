package load

import (
	"testing"
	"time"
)

func TestDemand(t *testing.T) {
	tr, c, at := NewTrack(), Counters{RAM: 1 << 30}, noon
	for _, step := range []struct {
		milli, ram  int64
		lasts       time.Duration
		least, most float64 // times 1,000 millicores and 1 GiB
	}{
		{1000, 1 << 30, 9 * time.Minute, 0, 0},
		{1000, 1 << 30, 3 * time.Minute, 1.5, 1.75},
		{1000, 1 << 30, 24 * time.Hour, 1.02, 1.15},
		{4000, 4 << 30, 10 * time.Minute, 1.02, 1.15}, // a burst
		{10, 1 << 26, 16 * time.Hour, 1.02, 1.15},     // a night
		{2000, 2 << 30, 3 * time.Hour, 2.04, 2.3},
	} {
		c.RAM = step.ram
		drive(tr, &c, &at, step.milli, step.lasts)
		d := tr.Demand()
		for _, got := range []float64{float64(d.MilliCPU) / 1000, float64(d.RAM) / (1 << 30)} {
			if got < step.least || got > step.most {
				t.Errorf("after %d millicores for %s, the demand is %+v", step.milli, step.lasts, d)
			}
		}
	}
}
