package raftstore

import (
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// Replayed returns a channel that is closed once State is at least as recent as before Open. Until then State may lack
// the last commands that the replica had applied, and callers must not act on it.
func (s *Store) Replayed() <-chan struct{} { return s.replayed }

// replayPollInterval is needed because a rejected or overwritten entry signals no state change.
const replayPollInterval = 50 * time.Millisecond

// watchReplay closes s.replayed once the entries up to end, the last index at Open, are applied.
// A log that went back must first reach its mark again.
func (s *Store) watchReplay(log raft.LogStore, end uint64) {
	replayed := func() bool {
		mark := s.guard.stored()
		end := max(end, mark.Committed.Index, s.guard.opened.Index)
		return s.guard.allowed() && (Mark{Last: s.guard.opened, Committed: mark.Committed}).Admits(s.guard.last()) &&
			!s.unapplied(log, end)
	}
	for changed := s.Changed(); !replayed(); changed = s.Changed() {
		select {
		case <-changed:
		case <-time.After(replayPollInterval):
		case <-s.stop:
			return
		}
	}
	s.fsm.dropLastKnown()
	close(s.replayed)
}

// unapplied reports whether the log has an unapplied command up to end. Raft's own applied index is unsuitable, because
// it counts entries that are only queued.
func (s *Store) unapplied(log raft.LogStore, end uint64) bool {
	snapshot, _ := strconv.ParseUint(s.raft.Stats()["last_snapshot_index"], 10, 64)
	applied := max(snapshot, s.fsm.index.Load())
	for i := min(end, s.raft.LastIndex()); i > applied; i-- { // a new leader truncates uncommitted entries
		var entry raft.Log
		if log.GetLog(i, &entry) != nil || entry.Type == raft.LogCommand {
			return true
		}
	}
	return false
}
