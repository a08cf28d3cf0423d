package raftstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
)

// errStalled is the error of the messages that a leader withholds.
var errStalled = errors.New("the disk that holds the cluster state is stalled")

// stallTicks is the number of checks within Config.StallTimeout. Counting checks instead of time keeps a pause of the
// whole process from counting as a stall.
const stallTicks = 10

// Progress describes how well a replica follows the log.
type Progress struct {
	Term      uint64    // the current raft term
	Committed uint64    // highest index that the replica knows to be committed
	Applied   uint64    // index up to which State reflects the log
	Contact   time.Time // of the last message from a leader; zero if there was none
	Full      bool      // see Store.Full
	Stalled   bool      // a write has not returned for Config.StallTimeout
	WriteErr  error     // why the last write failed, or nil
}

// Progress returns the replica's progress. It does not access the disk, so it never blocks.
func (s *Store) Progress() Progress {
	p := Progress{
		Committed: s.raft.CommitIndex(), Applied: s.raft.AppliedIndex(), Contact: s.raft.LastContact(),
		Full: s.full.Load(),
	}
	p.Term = s.raft.CurrentTerm()
	if s.fsm.applying.Load() { // raft also counts the entries that are only queued
		p.Applied = s.fsm.index.Load()
	}
	p.Stalled, p.WriteErr = s.disk.status()
	return p
}

// diskWatch tracks the writes to the replica's disk.
type diskWatch struct {
	before func() error // Config.BeforeWrite

	mu               sync.Mutex
	pending          map[*int]struct{} // the age of each write in progress, in ticks
	logErr, probeErr error             // of the last write of each kind
}

// write runs a write, and tracks its age.
func (d *diskWatch) write(write func() error) error {
	age := new(int)
	d.mu.Lock()
	d.pending[age] = struct{}{}
	d.mu.Unlock()
	var err error
	if d.before != nil {
		err = d.before()
	}
	if err == nil {
		err = write()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.pending, age)
	return err
}

// record stores the error of a write in result, which is a field of d.
func (d *diskWatch) record(result *error, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	*result = err
	if reserve.IsFull(err) {
		*result = fmt.Errorf("%w: %w", unix.ENOSPC, err)
	}
}

func (d *diskWatch) tick() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for age := range d.pending {
		*age++
	}
}

func (d *diskWatch) status() (stalled bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for age := range d.pending {
		stalled = stalled || *age > stallTicks
	}
	if d.logErr != nil {
		return stalled, d.logErr
	}
	return stalled, d.probeErr
}

// watchedLog is a log store whose writes a diskWatch tracks.
type watchedLog struct {
	raft.LogStore
	disk    *diskWatch
	reserve reserve.Dir
}

// StoreLog implements raft.LogStore.
func (l watchedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l watchedLog) StoreLogs(entries []*raft.Log) error {
	store := func() error { return l.LogStore.StoreLogs(entries) }
	err := l.reserve.Spend(func() error { return l.disk.write(store) })
	l.disk.record(&l.disk.logErr, err)
	return err
}

// probeDisk overwrites one byte next to the log, so that a stall is also noticed while the log is idle.
func (s *Store) probeDisk() {
	err := s.disk.write(func() error {
		f, err := os.OpenFile(filepath.Join(s.cfg.Dir, "probe"), os.O_WRONLY|os.O_CREATE|unix.O_DSYNC, 0o600)
		if err == nil {
			_, err = f.Write([]byte{0})
			_ = f.Close() // the write was synchronous
		}
		if reserve.IsFull(err) {
			return nil // the log has its own reserve
		}
		return err
	})
	s.disk.record(&s.disk.probeErr, err)
}

// checkStall decides whether this replica withholds its messages as a leader. Raft sends heartbeats from goroutines
// that never write, so the followers would keep a leader that cannot commit. It cannot transfer leadership either,
// because its main goroutine is the one that waits for the disk.
func (s *Store) checkStall() {
	s.disk.tick()
	stalled, _ := s.disk.status()
	mute := stalled && !s.soleVoter()
	if s.muted.Swap(mute) != mute && mute && s.raft.State() == raft.Leader {
		s.cfg.Log.Error("gave up leadership because the disk that holds the cluster state is stalled", "dir", s.cfg.Dir)
	}
}

// AppendEntries implements raft.Transport.
func (c guardedTransport) AppendEntries(
	id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	heartbeat := req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0 && len(req.Entries) == 0
	if r := c.store.started.Load(); r != nil && heartbeat {
		c.store.pacer.awaitBeat(r, id)
		// A heartbeat of a former leader would delay the election.
		if r.State() != raft.Leader || r.CurrentTerm() != req.Term {
			return ErrNotLeader
		}
	}
	if c.store.muted.Load() {
		return errStalled
	}
	sent := time.Now()
	err := c.NetworkTransport.AppendEntries(id, to, req, resp)
	if heartbeat {
		c.store.pacer.record(id, sent, err)
	}
	if err == nil {
		c.store.heardFrom(string(id))
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport.
func (c guardedTransport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := c.NetworkTransport.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}
	return &pacedPipeline{AppendPipeline: guardedPipeline{p, c.store}, pacer: c.store.pacer, follower: id}, nil
}

// guardedPipeline sends nothing while its replica is muted. Followers count every request as a heartbeat.
type guardedPipeline struct {
	raft.AppendPipeline
	store *Store
}

// AppendEntries implements raft.AppendPipeline.
func (p guardedPipeline) AppendEntries(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.store.muted.Load() {
		return nil, errStalled
	}
	return p.AppendPipeline.AppendEntries(req, resp)
}

// TransferTo transfers leadership to the named voter.
func (s *Store) TransferTo(name string) error {
	m, _ := s.member(name)
	if !m.Voter {
		return fmt.Errorf("failed to transfer leadership: %s is not a voter", name)
	}
	if err := s.raft.LeadershipTransferToServer(raft.ServerID(name),
		raft.ServerAddress(m.Address)).Error(); err != nil {
		return fmt.Errorf("failed to transfer leadership to %s: %w", name, err)
	}
	return nil
}
