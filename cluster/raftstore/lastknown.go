package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// position identifies a log entry. Two logs that have the same position agree on all entries up to it.
type position struct{ index, term uint64 }

func (p position) encode() []byte {
	raw := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, p.index), p.term)
	return binary.BigEndian.AppendUint32(raw, crc32.ChecksumIEEE(raw))
}

// decodePosition returns the zero position for damaged input.
func decodePosition(raw []byte) position {
	if len(raw) != 20 || crc32.ChecksumIEEE(raw[:16]) != binary.BigEndian.Uint32(raw[16:]) {
		return position{}
	}
	return position{binary.BigEndian.Uint64(raw), binary.BigEndian.Uint64(raw[8:])}
}

// history reads states from a replica's snapshots and log, without raft. Raft applies nothing after a restart until a
// leader tells it which entries are committed, so history also records the position of the last applied command.
type history struct {
	dir       string
	log       raft.LogStore
	snapshots raft.SnapshotStore
	level     cluster.Level // of this replica
}

func (h history) path() string { return filepath.Join(h.dir, "applied") }

// appliedSyncDelay limits how often the applied position is synced. A lost position only makes the last known state
// older.
const appliedSyncDelay = time.Second

// record keeps the position of the last command that f has applied on disk, until stop is closed.
func (h history) record(f *fsm, stop <-chan struct{}) error {
	file, err := os.OpenFile(h.path(), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	var written position
	var sync <-chan time.Time
	for stopped := false; ; {
		changed := f.watch()
		if now := f.position(); now != written {
			if _, err := file.WriteAt(now.encode(), 0); err == nil { // otherwise the next change retries
				written = now
			}
			if sync == nil {
				sync = time.After(appliedSyncDelay)
			}
		}
		if stopped {
			return nil
		}
		select {
		case <-changed:
		case <-sync:
			_ = file.Sync()
			sync = nil
		case <-stop:
			stopped = true
		}
	}
}

// lastKnown returns the state at the recorded position. It returns nil if the log does not have that entry, or if the
// latest snapshot includes it.
func (h history) lastKnown() (*state.State, position, error) {
	raw, _ := os.ReadFile(h.path()) // a missing file is an empty one
	at := decodePosition(raw)
	var entry raft.Log
	if at.index == 0 || h.log.GetLog(at.index, &entry) != nil || entry.Term != at.term {
		return nil, at, nil
	}
	var last *state.State
	err := h.replay(at.index, func(_ uint64, s *state.State) { last = s })
	return last, at, err
}

// replay calls visit with the state after each command, from the latest snapshot up to the index end.
func (h history) replay(end uint64, visit func(index uint64, s *state.State)) error {
	s, start, err := h.latestSnapshot()
	if err != nil {
		return fmt.Errorf("failed to read the latest snapshot: %w", err)
	}
	for i := start + 1; i <= end; i++ {
		var entry raft.Log
		if err := h.log.GetLog(i, &entry); err != nil {
			return fmt.Errorf("failed to read log entry %d: %w", i, err)
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		command, err := state.Decode(entry.Data)
		if err != nil {
			return fmt.Errorf("log entry %d: %w", i, err)
		}
		s, _, _ = s.ApplyAt(command, entry.AppendedAt) // a refused command changes nothing
		if err := s.Level().CheckRunsAt(h.level); err != nil {
			return err
		}
		visit(i, s)
	}
	return nil
}

func (h history) latestSnapshot() (*state.State, uint64, error) {
	all, err := h.snapshots.List()
	if err != nil || len(all) == 0 {
		return state.NewState(), 0, err
	}
	meta, r, err := h.snapshots.Open(all[0].ID)
	if err != nil {
		return nil, 0, err
	}
	state, err := state.ReadState(r)
	return state, meta.Index, errors.Join(err, r.Close())
}

// Unconfirmed returns the state after each command in the log that State does not include. These commands may or may
// not be committed, so the states are only evidence of what may have happened. It reads the whole log.
func (s *Store) Unconfirmed() (states []*state.State, err error) {
	known := s.fsm.position().index
	err = s.history.replay(s.raft.LastIndex(), func(index uint64, state *state.State) {
		if index > known {
			states = append(states, state)
		}
	})
	return states, err
}

// Committed returns the term and index of the last entry that State is known to include.
func (s *Store) Committed() (term, index uint64) {
	at := s.fsm.position()
	stats := s.raft.Stats()
	index, _ = strconv.ParseUint(stats["last_snapshot_index"], 10, 64)
	if index <= at.index {
		return at.term, at.index
	}
	term, _ = strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return term, index
}
