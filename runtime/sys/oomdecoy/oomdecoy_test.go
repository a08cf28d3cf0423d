package oomdecoy

import (
	"context"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A short host may fail to read the counter. That is no new kill, and must not cost a process.
func TestUnreadCounterIsNoShortage(t *testing.T) {
	testenv.NeedRoot(t) // a decoy locks memory
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	counts := []int64{5, 6, 0, 0, 6, 6} // one kill, and two failed reads
	calls := 0
	trap := Trap{
		Enter: func(int) error { return nil },
		Kills: func() int64 {
			n := counts[0]
			if counts = counts[1:]; len(counts) == 0 {
				cancel()
			}
			return n
		},
		Free: func() bool {
			calls++
			return true
		},
	}
	testenv.Must(t, trap.Run(ctx))
	if calls != 1 {
		t.Errorf("memory was freed %d times for one kill", calls)
	}
}
