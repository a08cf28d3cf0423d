package raftstore

import (
	"slices"
	"sync"
	"testing"
)

func replayed(s *Store) bool {
	select {
	case <-s.Replayed():
		return true
	default:
		return false
	}
}

// A leader stops with log entries that are never committed. After a restart, its replay is complete once it has reached
// its previous state.
func TestReplayed(t *testing.T) {
	for _, meanwhile := range []string{"nothing", "a snapshot"} {
		t.Run(meanwhile, func(t *testing.T) {
			dir, n := t.TempDir(), newNetwork()
			stores := threeReplicas(t, n, dir)
			old := leaderOf(t, stores...)
			eventually(t, "a new replica has no past", func() bool { return replayed(old) })
			mustApply(t, old, tokenCommand("seen"))
			n.isolate(old.cfg.Name)
			var lost sync.WaitGroup
			for _, id := range "abc" {
				lost.Go(func() { _, _ = old.Apply(testContext(t), tokenCommand(string(id))) })
			}
			lost.Wait()
			_ = old.Close()
			next := leaderOf(t, slices.DeleteFunc(stores, func(s *Store) bool { return s == old })...)
			if meanwhile == "a snapshot" {
				for _, id := range "0123456789" {
					mustApply(t, next, tokenCommand(string(id)))
				}
				if err := next.Snapshot(); err != nil {
					t.Fatal(err)
				}
			}
			back := open(t, n, dir, old.cfg.Name)
			n.heal()
			eventually(t, "it has replayed its past", func() bool { return replayed(back) })
			if !hasToken(back, "seen") {
				t.Error("it has less than it had")
			}
		})
	}
}
