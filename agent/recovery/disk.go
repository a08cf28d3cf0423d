// Package recovery keeps a host from acting on an outdated view of its cluster, and repairs a cluster that cannot elect
// a leader. It owns the host's cluster epoch, compares epochs and raft logs with the other hosts, sets damaged logs
// aside, and implements 'vzcluster recover'.
//
// The one rule for callers: call Open before raft opens its directory, and start no replica if RaftDir.Fenced is true.
package recovery

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// Paths locates what a host stores about its cluster.
type Paths struct {
	Identity string // directory that is deleted when the host leaves its cluster
	Raft     string // directory
	Applied  string // directory of the reconciler's records, which compare generations with the state
}

// Mark returns the file of the raft log's high-water mark.
func (p Paths) Mark() string { return filepath.Join(p.Identity, "raft-mark") }

// Replaced returns the directory that keeps the raft logs that were damaged or replaced.
func (p Paths) Replaced() string { return p.Raft + "-replaced" }

func (p Paths) record() string { return filepath.Join(p.Identity, "epoch.json") }

// staged returns the raft directory that recover has prepared for an epoch.
func (p Paths) staged(e cluster.Epoch) string { return filepath.Join(p.Replaced(), "next-"+e.ID) }

// record is the durable part of a RaftDir. A running agent only writes the record and restarts; Open does the rest.
type record struct {
	Epoch cluster.Epoch  `json:"epoch"`
	Newer *cluster.Epoch `json:"newer,omitempty"` // an epoch that does not include this host
	// Accepted lists the data that the host had when its state last went back on purpose. It is no evidence of a newer
	// log.
	Accepted []cluster.Stamp `json:"accepted,omitempty"`
	Notice   string          `json:"notice,omitempty"` // why the log was set aside; cleared when the host has a leader
	// random; changes when the host gives up a log that contradicts the cluster's
	Fork string `json:"fork,omitempty"`

	Discard bool `json:"discard,omitempty"` // Open must set the log aside, and clear its mark
	Rewind  bool `json:"rewind,omitempty"`  // Open must delete the records in Paths.Applied
}

// RaftDir is a host's cluster epoch and the condition of its raft directory.
type RaftDir struct {
	Paths
	record record
}

// Create records the epoch of a host that is about to create or join a cluster.
func Create(p Paths, e cluster.Epoch) error {
	if err := os.MkdirAll(p.Identity, 0o700); err != nil {
		return fmt.Errorf("failed to record the cluster epoch: %w", err)
	}
	if err := os.RemoveAll(p.Mark()); err != nil {
		return fmt.Errorf("failed to record the cluster epoch: %w", err)
	}
	return p.save(record{Epoch: e})
}

func (p Paths) save(r record) error {
	raw, _ := json.MarshalIndent(r, "", "\t") // plain values always marshal
	if err := atomicfile.WriteFile(p.record(), raw, 0o600); err != nil {
		return fmt.Errorf("failed to record the cluster epoch: %w", err)
	}
	spare.Keep(p.record())
	return nil
}

// Load reads the host's epoch and changes nothing. A host without a valid record is in the first epoch, and learns of a
// later one from the other hosts.
func Load(p Paths, log *slog.Logger) (*RaftDir, error) {
	d := &RaftDir{Paths: p}
	raw, err := os.ReadFile(p.record())
	if errors.Is(err, fs.ErrNotExist) {
		return d, nil
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the cluster epoch: %w", err)
	}
	if err := json.Unmarshal(raw, &d.record); err != nil {
		log.Error("ignored the damaged record of the cluster epoch", "file", p.record(), "error", err)
		d.record = record{}
	}
	return d, nil
}

// Open calls Load, completes a change of epoch, and sets aside what is damaged in the raft directory.
func Open(p Paths, log *slog.Logger) (*RaftDir, error) {
	if err := spare.Repair(p.record(), json.Valid); err != nil {
		return nil, err
	}
	d, err := Load(p, log)
	if err != nil || d.Fenced() {
		return d, err
	}
	if err := d.finishChange(); err != nil {
		return nil, fmt.Errorf("failed to enter cluster epoch %d: %w", d.record.Epoch.Number, err)
	}
	for {
		var damage *raftstore.DamageError
		if err := raftstore.Verify(p.Raft); !errors.As(err, &damage) {
			return d, err
		}
		kept, err := p.setAside(damage.Path)
		if err != nil {
			return nil, fmt.Errorf("%w, and cannot be moved away; repair the file system: %w", damage, err)
		}
		d.record.Notice = fmt.Sprintf("%v and was moved to %s", damage, kept)
		log.Error("the raft database is damaged; "+
			"this host copies the log from the leader, and if there is none, run 'vzcluster recover'",
			"file", damage.Path, "error", damage.Cause, "moved_to", kept)
		_ = p.save(d.record) // the notice is only for display
	}
}

// finishChange does what the record asks for. Each step can be repeated after a crash.
func (d *RaftDir) finishChange() error {
	r := &d.record
	staged := d.staged(r.Epoch)
	_, err := os.Stat(staged)
	founder := err == nil
	if founder || r.Discard {
		if _, err := d.setAside(d.Raft); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.RemoveAll(d.Mark()); err != nil {
			return err
		}
	}
	if founder {
		if err := rename(staged, d.Raft); err != nil {
			return err
		}
	}
	if !r.Discard && !r.Rewind {
		return nil
	}
	applied, _ := filepath.Glob(filepath.Join(d.Applied, "*.json"))
	for _, file := range applied {
		if err := os.Remove(file); err != nil {
			return err
		}
	}
	r.Discard = false
	r.Rewind = false
	return d.save(*r)
}

// setAside moves a file or directory below Replaced, and returns its new path.
func (p Paths) setAside(path string) (string, error) {
	if err := os.MkdirAll(p.Replaced(), 0o700); err != nil {
		return "", err
	}
	to := filepath.Join(p.Replaced(), time.Now().UTC().Format("20060102-150405.000-")+filepath.Base(path))
	return to, rename(path, to)
}

// rename renames durably.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(from), filepath.Dir(to))
}

// Epoch returns the host's cluster epoch.
func (d *RaftDir) Epoch() cluster.Epoch { return d.record.Epoch }

// Fenced reports whether the host has met a newer epoch that does not include it.
func (d *RaftDir) Fenced() bool { return d.record.Newer != nil }

// Lineage changes whenever this host's state may go back on purpose. For a host that has just joined, it is the epoch's
// ID.
func (d *RaftDir) Lineage() string { return d.record.Epoch.ID + d.record.Fork }

// GossipKeys derives the epoch's gossip keys from the cluster's, so that hosts of other epochs appear to be down.
func (d *RaftDir) GossipKeys(id *trust.Identity) (send, other []byte) {
	return d.gossipKey(id.GossipKey), d.gossipKey(id.OtherGossipKey)
}

func (d *RaftDir) gossipKey(key []byte) []byte {
	if d.record.Epoch.ID == "" || len(key) == 0 {
		return key
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(d.record.Epoch.ID))
	return mac.Sum(nil)
}
