package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// DamageError reports a file or directory that a replica cannot start from.
type DamageError struct {
	Path  string
	Cause error
}

func (e *DamageError) Error() string { return fmt.Sprintf("%s is damaged (%v)", e.Path, e.Cause) }

// Verify reads a raft directory that no replica has open, and returns a *DamageError if Open must not be called. Both
// bbolt and raft panic on damaged data, also in goroutines of their own. A missing directory is not damaged.
func Verify(dir string) error {
	snapshot, err := verifySnapshots(dir)
	if err != nil {
		return err
	}
	path := Config{Dir: dir}.logPath()
	info, err := os.Stat(path)
	empty := err == nil && info.Size() == 0
	if empty || errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	err = withoutPanic(func() error { return verifyPages(path, readOnly()) })
	if err == nil {
		err = withoutPanic(func() error { return verifyEntries(path, snapshot) })
	}
	var errno unix.Errno
	switch {
	case err == nil:
		return nil
	case errors.Is(err, bolterrors.ErrTimeout),
		errors.As(err, &errno) && !indicatesDamage(errno):
		return fmt.Errorf("failed to open the raft log %s (is another agent using it?): %w", path, err)
	}
	return &DamageError{path, err}
}

// indicatesDamage reports whether a system call has failed because the disk or the file system is damaged.
func indicatesDamage(errno unix.Errno) bool {
	return errno == unix.EIO || errno == unix.EUCLEAN || errno == unix.EBADMSG
}

// withoutPanic turns a panic, or a fault in mapped memory, into an error.
func withoutPanic(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
	}()
	return f()
}

// verifySnapshots returns the index of the latest snapshot, or 0. It checks that snapshot's checksum.
func verifySnapshots(dir string) (uint64, error) {
	if _, err := os.Stat(filepath.Join(dir, "snapshots")); errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, hclog.NewNullLogger())
	if err != nil {
		return 0, fmt.Errorf("failed to open the raft snapshots in %s: %w", dir, err)
	}
	all, err := snapshots.List()
	if err != nil || len(all) == 0 {
		return 0, err
	}
	_, r, err := snapshots.Open(all[0].ID)
	if err != nil {
		return 0, &DamageError{filepath.Join(dir, "snapshots", all[0].ID), err}
	}
	return all[0].Index, r.Close()
}

func readOnly() *bbolt.Options { return &bbolt.Options{ReadOnly: true, Timeout: 5 * time.Second} }

// verifyEntries checks the votes, and that the log is intact and has no gap after the snapshot.
func verifyEntries(path string, snapshot uint64) error {
	db, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: readOnly()})
	if err != nil {
		return err
	}
	defer db.Close()
	for _, key := range []string{keyTerm, keyVoteTerm} {
		if _, err := db.GetUint64([]byte(key)); err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return err
		}
	}
	last, err := db.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	for i := min(snapshot+1, last); i <= last; i++ {
		if err := (checkedLog{db}).GetLog(i, new(raft.Log)); err != nil {
			return fmt.Errorf("log entry %d: %w", i, err)
		}
	}
	return nil
}

// checkedLog stores a checksum with each entry, because bbolt has none for its data.
type checkedLog struct{ raft.LogStore }

func checksum(e *raft.Log) []byte {
	head := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{byte(e.Type)}, e.Index), e.Term)
	return binary.BigEndian.AppendUint32(nil, crc32.Update(crc32.ChecksumIEEE(head), crc32.IEEETable, e.Data))
}

// StoreLog implements raft.LogStore.
func (l checkedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l checkedLog) StoreLogs(entries []*raft.Log) error {
	summed := make([]*raft.Log, len(entries))
	for i, e := range entries {
		summed[i] = new(*e)
		summed[i].Extensions = checksum(e)
	}
	return l.LogStore.StoreLogs(summed)
}

// GetLog implements raft.LogStore. It fails for a damaged entry, so that the damage does not spread to other replicas.
func (l checkedLog) GetLog(index uint64, e *raft.Log) error {
	if err := l.LogStore.GetLog(index, e); err != nil {
		return err
	}
	if e.Index != index || !bytes.Equal(e.Extensions, checksum(e)) {
		return errors.New("wrong checksum")
	}
	e.Extensions = nil
	return nil
}

// verifyPages checks the B+ trees of a bbolt file, as bbolt does in a goroutine when it opens the file for writing.
func verifyPages(path string, options *bbolt.Options) error {
	db, err := bbolt.Open(path, 0o600, options)
	if err != nil {
		return err
	}
	defer db.Close()
	raw, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return db.View(func(tx *bbolt.Tx) error {
		if tx.Size() > int64(len(raw)) {
			return fmt.Errorf("it has %d of %d bytes", len(raw), tx.Size())
		}
		w := pageWalk{
			file: raw[:tx.Size():tx.Size()], size: uint64(db.Info().PageSize), seen: map[uint64]bool{0: true, 1: true},
		}
		return w.page(uint64(tx.Cursor().Bucket().Root()), nil, nil)
	})
}

// Sizes and flags of bbolt's file format.
const (
	pageHeader, pageElement, bucketHeader = 16, 16, 16
	branchPage, leafPage, bucketElement   = 1, 2, 1
)

// pageWalk visits the pages of a bbolt file. An offset outside of its page causes an ordinary, recoverable panic.
type pageWalk struct {
	file []byte
	size uint64 // of a page
	seen map[uint64]bool
}

// page checks a page and the pages below it. Their keys must be at least low, and less than high unless that is nil.
func (w pageWalk) page(id uint64, low, high []byte) error {
	order := binary.NativeEndian
	pages := uint64(len(w.file)) / w.size
	if id >= pages || order.Uint64(w.file[id*w.size:]) != id {
		return fmt.Errorf("page %d is invalid", id)
	}
	end := id + 1 + uint64(order.Uint32(w.file[id*w.size+12:]))
	for i := id; i < end; i++ {
		if i >= pages || w.seen[i] {
			return fmt.Errorf("page %d overlaps another page", id)
		}
		w.seen[i] = true
	}
	return w.node(w.file[id*w.size:end*w.size:end*w.size], low, high)
}

func (w pageWalk) node(p, low, high []byte) error {
	order := binary.NativeEndian
	kind := order.Uint16(p[8:])
	count := int(order.Uint16(p[10:]))
	validBranch := kind == branchPage && count > 0
	if kind != leafPage && !validBranch {
		return errors.New("a page has an invalid type")
	}
	for i := count - 1; i >= 0; i-- { // backwards, because each key limits its predecessor
		e := p[pageHeader+i*pageElement:]
		field := func(n int) uint64 { return uint64(order.Uint32(e[4*n:])) }
		var key, value []byte
		if kind == branchPage {
			key = e[field(0):][:field(1)]
		} else {
			key = e[field(1):][:field(2)]
			value = e[field(1)+field(2):][:field(3)]
		}
		tooLow := len(key) == 0 || bytes.Compare(key, low) < 0
		tooHigh := high != nil && bytes.Compare(key, high) >= 0
		if tooLow || tooHigh {
			return errors.New("its keys are out of order")
		}
		var err error
		switch {
		case kind == branchPage:
			err = w.page(order.Uint64(e[8:]), key, high)
		case field(0)&bucketElement == 0:
		case order.Uint64(value) == 0: // a small bucket is stored in its parent's page
			err = w.node(value[bucketHeader:len(value):len(value)], nil, nil)
		default:
			err = w.page(order.Uint64(value), nil, nil)
		}
		if err != nil {
			return err
		}
		high = key
	}
	return nil
}

// Seed creates a raft directory whose only content is a snapshot of a state at a position, with one voter.
// The name of that voter is also its address.
func Seed(dir string, state *state.State, at cluster.LogPosition, name string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	members := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(name), Address: raft.ServerAddress(name)}}}
	_, encoder := raft.NewInmemTransport("") // it only encodes the addresses of an obsolete field
	sink, err := snapshots.Create(raft.SnapshotVersionMax, at.Index, at.Term, members, at.Index, encoder)
	if err != nil {
		return err
	}
	return snapshot{state}.Persist(sink)
}
