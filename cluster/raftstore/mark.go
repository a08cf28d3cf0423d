package raftstore

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Mark is the high-water mark of a replica. It is stored outside the raft directory, so that it survives the loss or
// the restore of that directory.
type Mark struct {
	Term      uint64              `json:"term"`      // the highest term in which the replica may have voted
	Last      cluster.LogPosition `json:"last"`      // the newest entry that the replica has stored
	Committed cluster.LogPosition `json:"committed"` // the highest entry that any host is known to have applied
}

// Admits reports whether a replica whose log ends at last may become the leader. A candidate that raft could elect
// among intact logs always meets this rule, so it never blocks a healthy cluster.
func (m Mark) Admits(last cluster.LogPosition) bool {
	return !last.Before(m.Last) && last.Reaches(m.Committed)
}

// merge returns the highest values of two marks.
func (m Mark) merge(o Mark) Mark {
	m.Term = max(m.Term, o.Term, o.Last.Term, o.Committed.Term)
	if m.Last.Before(o.Last) {
		m.Last = o.Last
	}
	if m.Committed.Index < o.Committed.Index {
		m.Committed = o.Committed
	}
	return m
}

func (m Mark) encode() []byte {
	raw, _ := binary.Append(nil, binary.BigEndian, m) // a Mark has a fixed size
	return binary.BigEndian.AppendUint32(raw, crc32.ChecksumIEEE(raw))
}

// readMark returns the zero mark if the file is missing or damaged.
func readMark(path string) (m Mark) {
	raw, _ := os.ReadFile(path)
	if _, err := binary.Decode(raw, binary.BigEndian, &m); err != nil || !bytes.Equal(raw, m.encode()) {
		return Mark{}
	}
	return m
}

// markSyncDelay limits how often the mark is synced. A mark that is too low after a power failure rejects no good log.
const markSyncDelay = time.Second

// persist overwrites the file with the mark after each change, until the replica is closed.
func (g *VoteGuard) persist(file *os.File) {
	defer file.Close()
	var written Mark
	var sync <-chan time.Time
	applied := g.store.Changed()
	for stopped := false; !stopped; {
		select {
		case <-g.raised:
		case <-applied:
			applied = g.store.Changed()
		case <-sync:
			_ = file.Sync()
			sync = nil
		case <-g.store.stop:
			stopped = true
		}
		if now := g.stored(); now != written {
			if _, err := file.WriteAt(now.encode(), 0); err == nil { // otherwise the timer retries
				written = now
			}
			if sync == nil {
				sync = time.After(markSyncDelay)
			}
		}
	}
}
