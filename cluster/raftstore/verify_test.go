package raftstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func openForWriting(t *testing.T, path string) *raftboltdb.BoltStore {
	t.Helper()
	db, err := raftboltdb.New(raftboltdb.Options{
		Path: path, NoSync: true, BoltOptions: &bbolt.Options{NoFreelistSync: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	return db
}

// Whatever happens to the file, Verify either reports it, or the log can be opened, read and written.
func TestVerifyFindsDamage(t *testing.T) {
	dir := t.TempDir()
	path := Config{Dir: dir}.logPath()
	data := func(i uint64) []byte { return bytes.Repeat([]byte{byte(i)}, int(i*i%700)) }
	db := openForWriting(t, path)
	for i := uint64(1); i <= 100; i++ {
		if err := (checkedLog{db}).StoreLog(&raft.Log{Index: i, Term: 1, Data: data(i)}); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(db.SetUint64([]byte(keyTerm), 1), db.Close(), Verify(dir))
	intact, _ := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	random, size, found := rand.New(rand.NewPCG(1, 2)), os.Getpagesize(), 0
	for round := range 600 {
		raw := slices.Clone(intact)
		page := func() []byte { return raw[random.IntN(len(raw)/size)*size:][:size] }
		switch round % 5 {
		case 0:
			raw = raw[:1+random.IntN(len(raw))]
		case 1:
			clear(page())
		case 2:
			copy(page(), page())
		case 3:
			page()[random.IntN(128)] ^= 1 << random.IntN(8)
		case 4:
			page()[random.IntN(size)] ^= 1 << random.IntN(8)
		}
		if err := os.WriteFile(path, raw, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Verify(dir); errors.As(err, new(*DamageError)) {
			found++
			continue
		} else if err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		db := openForWriting(t, path)
		last, _ := db.LastIndex() // a shorter log is left to the mark
		for i := uint64(1); i <= last; i++ {
			var e raft.Log
			if err := db.GetLog(i, &e); err != nil || !bytes.Equal(e.Data, data(i)) {
				t.Fatalf("round %d: entry %d has changed unnoticed: %v", round, i, err)
			}
		}
		if err := errors.Join(db.StoreLog(&raft.Log{Index: last + 1}), db.Close()); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
	}
	if found < 100 {
		t.Errorf("only %d rounds damaged the file", found)
	}
}

func TestVerifyFindsDamagedSnapshot(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(Seed(dir, state.NewState(), cluster.LogPosition{Term: 1, Index: 9}, "host1"),
		Verify(dir)); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
	if err := os.WriteFile(files[0], []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	var damage *DamageError
	if err := Verify(dir); !errors.As(err, &damage) || damage.Path != filepath.Dir(files[0]) {
		t.Errorf("got %v, want the snapshot's directory", err)
	}
}
