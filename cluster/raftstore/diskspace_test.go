package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// smallDisk is a disk whose free space the test controls.
type smallDisk struct {
	full  atomic.Bool
	asked atomic.Int64 // how often
}

func (d *smallDisk) hasSpace() bool {
	d.asked.Add(1)
	return !d.full.Load()
}

// The only voter keeps running on a full disk and accepts commands that free space.
func TestFullDiskOfTheOnlyVoter(t *testing.T) {
	var disk smallDisk
	n, dir := newNetwork(), t.TempDir()
	s := openOn(t, n, dir, "h1", disk.hasSpace)
	if err := s.Bootstrap("h1", "h1"); err != nil {
		t.Fatal(err)
	}
	mustApply(t, leaderOf(t, s), initCommand())
	disk.full.Store(true)
	for range 2 { // the second one begins without space
		if _, err := s.Apply(testContext(t), tokenCommand("a")); !errors.Is(err, ErrFreeFirst) ||
			!errors.Is(err, ErrFull) || !s.Full() {
			t.Errorf("without space it says %v", err)
		}
		if _, err := s.Apply(testContext(t), state.DropTemplate{Name: "none"}); !errors.Is(err, cluster.ErrNotFound) {
			t.Errorf("what frees space: %v", err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openOn(t, n, dir, "h1", disk.hasSpace)
		leaderOf(t, s)
	}
	disk.full.Store(false)
	mustApply(t, s, tokenCommand("b"))
	if hasToken(s, "a") || !hasToken(s, "b") {
		t.Error("it has taken what it had refused, or not what came later")
	}
}

// With several voters, another one leads while the leader's disk is full.
func TestFullDiskOfTheLeader(t *testing.T) {
	n, dir, disks := newNetwork(), t.TempDir(), make([]smallDisk, 3)
	var stores []*Store
	for i, name := range []string{"h1", "h2", "h3"} {
		stores = append(stores, openOn(t, n, dir, name, disks[i].hasSpace))
	}
	together(t, stores)
	leaderOf(t, stores...)
	for round := range 2 { // the second one was without space before, and leads again
		disks[0].full.Store(true)
		disks[1].full.Store(true)
		eventually(t, "the one with space leads, though the other two cannot follow",
			func() bool { return stores[2].IsLeader() })
		disks[1].full.Store(false)
		mustApply(t, leaderOf(t, stores[2], stores[1]), tokenCommand(string("ab"[round])))
		// The other two elect and commit without it, so it can learn of their term later.
		eventually(t, "the one without space steps down", func() bool { return !stores[0].IsLeader() })
		disks[0].full.Store(false)
		for _, s := range stores {
			eventually(t, s.cfg.Name+" catches up", func() bool { return hasToken(s, string("ab"[round])) })
		}
	}
}

// The log allocates its reserved disk space, and allocates more when the file has grown into it.
func TestLogReservesSpace(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	for _, size := range []int64{100, maxReserve} {
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, size)); err != nil {
			t.Fatal(err)
		}
		var st unix.Stat_t
		if !ensureSpace(path) || unix.Stat(path, &st) != nil || st.Size != size || st.Blocks*512 < size+minReserve {
			t.Errorf("a log of %d bytes has %d of %d on disk", size, st.Blocks*512, st.Size)
		}
	}
}

func TestUnknownSpaceIsEnough(t *testing.T) {
	if !ensureSpace("/proc/self/comm") || !ensureSpace(t.TempDir()+"/missing") {
		t.Error("a file system that counts no blocks is called full")
	}
}

// A voter with a full disk does not block the election of a successor to a lost leader.
func TestFullDiskWhenTheLeaderIsLost(t *testing.T) {
	n, dir, disks := newNetwork(), t.TempDir(), make([]smallDisk, 3)
	var stores []*Store
	for i, name := range []string{"h1", "h2", "h3"} {
		stores = append(stores, openOn(t, n, dir, name, disks[i].hasSpace))
	}
	together(t, stores)
	lost := leaderOf(t, stores...)
	i := slices.Index(stores, lost)
	full, other := (i+1)%3, stores[(i+2)%3]
	mustApply(t, lost, tokenCommand("a"))
	for _, s := range stores {
		eventually(t, s.cfg.Name+" has it", func() bool { return hasToken(s, "a") })
	}
	disks[full].full.Store(true)
	looked := disks[full].asked.Load() + 3
	eventually(t, "it sees that it has no space", func() bool { return disks[full].asked.Load() > looked })
	if err := lost.Close(); err != nil {
		t.Fatal(err)
	}
	mustApply(t, leaderOf(t, other), tokenCommand("b"))
	eventually(t, "the one without space follows", func() bool { return hasToken(stores[full], "b") })
}

func TestQuotaInTheTextOfBoltIsAFullDisk(t *testing.T) {
	d := diskWatch{pending: map[*int]struct{}{}}
	failure := errors.New("file resize error: truncate raft.db: disk quota exceeded")
	d.record(&d.logErr, failure)
	if _, err := d.status(); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("got %v", err)
	}
}
