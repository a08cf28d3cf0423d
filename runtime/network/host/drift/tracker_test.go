package drift

import (
	"cmp"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestTracker(t *testing.T) {
	missing := Difference{Object: "interface vzx7", Problem: Missing}
	outcomes := map[rune][]Outcome{
		'r': {{Difference: missing}},
		'x': {{Difference: missing, Err: errors.New("refused")}},
		'g': {{Difference: missing, NoFault: true}},
		'y': {{Difference: missing, Err: errors.New("refused"), NoFault: true}},
	}
	// Each letter is a round. In a report, R is a repair and F a fault.
	for name, c := range map[string]struct {
		seconds         int
		rounds, reports string
	}{
		"a short failure":     {1, "xxr.", "..R."},
		"a lasting failure":   {1, "xxxxr.", "..FFR."},
		"separate failures":   {4, "x.x.", "...."},
		"a fight":             {4, "rrrrr...", "RRRFFFF."},
		"a slow fight":        {9, "r.r.r.r.r....", "R.R.R.FFFFFF."},
		"occasional repairs":  {30, "rrrrrr", "RRRRRR"},
		"a guest that fights": {1, "gggggg", "RRR..."},
		"a guest that blocks": {4, "yyy", "..."},
	} {
		var tracker Tracker
		got := ""
		for i, round := range c.rounds {
			report := tracker.Update(time.Unix(int64(i*c.seconds), 0), outcomes[round])
			got += cmp.Or(strings.Repeat("R", len(report.Repairs))+strings.Repeat("F", len(report.Faults)), ".")
		}
		if got != c.reports {
			t.Errorf("%s: got %s, want %s", name, got, c.reports)
		}
	}
}
