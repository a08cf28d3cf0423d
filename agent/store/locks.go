package store

import (
	"context"
	"sync"
)

// Locks serializes the leader's requests that read a record and commit a value computed from it. Without that, the
// later of two concurrent requests would undo the earlier one. The zero value is ready to use.
type Locks struct {
	held sync.Map // from a key to a channel that is closed on unlock
}

// Lock waits for the lock of the record with a key. It fails only if ctx ends first.
func (l *Locks) Lock(ctx context.Context, key string) (unlock func(), err error) {
	mine := make(chan struct{})
	for {
		other, busy := l.held.LoadOrStore(key, mine)
		if !busy {
			return func() { l.held.Delete(key); close(mine) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
