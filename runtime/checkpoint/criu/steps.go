package criu

import (
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// phase is a point in a dump or a restore. Most phases are notifications, during which CRIU waits for our reply.
type phase int

// step is a row of dumpSteps or restoreSteps. T holds what the steps share.
type step[T any] struct {
	name  string // in errors and in the result of a migration
	start phase
	end   phase // if it is later than start, the step runs in the background until then
	run   func(T) error
}

// runner executes a table of steps. In each phase it goes through the table from the top: it starts the steps that
// start in that phase, and waits for those that end in it. A step can therefore rely on the steps that end in an
// earlier phase, and on those above it that end in the phase in which it starts.
//
// A runner is not safe for concurrent use.
type runner[T any] struct {
	shared  T
	steps   []step[T]
	running []chan error    // by step; nil unless it runs in the background and nothing has waited for it
	took    []time.Duration // by step
	next    phase           // the first phase that has not been reached
	failed  error           // the first error of reach
	late    error           // the errors that wait has collected
}

func newRunner[T any](shared T, steps []step[T]) *runner[T] {
	return &runner[T]{
		shared:  shared,
		steps:   steps,
		running: make([]chan error, len(steps)),
		took:    make([]time.Duration, len(steps)),
	}
}

// reach executes the phases up to p that it has not executed yet. After a step has failed, no step runs or starts any
// more, and every call returns that error.
func (r *runner[T]) reach(p phase) error {
	for ; r.next <= p && r.failed == nil; r.next++ {
		r.failed = r.execute(r.next)
	}
	if r.failed != nil {
		_ = r.wait() // CRIU must not roll back under a running step
	}
	return r.failed
}

func (r *runner[T]) execute(p phase) error {
	for i, s := range r.steps {
		var err error
		switch {
		case s.start == p && s.end == p:
			err = r.call(i)
		case s.start == p:
			result := make(chan error, 1)
			r.running[i] = result
			go func() { result <- r.call(i) }()
		case s.end == p:
			err = r.waitFor(i)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *runner[T]) call(i int) error {
	began := time.Now()
	err := r.steps[i].run(r.shared)
	r.took[i] = time.Since(began)
	if err != nil {
		return fmt.Errorf("step %q: %w", r.steps[i].name, err)
	}
	return nil
}

func (r *runner[T]) waitFor(i int) error {
	if r.running[i] == nil {
		return nil
	}
	err := <-r.running[i]
	r.running[i] = nil
	return err
}

// wait waits for all steps in the background. It returns their errors on every call, but not the error of reach.
func (r *runner[T]) wait() error {
	for i := range r.steps {
		r.late = errors.Join(r.late, r.waitFor(i))
	}
	return r.late
}

// times returns how long each step took. No step may be running.
func (r *runner[T]) times() []runtime.StepTime {
	times := make([]runtime.StepTime, len(r.steps))
	for i, s := range r.steps {
		times[i] = runtime.StepTime{Name: s.name, Took: r.took[i]}
	}
	return times
}
