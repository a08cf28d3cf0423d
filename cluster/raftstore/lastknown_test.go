package raftstore

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// A replica that restarts without a leader shows what it knew to be committed, and nothing else.
func TestLastKnownState(t *testing.T) {
	dir, n := t.TempDir(), newNetwork()
	stores := threeReplicas(t, n, dir)
	old := leaderOf(t, stores...)
	name := old.cfg.Name
	mustApply(t, old, tokenCommand("in-snapshot"))
	if err := old.Snapshot(); err != nil {
		t.Fatal(err)
	}
	mustApply(t, old, tokenCommand("committed"))
	n.isolate(name)
	last := old.raft.LastIndex()
	_, _ = old.Apply(testContext(t), tokenCommand("lost"))
	appended := old.raft.LastIndex() > last // unless it had stepped down already
	_ = old.Close()

	back := open(t, n, dir, name)
	if !hasToken(back, "in-snapshot") || !hasToken(back, "committed") || hasToken(back, "lost") {
		t.Fatalf("without a leader it shows %v", back.State().Tokens())
	}
	tail, err := back.Unconfirmed()
	if err != nil || appended && (len(tail) != 1 || tail[0].Token("lost") == nil) {
		t.Errorf("the unconfirmed states are %v, %v", tail, err)
	}
	_ = back.Close()

	file := filepath.Join(dir, name, "applied")
	good, _ := os.ReadFile(file)
	for what, raw := range map[string][]byte{
		"damaged":        append([]byte{1}, good[1:]...),
		"of another log": position{old.raft.LastIndex(), 1000}.encode(),
		"beyond the log": position{1000, 1}.encode(),
	} {
		_ = os.WriteFile(file, raw, 0o600)
		back = open(t, n, dir, name)
		if !hasToken(back, "in-snapshot") || hasToken(back, "committed") {
			t.Errorf("with a position that is %s it shows %v", what, back.State().Tokens())
		}
		_ = back.Close()
	}

	_ = os.WriteFile(file, good, 0o600)
	back = open(t, n, dir, name)
	next := leaderOf(t, slices.DeleteFunc(stores, func(s *Store) bool { return s == old })...)
	mustApply(t, next, tokenCommand("later"))
	n.heal()
	eventually(t, "it catches up", func() bool {
		if !hasToken(back, "committed") || hasToken(back, "lost") {
			t.Fatalf("while it catches up it shows %v", back.State().Tokens())
		}
		return hasToken(back, "later")
	})
}
