package criu

import (
	"math"
	"testing"
)

func TestStageStopsGrowingWhenTheHostRunsShort(t *testing.T) {
	for floor, want := range map[int64]int64{1: 1 << 30, math.MaxInt64: 0} {
		st := &stage{session: &session{criu: &Criu{}}, size: 1 << 30, floor: floor}
		if st.countWritten(recheckBytes); st.Size() != want {
			t.Errorf("with a floor of %d bytes, the size is %d", floor, st.Size())
		}
	}
}

func TestStageStaysBelowTheLimits(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct{ limit, available, want int64 }{
		{1024 * mib, 8192 * mib, 976 * mib},
		{1024 * mib, 800 * mib, 700 * mib},
		{0, 800 * mib, 700 * mib},
		{8 * mib, 800 * mib, 0},
	} {
		if got := stageSize(c.limit, c.available); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// The session's CRIU has exited, so an attempt to use the stage fails.
func TestInnerMemoryLimitDeclinesTheStage(t *testing.T) {
	for _, limited := range []bool{false, true} {
		s := &session{staged: 1, reaped: true}
		if err := s.useStaged(limited); (err == nil) != limited {
			t.Errorf("with a limit %v: %v", limited, err)
		}
	}
}
