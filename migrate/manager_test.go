package migrate

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

type idle struct{ Agent }

func (idle) Enqueue(int) {}

// The guard refuses if a volume migration is running or has run since the guard was created.
func TestIdleGuard(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	mgr := NewManager(idle{}, r.source(r.agents["a"]), r.target(r.agents["b"]))
	withVolume, empty := &cluster.Operation{ID: "1", Container: 101, Volumes: []string{"data.1"}}, &cluster.Operation{ID: "2", Container: 102}
	does := func(guard func(func()) bool, want bool, when string) {
		t.Helper()
		done := false
		if got := guard(func() { done = true }); got != want || done != want {
			t.Errorf("%s: reported %v, ran %v", when, got, done)
		}
	}
	before := mgr.IdleGuard()
	mgr.claim(empty)
	does(before, true, "during a migration without volumes")
	mgr.claim(withVolume)
	does(before, false, "during a volume migration")
	during := mgr.IdleGuard()
	mgr.release(withVolume)
	does(before, false, "after a volume migration")
	does(during, false, "created during a volume migration")
	does(mgr.IdleGuard(), true, "afterwards")
}
