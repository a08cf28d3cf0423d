package migrate

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

type idle struct{ Agent }

func (idle) Poke(int) {}

// The guard refuses if a volume migration is running or has run since the guard was created.
func TestCalm(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	mv := NewMover(idle{}, r.source(r.agents["a"]), r.target(r.agents["b"]))
	laden, empty := &cluster.Operation{ID: "1", Container: 101, Volumes: []string{"data.1"}}, &cluster.Operation{ID: "2", Container: 102}
	does := func(calm func(func()) bool, want bool, when string) {
		t.Helper()
		done := false
		if said := calm(func() { done = true }); said != want || done != want {
			t.Errorf("%s: reported %v, ran %v", when, said, done)
		}
	}
	before := mv.Calm()
	mv.claim(empty)
	does(before, true, "during a migration without volumes")
	mv.claim(laden)
	does(before, false, "during a volume migration")
	during := mv.Calm()
	mv.release(laden)
	does(before, false, "after a volume migration")
	does(during, false, "created during a volume migration")
	does(mv.Calm(), true, "afterwards")
}
