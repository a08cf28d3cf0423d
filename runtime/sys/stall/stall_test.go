package stall

import (
	"errors"
	"testing"
	"testing/synctest"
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
