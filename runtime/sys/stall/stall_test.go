package stall

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOverdueFunctionBlocksOnlyItsContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Tracker
		answer := make(chan int)
		blocked := func() (int, error) { return <-answer, nil }
		quick := func() (int, error) { return 7, nil }
		for i, do := range []func() (int, error){blocked, quick} {
			if _, err := Run(&g, 101, Timeout, do); !errors.Is(err, ErrStalled) {
				t.Errorf("call %d returned %v", i, err)
			}
		}
		if got, err := Run(&g, 102, Timeout, quick); got != 7 {
			t.Errorf("another container got %d, %v", got, err)
		}

		close(answer)
		synctest.Wait()
		if got, err := Run(&g, 101, Timeout, quick); got != 7 {
			t.Errorf("got %d, %v after the answer", got, err)
		}
	})
}

func TestRunAloneRunsOneFunctionOfAContainerAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Tracker
		var finished atomic.Int64
		var all sync.WaitGroup
		began := time.Now()
		for _, container := range []int{101, 101, 101, 102} {
			all.Go(func() {
				_, _ = RunAlone(&g, container, Timeout, func() (int64, error) {
					time.Sleep(time.Second)
					return finished.Add(1), nil
				})
			})
		}
		all.Wait()
		if took := time.Since(began); took != 3*time.Second || finished.Load() != 4 {
			t.Errorf("%d functions took %v", finished.Load(), took)
		}
	})
}

func TestABlockedCheckDelaysItsLoopOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var loop Loop
		var blocked, other Check[int]
		answer := make(chan int)
		began := time.Now()
		for range 3 {
			if _, done := blocked.Poll(&loop, func() int { return <-answer }); done {
				t.Error("a blocked check is done")
			}
			if got, done := other.Poll(&loop, func() int { return 7 }); got != 7 || !done {
				t.Errorf("another check returned %d, %t", got, done)
			}
		}
		if took := time.Since(began); took != Patience {
			t.Errorf("three passes took %v", took)
		}

		answer <- 8
		loop.Wait()
		if got, done := blocked.Poll(&loop, nil); got != 8 || !done || blocked.Running() {
			t.Errorf("got %d, %t after the answer", got, done)
		}
	})
}
