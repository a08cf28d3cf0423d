package raftstore

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// errOutdated is the refusal of a candidate or leader that the mark does not admit.
var errOutdated = fmt.Errorf("the log lacks entries that the cluster has had: %w", ErrNotLeader)

// Keys of raft's stable store.
const (
	keyTerm     = "CurrentTerm"
	keyVoteTerm = "LastVoteTerm"
	keyVote     = "LastVoteCand"
)

// VoteGuard keeps a log that went back from winning an election. Raft assumes that a replica never loses what it has
// stored, so the guard adds one rule: the replica votes only for candidates, including itself, that its Mark admits.
type VoteGuard struct {
	store  *Store
	raised chan struct{} // wakes persist
	open   chan struct{} // closed by AllowVotes
	once   sync.Once
	opened cluster.LogPosition // Mark.Last as it was read

	mu   sync.Mutex
	mark Mark
	hold cluster.LogPosition // see Distrust
}

// Entry identifies a log entry, even if two leaders had the same term.
type Entry struct {
	cluster.LogPosition
	Appended int64 `json:"appended"` // the leader's time, in Unix nanoseconds
}

// Summary describes the log of a replica.
type Summary struct {
	Last cluster.LogPosition `json:"last"`
	// the last command in the log that is known to be committed; may be zero
	Applied Entry    `json:"applied"`
	Mark    Mark     `json:"mark"`
	Leader  string   `json:"leader,omitempty"`
	Voters  []string `json:"voters,omitempty"`
}

// Behind reports whether the log is known to lack entries.
func (s Summary) Behind() bool { return !s.Mark.Admits(s.Last) }

// newGuard reads the mark. If the stored term is lower, it records a vote for nobody in the mark's term, because the
// replica may have voted in that term.
func newGuard(s *Store, stable raft.StableStore) (*VoteGuard, error) {
	g := &VoteGuard{store: s, raised: make(chan struct{}, 1), open: make(chan struct{})}
	g.mark = readMark(s.cfg.MarkFile).merge(Mark{Committed: s.cfg.Start})
	g.opened = g.mark.Last
	if term, _ := stable.GetUint64([]byte(keyTerm)); term >= g.mark.Term { // a missing term is 0
		return g, nil
	}

	// The term comes last: once it is stored, the next start no longer records the vote.
	if err := stable.Set([]byte(keyVote), []byte("unknown")); err != nil {
		return g, err
	}
	if err := stable.SetUint64([]byte(keyVoteTerm), g.mark.Term); err != nil {
		return g, err
	}
	return g, stable.SetUint64([]byte(keyTerm), g.mark.Term)
}

// start adds the log to the mark and starts to persist the mark.
func (g *VoteGuard) start() {
	s := g.store
	if !s.cfg.HoldVotes {
		g.AllowVotes()
	}
	g.raise(Mark{Term: s.raft.CurrentTerm(), Last: g.last()})
	if s.cfg.MarkFile == "" {
		return
	}
	file, err := os.OpenFile(s.cfg.MarkFile, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		s.cfg.Log.Warn("failed to open the high-water mark of the raft log", "error", err)
		return
	}
	s.workers.Go(func() { g.persist(file) })
}

// Guard returns the replica's guard.
func (s *Store) Guard() *VoteGuard { return s.guard }

// AllowVotes ends Config.HoldVotes. It is idempotent.
func (g *VoteGuard) AllowVotes() { g.once.Do(func() { close(g.open) }) }

// Trusted reports whether votes are allowed, and the log belongs to this cluster epoch and has not gone back. It may
// still lag behind the logs of other replicas.
func (g *VoteGuard) Trusted() bool {
	return g.allowed() && Mark{Last: g.effective().Last, Committed: g.store.cfg.Start}.Admits(g.last())
}

func (g *VoteGuard) allowed() bool {
	select {
	case <-g.open:
		return true
	default:
		return false
	}
}

// Learn records an entry that another host knows to be committed. A leader that lacks the entry steps down.
func (g *VoteGuard) Learn(committed cluster.LogPosition) {
	g.raise(Mark{Committed: committed})
	if s := g.store; s.IsLeader() && s.raft.LastIndex() < committed.Index {
		go func() { _ = s.Barrier(context.Background()) }() // markedLog refuses the entry
	}
}

// Distrust rejects every log that is not newer than last, until the replica is opened again.
func (g *VoteGuard) Distrust(last cluster.LogPosition) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hold = cluster.LogPosition{Term: last.Term, Index: last.Index + 1}
}

// Summary describes the log.
func (g *VoteGuard) Summary() Summary {
	sum := Summary{Mark: g.effective(), Applied: g.applied()}
	sum.Last = g.last() // after the mark, which may rise meanwhile
	sum.Leader, _ = g.store.Leader()
	for _, m := range g.store.Members() {
		if m.Voter {
			sum.Voters = append(sum.Voters, m.Name)
		}
	}
	return sum
}

// Contradicts reports whether this replica has committed another entry at the index of e, and has committed more than
// the replica that applied e. It returns false for entries that a snapshot covers.
func (g *VoteGuard) Contradicts(e Entry) bool {
	applied := g.applied()
	if e.Index <= g.position("last_snapshot").Index || e.Index > applied.Index {
		return false
	}
	own := g.entry(e.Index)
	if own.Index == 0 || own == e {
		return false
	}
	return applied.Index > e.Index || own.Appended < e.Appended
}

// FinalState returns the state after all entries of the log, committed or not, and the position of the last one.
func (g *VoteGuard) FinalState() (*state.State, cluster.LogPosition, error) {
	last := g.last()
	final, _, err := g.store.history.latestSnapshot()
	if err == nil {
		err = g.store.history.replay(last.Index, func(_ uint64, s *state.State) { final = s })
	}
	return final, last, err
}

func (g *VoteGuard) raise(to Mark) {
	g.mu.Lock()
	g.mark = g.mark.merge(to)
	g.mu.Unlock()
	select {
	case g.raised <- struct{}{}:
	default:
	}
}

// stored returns the mark that belongs on disk.
func (g *VoteGuard) stored() Mark {
	at := g.store.fsm.position()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mark = g.mark.merge(Mark{Committed: cluster.LogPosition{Term: at.term, Index: at.index}})
	return g.mark
}

// effective returns the mark that candidates must reach.
func (g *VoteGuard) effective() Mark {
	mark := g.stored()
	g.mu.Lock()
	defer g.mu.Unlock()
	return mark.merge(Mark{Last: g.hold})
}

// last returns the end of the log. Raft exposes its term only in the statistics.
func (g *VoteGuard) last() cluster.LogPosition {
	log := g.position("last_log")
	snapshot := g.position("last_snapshot")
	if snapshot.Index > log.Index {
		return snapshot
	}
	return log
}

func (g *VoteGuard) position(stat string) (p cluster.LogPosition) {
	if r := g.store.started.Load(); r != nil {
		stats := r.Stats()
		p.Term, _ = strconv.ParseUint(stats[stat+"_term"], 10, 64)
		p.Index, _ = strconv.ParseUint(stats[stat+"_index"], 10, 64)
	}
	return p
}

func (g *VoteGuard) applied() Entry {
	at := g.store.fsm.position()
	if e := g.entry(at.index); e.Term == at.term {
		return e
	}
	return Entry{}
}

// entry returns the zero value if the log has no entry at index.
func (g *VoteGuard) entry(index uint64) Entry {
	var e raft.Log
	if index == 0 || g.store.history.log.GetLog(index, &e) != nil {
		return Entry{}
	}
	return Entry{cluster.LogPosition{Term: e.Term, Index: e.Index}, e.AppendedAt.UnixNano()}
}

func (g *VoteGuard) is(state raft.RaftState) bool {
	r := g.store.started.Load()
	return r != nil && r.State() == state
}

// admit waits until votes are allowed, and then checks a candidate's log.
func (g *VoteGuard) admit(term, index uint64) error {
	select {
	case <-g.open:
	case <-g.store.stop:
		return ErrStopped
	}
	if !g.effective().Admits(cluster.LogPosition{Term: term, Index: index}) {
		return errOutdated
	}
	return nil
}

// markedStable raises the mark's term, and keeps an outdated replica from voting for itself. A sole voter elects itself
// without any message, but not without storing its vote.
type markedStable struct {
	raft.StableStore
	guard *VoteGuard
}

// SetUint64 implements raft.StableStore.
func (s markedStable) SetUint64(key []byte, value uint64) error {
	if string(key) == keyVoteTerm && s.guard.is(raft.Candidate) {
		last := s.guard.last()
		if err := s.guard.admit(last.Term, last.Index); err != nil {
			return err
		}
	}
	err := s.StableStore.SetUint64(key, value)
	if err == nil {
		s.guard.raise(Mark{Term: value})
	}
	return err
}

// markedLog raises the mark, and refuses the writes that would replace a committed entry.
type markedLog struct {
	raft.LogStore
	guard *VoteGuard
}

// StoreLog implements raft.LogStore.
func (l markedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. An error makes a leader step down.
func (l markedLog) StoreLogs(entries []*raft.Log) error {
	if entries[0].Index <= l.guard.stored().Committed.Index && l.guard.is(raft.Leader) {
		return errOutdated
	}
	if now := l.guard.store.cfg.Now; now != nil && l.guard.is(raft.Leader) {
		at := now()
		for _, e := range entries { // raft applies and replicates these very entries
			e.AppendedAt = at
		}
	}
	err := l.LogStore.StoreLogs(entries)
	if last := entries[len(entries)-1]; err == nil {
		l.guard.raise(Mark{Last: cluster.LogPosition{Term: last.Term, Index: last.Index}})
	}
	return err
}

// DeleteRange implements raft.LogStore. A range that includes the last entry is a leader's order to truncate the log.
func (l markedLog) DeleteRange(from, to uint64) error {
	if last, err := l.LastIndex(); err == nil && to >= last && from <= l.guard.applied().Index {
		return fmt.Errorf("refused to replace committed entry %d: the leader's log went back", from)
	}
	return l.LogStore.DeleteRange(from, to)
}

// markedTransport applies the guard's rule to the vote requests in both directions.
type markedTransport struct {
	guardedTransport
	guard    *VoteGuard
	requests chan raft.RPC
}

// Consumer implements raft.Transport.
func (t markedTransport) Consumer() <-chan raft.RPC { return t.requests }

// RequestPreVote implements raft.WithPreVote.
func (t markedTransport) RequestPreVote(
	id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if err := t.guard.admit(req.LastLogTerm, req.LastLogIndex); err != nil {
		return err
	}
	return t.guardedTransport.RequestPreVote(id, to, req, resp)
}

// filter passes the requests of other replicas to raft, until the replica is closed.
func (t markedTransport) filter() {
	stop := t.guard.store.stop
	pass := func(rpc raft.RPC, refusal error) {
		if refusal != nil {
			rpc.Respond(nil, refusal)
			return
		}
		select {
		case t.requests <- rpc:
		case <-stop:
		}
	}
	for {
		select {
		case <-stop:
			return
		case rpc := <-t.guardedTransport.Consumer():
			switch req := rpc.Command.(type) { // admit may wait, which must not delay the leader's entries
			case *raft.RequestVoteRequest:
				go func() { pass(rpc, t.guard.admit(req.LastLogTerm, req.LastLogIndex)) }()
			case *raft.RequestPreVoteRequest:
				go func() { pass(rpc, t.guard.admit(req.LastLogTerm, req.LastLogIndex)) }()
			default:
				pass(rpc, nil)
			}
		}
	}
}
