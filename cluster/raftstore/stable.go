package raftstore

import (
	"errors"
	"runtime"
	"sync"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
)

// stableStore keeps terms and votes in the log's file. Raft answers heartbeats on connection goroutines that Shutdown
// does not wait for, and panics if it cannot write a term. A write after Close therefore exits its goroutine without a
// reply, as if the host were already down.
type stableStore struct {
	*raftboltdb.BoltStore
	reserve reserve.Dir
	stop    <-chan struct{} // closed before Close
	mu      sync.RWMutex
	closed  bool
}

// SetUint64 writes a term. It waits while the disk is full or fails, and never returns after Close.
func (s *stableStore) SetUint64(key []byte, value uint64) error {
	write := func() error { return s.write(key, value) }
	return retryWhileUnwritable(s.stop, func() error { return s.reserve.Spend(write) })
}

// retryWhileUnwritable retries write while the disk is full or fails. It exits the goroutine once stop is closed.
func retryWhileUnwritable(stop <-chan struct{}, write func() error) error {
	for {
		err := write()
		diskFails := errors.Is(err, unix.EIO) || errors.Is(err, unix.EROFS)
		if !diskFails && !reserve.IsFull(err) {
			return err
		}
		select {
		case <-stop:
			runtime.Goexit()
		case <-time.After(time.Second):
		}
	}
}

func (s *stableStore) write(key []byte, value uint64) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		runtime.Goexit()
	}
	return s.BoltStore.SetUint64(key, value)
}

// Close waits for writes in progress and closes the file.
func (s *stableStore) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	return s.BoltStore.Close()
}
