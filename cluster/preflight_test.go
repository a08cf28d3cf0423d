package cluster

import (
	"strings"
	"testing"
)

func blocker(process, what string) Blocker {
	return Blocker{Process: process, What: what, Remedy: "stop it"}
}

func TestPreflightResultsAreBoundedAndCompared(t *testing.T) {
	many := NewPreflightResult([]Blocker{blocker("1 a", strings.Repeat("ä", 500)), {}, {}, {}, {}, {}, {}, {}, {}, {}})
	if len(many.Blockers) != MaxBlockers || many.More != 2 || len(many.Blockers[0].What) > MaxText ||
		!strings.HasSuffix(many.Blockers[0].What, "ä...") {
		t.Errorf("it was cut to %+v", many)
	}
	a := NewPreflightResult([]Blocker{blocker("1 a", "x"), blocker("2 b", "x")})
	b := NewPreflightResult([]Blocker{blocker("7 b", "x"), blocker("9 a", "x")})
	less := NewPreflightResult([]Blocker{blocker("9 a", "x")})
	if !a.Same(b) || a.Same(less) || !less.SubsetOf(a) || a.SubsetOf(less) {
		t.Error("verdicts are told apart by the numbers of processes, or not by their names")
	}
}
