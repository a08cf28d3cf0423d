package wait

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
)

func TestLockExcludesOnlyItsKey(t *testing.T) {
	var l Locks[int]
	defer l.Lock(1)()
	if _, ok := l.TryLock(1); ok {
		t.Error("a key was locked twice")
	}
	if _, ok := l.TryLock(2); !ok {
		t.Error("another key is not free")
	}
}

func TestWaitersGetTheLockInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Locks[string]
		var order []int
		unlock := l.Lock("web")
		for i := range 3 {
			go func() {
				defer l.Lock("web")()
				order = append(order, i)
			}()
			synctest.Wait()
		}
		unlock()
		synctest.Wait()
		if !slices.Equal(order, []int{0, 1, 2}) {
			t.Errorf("the order is %v", order)
		}
	})
}

func TestAbandonedWaitLeavesNothing(t *testing.T) {
	var l Locks[int]
	unlock := l.Lock(1)
	cause := errors.New("stopped")
	ctx, cancel := context.WithCancelCause(t.Context())
	go cancel(cause)
	if _, err := l.LockContext(ctx, 1); !errors.Is(err, cause) {
		t.Errorf("got %v, want %v", err, cause)
	}
	unlock()
	if len(l.byKey) != 0 {
		t.Errorf("%d keys remain", len(l.byKey))
	}
}
