package wait

import (
	"context"
	"sync"
)

// Locks has one mutex for each key, such as a CTID. Waiters get a lock in the order of their arrival. A key takes no
// memory while it is unlocked. The zero value is ready to use.
type Locks[K comparable] struct {
	mu    sync.Mutex
	byKey map[K]*keyLock
}

type keyLock struct {
	held  chan struct{} // full while it is locked
	users int           // the holder and the waiters
}

// Lock waits for the lock of a key. Call unlock exactly once.
func (l *Locks[K]) Lock(key K) (unlock func()) {
	unlock, _ = l.LockContext(context.Background(), key) // that context never ends
	return unlock
}

// TryLock takes the lock of a key if it is free.
func (l *Locks[K]) TryLock(key K) (unlock func(), ok bool) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	unlock, err := l.LockContext(ended, key)
	return unlock, err == nil
}

// LockContext is like Lock, but fails with the cause of ctx if that ends during the wait. It always takes a free lock.
func (l *Locks[K]) LockContext(ctx context.Context, key K) (unlock func(), err error) {
	k := l.join(key)
	unlock = func() {
		<-k.held
		l.leave(key, k)
	}
	select {
	case k.held <- struct{}{}:
		return unlock, nil
	default:
	}
	select {
	case k.held <- struct{}{}:
		return unlock, nil
	case <-ctx.Done():
		l.leave(key, k)
		return nil, context.Cause(ctx)
	}
}

func (l *Locks[K]) join(key K) *keyLock {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byKey == nil {
		l.byKey = map[K]*keyLock{}
	}
	if l.byKey[key] == nil {
		l.byKey[key] = &keyLock{held: make(chan struct{}, 1)}
	}
	l.byKey[key].users++
	return l.byKey[key]
}

func (l *Locks[K]) leave(key K, k *keyLock) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k.users--
	if k.users == 0 {
		delete(l.byKey, key)
	}
}
