package criu

import "testing"

func TestStageLeavesRoomBelowTheLimits(t *testing.T) {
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
	for file, used := range map[string]bool{"memory.max": false, "memory.high": false, "pids.max": true, "memory.low": true} {
		s := &session{staged: 1, reaped: true}
		err := s.useStaged([]subCgroup{{Name: "."}, {Name: "db.service", Limits: map[string]string{file: "4096"}}})
		if (err != nil) != used {
			t.Errorf("%s: %v", file, err)
		}
	}
}
