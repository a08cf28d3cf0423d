package cgroup

import (
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func wantNumber(t *testing.T, err error, file string, want int64) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := readNumber(file); err != nil || got != want {
		t.Fatalf("%s is %d, want %d: %v", file, got, want, err)
	}
}

// A throttle never raises or loses the container's own limit, pauses for a freeze, and can be ended by the next agent.
func TestThrottle(t *testing.T) {
	m := open(t, DefaultRoot)
	const mib = 1 << 20
	file := filepath.Join(DefaultRoot, "cpu", m.Path(ct), "cpu.cfs_quota_us")
	unit := int64(100)
	if m.tree.v2 {
		file = m.memory.at(m.Path(ct), "memory.high")
		unit = mib
	}
	limits := func(n int64) runtime.Limits { return runtime.Limits{MilliCPU: n, SoftRAM: n * mib} }
	throttle := func(n int64) error { return m.Throttle(ct, runtime.Throttle{MilliCPU: n, Memory: n * mib}) }

	wantNumber(t, m.Create(ct, limits(500), 0), file, 500*unit)
	wantNumber(t, throttle(900), file, 500*unit)
	wantNumber(t, throttle(50), file, 50*unit)
	wantNumber(t, m.Update(ct, limits(700)), file, 50*unit)
	wantNumber(t, m.Freeze(t.Context(), ct), file, 700*unit)
	wantNumber(t, throttle(40), file, 700*unit)
	wantNumber(t, m.Thaw(t.Context(), ct), file, 40*unit)

	next, err := New(Config{Parent: m.parent})
	if err != nil {
		t.Fatal(err)
	}
	wantNumber(t, next.Throttle(ct, runtime.Throttle{}), file, 700*unit)
	if err := m.Reclaim(ct, mib); err != nil {
		t.Error(err)
	}
}

func TestConfineKeepsTheHostLimit(t *testing.T) {
	m := open(t, DefaultRoot)
	const limit = 64 << 20
	file := m.memory.at(m.parent, m.memory.limit)
	wantNumber(t, m.SetHostLimit(limit), file, limit)
	wantNumber(t, m.Confine(2*limit), file, limit)
	wantNumber(t, m.Confine(limit/2), file, limit/2)
	if memory, err := m.HostMemory(); err != nil || memory.Available > limit/2 || memory.Available < limit/4 {
		t.Errorf("the host's memory is %+v: %v", memory, err)
	}
	wantNumber(t, m.Confine(0), file, limit)
}
