package raftstore

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestBallastGivesWayToTheLog(t *testing.T) {
	b := ballastIn(t.TempDir())
	needsOnePart := func() error {
		if parts, _ := os.ReadDir(string(b)); len(parts) != 1 {
			return unix.EDQUOT
		}
		return nil
	}
	if err := b.spend(needsOnePart); err == nil {
		t.Error("a write has succeeded without a ballast")
	}
	for range 2 {
		b.grow()
	}
	if err := b.spend(needsOnePart); err != nil {
		t.Error(err)
	}
}
