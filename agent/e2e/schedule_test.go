package e2e

import (
	"flag"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Much of an end-to-end test is waiting, so three tests run at once. More would overload two cores. The tests of a
// shared lab take turns, because they may kill its agents or count its containers. They are assigned to the shared labs
// alternately and start in source order, so each lab has the same history in every run.
//
// The functions that return a lab put the test into a queue. Tests must not call t.Parallel themselves. A test that
// asserts a duration calls runAlone first.
var (
	sharedLabs   = []*reusedLab{{queue: queue{free: 1}}, {queue: queue{free: 1}}}
	ownLabQueue  = &queue{free: 2}
	machineQueue = &queue{free: 3} // a test enters it when it has its turn in one of the others

	sharedLabUsers atomic.Int32
	scheduled      sync.Map // name of a running top-level test -> its *queue; nil if it runs alone
)

// reusedLab is a shared lab. Its first test creates it.
type reusedLab struct {
	queue queue
	once  sync.Once
	lab   *lab.Lab
	err   error
}

// scheduleShared returns the shared lab of a test when it is the test's turn. Tests that run alone use the first one.
func scheduleShared(t *testing.T) *reusedLab {
	t.Helper()
	next := sharedLabs[int(sharedLabUsers.Load())%len(sharedLabs)]
	q := schedule(t, &next.queue)
	if q == ownLabQueue {
		t.Fatal("call sharedLab before any function that creates another lab")
	}
	for _, l := range sharedLabs {
		if q == &l.queue {
			return l
		}
	}
	return sharedLabs[0]
}

// queue is a semaphore that is granted in the order of the requests.
type queue struct {
	mu      sync.Mutex
	free    int
	waiting []chan struct{}
}

// request returns a channel that is closed when it is the caller's turn. The caller must then call release.
func (q *queue) request() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	turn := make(chan struct{})
	if q.free > 0 {
		q.free--
		close(turn)
	} else {
		q.waiting = append(q.waiting, turn)
	}
	return turn
}

func (q *queue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		q.free++
		return
	}
	close(q.waiting[0])
	q.waiting = q.waiting[1:]
}

// liftParallelLimit leaves the limit to the queues. The testing package counts a test that waits in a queue as running.
func liftParallelLimit() error { return flag.Set("test.parallel", "1000") }

// runAlone makes a top-level test run before the queues start, while no other test runs.
func runAlone(t *testing.T) {
	scheduled.Store(t.Name(), (*queue)(nil))
	t.Cleanup(func() { scheduled.Delete(t.Name()) })
}

// schedule returns when it is the test's turn in q. Only the first call of a top-level test has an effect. A test that
// asks for labs only in subtests runs alone. So do all tests of a long run, whose campaigns use the whole machine.
// It returns the queue that the test is in, or nil.
func schedule(t *testing.T, q *queue) *queue {
	t.Helper()
	top, _, isSubtest := strings.Cut(t.Name(), "/")
	if first, ok := scheduled.Load(top); ok {
		return first.(*queue)
	}
	if isSubtest || testenv.Long() {
		return nil
	}
	scheduled.Store(top, q)
	if q != ownLabQueue {
		sharedLabUsers.Add(1)
	}

	turn := q.request()
	t.Parallel()
	<-turn
	<-machineQueue.request()

	start := time.Now()
	t.Cleanup(func() { // runs after the test's other cleanups
		t.Logf("ran for %.1f s after its wait in the queue", time.Since(start).Seconds())
		scheduled.Delete(top)
		machineQueue.release()
		q.release()
	})
	return q
}
