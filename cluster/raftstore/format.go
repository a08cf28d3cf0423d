package raftstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// CheckFormat returns cluster.ErrNewer if the latest snapshot or the log in a raft directory needs a later version. It
// writes nothing. It returns nil for damage, which Verify reports, and for a log that a replica has open.
func CheckFormat(dir string) error {
	h := history{snapshots: readOnlySnapshots{dir: filepath.Join(dir, "snapshots")}, level: cluster.CurrentLevel}
	path := Config{Dir: dir}.logPath()
	options := &bbolt.Options{ReadOnly: true, Timeout: time.Nanosecond}
	err := withoutPanic(func() error {
		var end uint64 // 0: only the snapshot is read
		if withoutPanic(func() error { return verifyPages(path, options) }) == nil {
			if db, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options}); err == nil {
				defer db.Close()
				h.log = checkedLog{db}
				end = h.lastSuspect()
			}
		}
		return h.replay(end, func(uint64, *state.State) {})
	})
	if errors.Is(err, cluster.ErrNewer) {
		return fmt.Errorf("%s has the state of a newer version: %w", dir, err)
	}
	return nil
}

// lastSuspect returns the index of the last entry after the snapshot that may need a later version, or 0. Only a replay
// can tell whether such a command was refused, and it would delay every start.
func (h history) lastSuspect() uint64 {
	var start uint64
	if all, _ := h.snapshots.List(); len(all) > 0 {
		start = all[0].Index
	}
	for i, _ := h.log.LastIndex(); i > start; i-- {
		var entry raft.Log
		if h.log.GetLog(i, &entry) != nil {
			break // the log is damaged, and will be set aside
		}
		if entry.Type == raft.LogCommand {
			if c, err := state.Decode(entry.Data); err != nil || cluster.LevelOf(c) > h.level {
				return i
			}
		}
	}
	return 0
}

// readOnlySnapshots reads the directory of a raft.FileSnapshotStore, whose constructor writes a file there.
type readOnlySnapshots struct {
	raft.SnapshotStore // nil; only List and Open may be called
	dir                string
}

type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte
}

func (s readOnlySnapshots) meta(id string) (m snapshotMeta, err error) {
	raw, err := os.ReadFile(filepath.Join(s.dir, id, "meta.json"))
	err = cmp.Or(err, json.Unmarshal(raw, &m))
	return m, err
}

// List implements raft.SnapshotStore.
func (s readOnlySnapshots) List() (all []*raft.SnapshotMeta, _ error) {
	entries, _ := os.ReadDir(s.dir) // it may be missing
	for _, e := range entries {
		if m, err := s.meta(e.Name()); err == nil && !strings.HasSuffix(e.Name(), ".tmp") {
			all = append(all, &m.SnapshotMeta)
		}
	}
	slices.SortFunc(all, func(a, b *raft.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
	})
	return all, nil
}

// Open implements raft.SnapshotStore. It verifies the checksum, so that damage is not taken for a newer version.
func (s readOnlySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, err := s.meta(id)
	raw, unread := os.ReadFile(filepath.Join(s.dir, id, "state.bin"))
	sum := binary.BigEndian.AppendUint64(nil, crc64.Checksum(raw, crc64.MakeTable(crc64.ECMA)))
	err = cmp.Or(err, unread)
	if err == nil && !bytes.Equal(sum, m.CRC) {
		err = errors.New("wrong checksum")
	}
	return &m.SnapshotMeta, io.NopCloser(bytes.NewReader(raw)), err
}
