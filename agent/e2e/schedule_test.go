package e2e

import (
	"flag"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Much of an end-to-end test is waiting, so three tests run at once. More would overload two cores. The tests of a
// shared lab take turns, because they may kill its agents or count its containers. They start in source order,
// so each lab has the same history in every run.
//
// The functions that return a lab put the test into a queue. Tests must not call t.Parallel themselves. A test that
// asserts a duration calls runAlone first.
var (
	forBusyBox   = &reusedLab{queue: queue{free: 1, longest: true}}
	forDebian    = &reusedLab{queue: queue{free: 1}}
	ownLabQueue  = &queue{free: 2}
	machineQueue = &queue{free: 3} // a test enters it when it has its turn in one of the others

	scheduled sync.Map // name of a running top-level test -> its *queue; nil if it runs alone
)

// reusedLab is a shared lab. Its first test creates it.
type reusedLab struct {
	queue queue
	once  sync.Once
	lab   *lab.Lab
	err   error
}

// queue is a semaphore that is granted in the order of the requests.
type queue struct {
	mu      sync.Mutex
	free    int
	waiting []chan struct{}

	// The tests of the longest queue pass their turn in machineQueue to each other. Otherwise its last tests run alone.
	longest    bool
	hasMachine bool // only the test that has the turn uses it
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

func (q *queue) hasWaiting() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) > 0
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
func schedule(t *testing.T, q *queue) {
	t.Helper()
	top, _, isSubtest := strings.Cut(t.Name(), "/")
	if first, ok := scheduled.Load(top); ok {
		holdsTurn := first == q || first == (*queue)(nil)
		if q != ownLabQueue && !holdsTurn {
			t.Fatal("a test must ask for its one shared lab before it creates another lab")
		}
		return
	}
	if isSubtest || testenv.Long() {
		return
	}
	scheduled.Store(top, q)

	turn := q.request()
	t.Parallel()
	<-turn
	if !q.hasMachine {
		<-machineQueue.request()
	}

	start := time.Now()
	t.Cleanup(func() { // runs after the test's other cleanups
		t.Logf("ran for %.1f s after its wait in the queue", time.Since(start).Seconds())
		scheduled.Delete(top)
		if q.longest {
			q.hasMachine = q.hasWaiting()
		}
		if !q.hasMachine {
			machineQueue.release()
		}
		q.release()
	})
}
