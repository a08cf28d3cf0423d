package raftstore

import (
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// testDisk blocks writes while it is locked, and fails them while broken is set.
type testDisk struct {
	sync.RWMutex
	broken atomic.Bool
}

func (d *testDisk) write() error {
	d.RLock()
	defer d.RUnlock()
	if d.broken.Load() {
		return unix.EIO
	}
	return nil
}

// stall blocks writes until the returned function is called or the test ends.
func (d *testDisk) stall(t *testing.T) (resume func()) {
	d.Lock()
	resume = sync.OnceFunc(d.Unlock)
	t.Cleanup(resume)
	return resume
}

func openOnDisk(t *testing.T, n *network, name string, d *testDisk) *Store {
	t.Helper()
	s, err := Open(Config{
		Dir: filepath.Join(t.TempDir(), name), Name: name, Address: name, Layer: n.layer(name),
		HeartbeatTimeout: 400 * time.Millisecond, StallTimeout: time.Second, BeforeWrite: d.write,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// The log is idle, so only the probe can notice the stall.
func TestStalledLeaderIsReplaced(t *testing.T) {
	t.Parallel()
	n, disks := newNetwork(), []*testDisk{{}, {}, {}}
	stores := []*Store{
		openOnDisk(t, n, "h1", disks[0]), openOnDisk(t, n, "h2", disks[1]), openOnDisk(t, n, "h3", disks[2]),
	}
	together(t, stores)
	i := slices.Index(stores, leaderOf(t, stores...))
	old, others := stores[i], slices.Delete(slices.Clone(stores), i, i+1)
	resume := disks[i].stall(t)
	eventually(t, "the stall is reported", func() bool { return old.Progress().Stalled })
	eventually(t, "the others commit", func() bool {
		_, err := leaderOf(t, others...).Apply(testContext(t), tokenCommand("a"))
		return err == nil || hasToken(others[0], "a")
	})
	if old.IsLeader() || hasToken(old, "a") {
		t.Error("the stalled replica leads, or wrote an entry")
	}
	resume()
	eventually(t, "it follows again", func() bool { return hasToken(old, "a") && !old.Progress().Stalled })
}

func TestStalledSoleVoterKeepsLeading(t *testing.T) {
	t.Parallel()
	var disk testDisk
	s := openOnDisk(t, newNetwork(), "h1", &disk)
	if err := s.Bootstrap("h1", "h1"); err != nil {
		t.Fatal(err)
	}
	leaderOf(t, s)
	resume := disk.stall(t)
	eventually(t, "the stall is reported", func() bool { return s.Progress().Stalled })
	s.checkStall()
	if !s.IsLeader() {
		t.Error("it gave up leadership, although no other replica can lead")
	}
	resume()
	disk.broken.Store(true)
	eventually(t, "the error is reported", func() bool { return errors.Is(s.Progress().WriteErr, unix.EIO) })
	disk.broken.Store(false)
	eventually(t, "the error is cleared", func() bool { return s.Progress().WriteErr == nil })
}

// Raft's own timer would not fire within the test.
func TestSoleVoterDoesNotWait(t *testing.T) {
	t.Parallel()
	s, err := Open(Config{
		Dir: t.TempDir(), Name: "h1", Address: "h1", Layer: newNetwork().layer("h1"), HeartbeatTimeout: time.Hour,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.Bootstrap("h1", "h1"); err != nil {
		t.Fatal(err)
	}
	s.checkHeartbeat()
	eventually(t, "it leads", func() bool { return s.raft.State() == raft.Leader })
}

func TestCampaignRank(t *testing.T) {
	members := []Member{{Name: "a", Voter: true}, {Name: "b"}, {Name: "c", Voter: true}, {Name: "d", Voter: true}}
	for name, want := range map[string]int{"d": 0, "a": 1, "b": 0} {
		if got := campaignRank(members, name, "c"); got != want {
			t.Errorf("%s has rank %d, want %d", name, got, want)
		}
	}
}

func TestPreVoteSurvivesDeadConnections(t *testing.T) {
	s, dead := &Store{cfg: Config{HeartbeatTimeout: time.Hour}}, maxPool
	var resp raft.RequestPreVoteResponse
	err := s.preVote(&raft.RequestPreVoteRequest{}, &resp, func() error {
		if dead--; dead >= 0 {
			return unix.ECONNRESET
		}
		resp.Granted = true
		return nil
	})
	if err != nil || !resp.Granted {
		t.Errorf("granted %v, error %v", resp.Granted, err)
	}
}
