package worker

import (
	"context"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
)

// Admissions is the queue of containers that need memory to start. Package reconcile adds to it, and package sleep
// serves it. The reconciler therefore needs no link to the sleep.Keeper, which is built on top of it.
type Admissions struct{ requests chan *admission }

// admission is one request and its answer.
type admission struct {
	container *cluster.Container
	answered  chan struct{} // closed by Serve when done and err are set
	done      func()
	err       error
}

// NewAdmissions returns an empty queue.
func NewAdmissions() *Admissions { return &Admissions{requests: make(chan *admission)} }

// Request sets the host's memory aside for the start of c until done is called, which is also due after an error. It
// waits for Serve to take the request until ctx ends.
func (q *Admissions) Request(ctx context.Context, c *cluster.Container) (done func(), err error) {
	a := &admission{container: c, answered: make(chan struct{})}
	select {
	case q.requests <- a:
	case <-ctx.Done():
		return func() {}, ctx.Err()
	}

	<-a.answered
	return a.done, a.err
}

// Serve answers requests with admit until ctx ends. The calls are concurrent, because one may wait for a checkpoint.
func (q *Admissions) Serve(ctx context.Context, admit func(context.Context, *cluster.Container) (func(), error)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case a := <-q.requests:
			calls.Go(func() {
				a.done, a.err = admit(ctx, a.container)
				close(a.answered)
			})
		}
	}
}
