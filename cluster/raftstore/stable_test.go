package raftstore

import (
	"path/filepath"
	"testing"
	"testing/synctest"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"golang.org/x/sys/unix"
)

// A heartbeat that arrives while the replica is closed must not make raft panic.
func TestTermsAfterClose(t *testing.T) {
	db, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(t.TempDir(), "raft.db")})
	if err != nil {
		t.Fatal(err)
	}
	s := &stableStore{BoltStore: db}
	if err := s.SetUint64([]byte("term"), 7); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	ended, returned := make(chan struct{}), false
	go func() {
		defer close(ended)
		_ = s.SetUint64([]byte("term"), 8)
		returned = true
	}()
	if <-ended; returned {
		t.Error("a term was taken after the end")
	}
}

// On a full or failing disk, writing a term waits, because an error would make raft panic.
func TestTermsWaitForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := []error{unix.ENOSPC, unix.EIO, unix.EROFS}
		tries, returned := 0, false
		if err := retryWhileUnwritable(nil, func() error {
			if tries++; tries < 4 {
				return faults[tries-1]
			}
			return nil
		}); err != nil || tries != 4 {
			t.Errorf("after %d tries: %v", tries, err)
		}
		stop := make(chan struct{})
		go func() {
			_ = retryWhileUnwritable(stop, func() error { return unix.ENOSPC })
			returned = true
		}()
		synctest.Wait()
		close(stop)
		synctest.Wait()
		if returned {
			t.Error("a term that was not written was taken")
		}
	})
}
