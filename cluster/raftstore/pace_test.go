package raftstore

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// answeringPipeline answers each request at once, and counts them.
type answeringPipeline struct {
	raft.AppendPipeline
	sent   int
	refuse bool
}

type answer struct {
	raft.AppendFuture
	req     *raft.AppendEntriesRequest
	success bool
}

func (answer) Error() error                          { return nil }
func (a answer) Request() *raft.AppendEntriesRequest { return a.req }
func (a answer) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Success: a.success}
}

func (p *answeringPipeline) AppendEntries(
	req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	p.sent++
	return answer{req: req, success: !p.refuse}, nil
}

func TestPipelineDropsOnlyRepetitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Store{cfg: Config{}.withDefaults(), fsm: newFSM(nil), stop: make(chan struct{})}
		pace, out := &pacer{store: s, followers: map[raft.ServerID]*follower{}}, &answeringPipeline{}
		p := &pacedPipeline{AppendPipeline: out, pacer: pace, follower: "h2"}
		store := func(i uint64) { _ = pacedLog{raft.NewInmemStore(), pace}.StoreLog(&raft.Log{Index: i}) }
		// If event is set, the request must wait for it and be dropped.
		send := func(what string, last, committed uint64, event func()) {
			t.Helper()
			start, sent, want := time.Now(), out.sent+1, time.Duration(0)
			if event != nil {
				sent, want = out.sent, time.Second
				time.AfterFunc(want, event)
			}
			_, _ = p.AppendEntries(&raft.AppendEntriesRequest{PrevLogEntry: last, LeaderCommitIndex: committed}, nil)
			if out.sent != sent || time.Since(start) != want {
				t.Fatalf("%s: %d requests after %v, want %d after %v", what, out.sent, time.Since(start), sent, want)
			}
		}
		store(5)
		send("the first request", 5, 4, nil)
		send("an entry is not committed", 5, 4, nil)
		send("a commit", 5, 5, nil)
		send("a repetition before an entry", 5, 5, func() { store(6) })
		send("the next commit", 6, 6, nil)
		send("a repetition before a restart", 6, 6, func() { pace.record("h2", time.Now(), errors.New("reset")) })
		send("after the restart", 6, 6, nil)
		pace.record("h2", time.Now(), errors.New("reset"))
		out.refuse = true
		send("a failure between two requests", 6, 6, nil)
		out.refuse = false
		send("after a refusal", 6, 6, nil)
		send("a repetition before Close", 6, 6, func() { close(s.stop) })
	})
}

func TestPromotionReleasesTheHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pace := &pacer{store: &Store{fsm: newFSM(nil)}, followers: map[raft.ServerID]*follower{}}
		start := time.Now()
		time.AfterFunc(time.Millisecond, func() { pace.promote("h2") })
		for _, want := range []time.Duration{time.Millisecond, time.Second} {
			pace.record("h2", time.Now(), nil)
			pace.awaitInterval("h2", time.Second)
			if got := time.Since(start); got != want {
				t.Errorf("a heartbeat after %v, want %v", got, want)
			}
		}
	})
}

// Heartbeats do not tell a replica what is committed, and no new entry comes.
func TestIdleLeaderInformsRestartedReplica(t *testing.T) {
	t.Parallel()
	dir, n := t.TempDir(), newNetwork()
	leader, other := open(t, n, dir, "h1"), open(t, n, dir, "h2")
	if err := errors.Join(leader.Bootstrap("h1", "h1"), leaderOf(t, leader).SetMember("h2", "h2", false)); err != nil {
		t.Fatal(err)
	}
	mustApply(t, leader, initCommand())
	eventually(t, "the pipeline waits", func() (waits bool) {
		leader.pacer.with("h2", func(f *follower) { waits = f.news != nil })
		return waits
	})
	eventually(t, "the commit is applied", func() bool { return other.State().Settings() != nil })
	timeout := func() time.Duration { return other.raft.ReloadableConfig().HeartbeatTimeout }
	eventually(t, "a longer timeout without a vote", func() bool { return timeout() == 2*other.cfg.HeartbeatTimeout })
	_ = other.Close()
	n.isolate("h2") // a process that exits closes its connections
	n.heal()
	other = open(t, n, t.TempDir(), "h2")
	eventually(t, "it has the state again", func() bool { return other.State().Settings() != nil })
	eventually(t, "it gets a vote",
		func() bool { return leaderOf(t, leader, other).SetMember("h2", "h2", true) == nil })
	eventually(t, "the timeout of a voter", func() bool { return timeout() == other.cfg.HeartbeatTimeout })
}
