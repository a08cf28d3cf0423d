package raftstore

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// nonVoterFactor is how many heartbeat intervals of a voter make one of a replica without a vote. The result must stay
// below both timeouts, because the leader and the replica do not learn of a promotion or demotion at the same time.
const nonVoterFactor = 4

// heartbeatInterval is the time between two heartbeats to a voter. The default of 250 ms divides a second, so that
// heartbeats share their wake-ups with the polls of wait.Aligned.
func (c Config) heartbeatInterval() time.Duration {
	return min(c.HeartbeatTimeout, c.LeaderLease) * 5 / 24
}

// pacer delays the messages of a leader that tell a follower nothing new. Raft would send about 20 of them per second
// to each follower, and has no setting that avoids them without delaying commits or elections. The pacer changes no
// message and invents no response, so to raft it is a slow network.
type pacer struct {
	store   *Store
	hurried atomic.Int64 // the interval in which raft was last made to skip its timers, in Unix nanoseconds

	mu        sync.Mutex
	last      uint64 // index of the last entry that this replica has stored
	followers map[raft.ServerID]*follower
}

// follower is what a pacer knows about one replica.
type follower struct {
	beat     time.Time     // when the last heartbeat was sent; zero if it failed
	failures int           // of heartbeats
	news     chan struct{} // closed at the next entry or failure; nil if nothing waits
	promoted chan struct{} // holds one value after a promotion, until the next heartbeat
}

func (f *follower) wake() {
	if f.news != nil {
		close(f.news)
		f.news = nil
	}
}

// with calls do with the record of a follower while it holds mu.
func (p *pacer) with(id raft.ServerID, do func(*follower)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.followers[id] == nil {
		p.followers[id] = &follower{promoted: make(chan struct{}, 1)}
	}
	do(p.followers[id])
}

// sleep waits for d, until news is ready, or until the replica stops.
func (p *pacer) sleep(d time.Duration, news <-chan struct{}) {
	select {
	case <-time.After(d):
	case <-news:
	case <-p.store.stop:
	case <-p.store.fsm.failed:
	}
}

// awaitBeat delays a heartbeat until the next multiple of the interval, unless the follower has had none in the present
// one. All voters thus hear the leader at the same moment, which keeps their campaigns in order if it is lost.
func (p *pacer) awaitBeat(r *raft.Raft, id raft.ServerID) {
	interval := p.store.cfg.heartbeatInterval()
	if lacksVote(r, id) {
		interval *= nonVoterFactor
	}
	p.awaitInterval(id, interval)

	// Raft's random timer before the next heartbeat would be one more wake-up for each follower.
	beat := time.Now().Truncate(p.store.cfg.heartbeatInterval()).UnixNano()
	if p.hurried.Swap(beat) != beat && r.State() == raft.Leader {
		p.store.checkHeartbeat()
	}
}

// awaitInterval waits until the interval of a follower's last heartbeat has ended, or until its promotion.
func (p *pacer) awaitInterval(id raft.ServerID, interval time.Duration) {
	var now follower
	p.with(id, func(f *follower) { now = *f })
	if left := time.Until(now.beat.Truncate(interval).Add(interval)); left > 0 {
		p.sleep(min(left, interval), now.promoted) // the clock may have been set back
	}
}

// promote releases the heartbeat to a new voter. The leader's lease now depends on that follower, and the rest of the
// longer interval could use five sixths of it.
func (p *pacer) promote(id raft.ServerID) {
	p.with(id, func(f *follower) {
		select {
		case f.promoted <- struct{}{}:
		default:
		}
	})
}

// lacksVote reports whether a replica is a member without a vote.
func lacksVote(r *raft.Raft, id raft.ServerID) bool {
	return slices.ContainsFunc(r.GetConfiguration().Configuration().Servers,
		func(s raft.Server) bool { return s.ID == id && s.Suffrage != raft.Voter })
}

// record notes the result of a heartbeat that was sent at the given time.
func (p *pacer) record(id raft.ServerID, sent time.Time, err error) {
	p.with(id, func(f *follower) {
		f.beat = sent
		if err != nil {
			f.beat = time.Time{}
			f.failures++
			f.wake() // the follower may have restarted, and heartbeats do not tell it what is committed
		}
	})
}

func (p *pacer) failures(id raft.ServerID) (n int) {
	p.with(id, func(f *follower) { n = f.failures })
	return n
}

// awaitNews waits until the log has an entry after index, or the follower has more than the given number of failures.
// It reports whether it had to wait. The time limit ends the wait of a pipeline that raft no longer needs.
func (p *pacer) awaitNews(id raft.ServerID, index uint64, failures int) (waited bool) {
	var news chan struct{}
	p.with(id, func(f *follower) {
		if p.last > index || f.failures > failures {
			return
		}
		if f.news == nil {
			f.news = make(chan struct{})
		}
		news = f.news
	})
	if news != nil {
		p.sleep(time.Minute, news)
	}
	return news != nil
}

// pacedLog is a log store that tells a pacer about new entries.
type pacedLog struct {
	raft.LogStore
	pacer *pacer
}

// StoreLog implements raft.LogStore.
func (l pacedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. It wakes the pipelines before the write, so that they are ready after it.
func (l pacedLog) StoreLogs(entries []*raft.Log) error {
	l.pacer.mu.Lock()
	l.pacer.last = entries[len(entries)-1].Index
	for _, f := range l.pacer.followers {
		f.wake()
	}
	l.pacer.mu.Unlock()
	return l.LogStore.StoreLogs(entries)
}

// pacedPipeline drops the requests that raft repeats after each CommitTimeout to a follower that knows the whole log
// to be committed. It blocks raft's goroutine meanwhile, which also stops that timer.
type pacedPipeline struct {
	raft.AppendPipeline
	pacer    *pacer
	follower raft.ServerID

	last     raft.AppendFuture // of the last request; nil if the next one must be sent
	failures int               // of the follower, before that request
}

// AppendEntries implements raft.AppendPipeline. A dropped request has no future; raft ignores that result.
func (p *pacedPipeline) AppendEntries(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (_ raft.AppendFuture, err error) {
	if p.repeats(req) && p.pacer.awaitNews(p.follower, req.PrevLogEntry, p.failures) {
		p.last = nil
		return nil, nil
	}
	p.failures = p.pacer.failures(p.follower)
	p.last, err = p.AppendPipeline.AppendEntries(req, resp)
	return p.last, err
}

// repeats reports whether the follower has confirmed all that req says. It waits for the last response, as the
// transport would before it accepts another request.
func (p *pacedPipeline) repeats(req *raft.AppendEntriesRequest) bool {
	if len(req.Entries) > 0 || req.LeaderCommitIndex != req.PrevLogEntry {
		return false
	}
	if p.last == nil || p.last.Request().LeaderCommitIndex != req.LeaderCommitIndex {
		return false
	}
	return p.last.Error() == nil && p.last.Response().Success
}
