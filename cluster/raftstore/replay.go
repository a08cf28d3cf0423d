package raftstore

import (
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// Replayed returns a channel that is closed once State is no older than any that this replica had before it was opened. Until then it
// goes through its past again, from the last snapshot on, as soon as a leader says what is committed: nothing may be done to the host
// because of such a state.
func (s *Store) Replayed() <-chan struct{} { return s.replayed }

// replayEvery is how often that is looked at beside changes: an entry that is refused or overwritten changes no state.
const replayEvery = 50 * time.Millisecond

// watchReplay waits for the entries up to end, with which the log was found.
func (s *Store) watchReplay(log raft.LogStore, end uint64) {
	for changed := s.Changed(); s.unapplied(log, end); changed = s.Changed() {
		select {
		case <-changed:
		case <-time.After(replayEvery):
		case <-s.stop:
			return
		}
	}
	close(s.replayed)
}

// unapplied says whether the log has a command up to end that the state lacks. Raft's own applied index does not tell: it counts
// what is on its way to the state.
func (s *Store) unapplied(log raft.LogStore, end uint64) bool {
	snapshot, _ := strconv.ParseUint(s.raft.Stats()["last_snapshot_index"], 10, 64)
	applied := max(snapshot, s.fsm.index.Load())
	for i := min(end, s.raft.LastIndex()); i > applied; i-- { // a new leader cuts off what was never committed
		var entry raft.Log
		if log.GetLog(i, &entry) != nil || entry.Type == raft.LogCommand {
			return true
		}
	}
	return false
}
