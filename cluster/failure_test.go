package cluster

import "testing"

func TestFailedWith(t *testing.T) {
	const words = "nas: the repository is damaged (pack 1a2b)"
	for name, c := range map[string]struct {
		op      Operation
		damaged bool
	}{
		"a code with other words": {Operation{Error: "nas lacks data", Failure: FailureDamaged}, true},
		"another code":            {Operation{Error: words, Failure: FailureTrial}, false},
		"a record without a code": {Operation{Error: words}, true},
		"another error":           {Operation{Error: "the target is full"}, false},
	} {
		if got := c.op.FailedWith(FailureDamaged); got != c.damaged {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestReportedFailureDoesNotRaiseTheLevel(t *testing.T) {
	for _, level := range []Level{OldestLevel, CurrentLevel} {
		op := Operation{Failure: FailureTrial.At(level)}
		if LevelOf(op) > level || (op.Failure == "") != (level < FailureTrial.Since()) {
			t.Errorf("level %d reports %q", level, op.Failure)
		}
	}
}
