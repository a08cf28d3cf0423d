package raftstore

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestBallastGivesWayToTheLog(t *testing.T) {
	b := ballastIn(t.TempDir())
	write := func() error {
		if st, err := os.Stat(string(b)); err != nil || st.Size() == reserve {
			return unix.EDQUOT
		}
		return nil
	}
	if err := b.spend(write); err == nil {
		t.Error("a write has succeeded without a ballast")
	}
	b.fill()
	err := b.spend(write)
	if st, _ := os.Stat(string(b)); err != nil || reserve-st.Size() >= minReserve {
		t.Errorf("%d bytes are left: %v", st.Size(), err)
	}
}
