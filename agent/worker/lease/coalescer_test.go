package lease

import (
	"testing"
	"testing/synctest"
)

func TestCallsDuringARunShareTheNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c coalescer
		runs, release := 0, make(chan struct{})
		for range 30 {
			go c.do("a", func() { runs++; <-release })
		}
		synctest.Wait()
		other := false
		if c.do("b", func() { other = true }); runs != 1 || !other {
			t.Errorf("%d functions run for one key; that of another key has run: %v", runs, other)
		}
		close(release)
		synctest.Wait()
		if c.do("a", func() { runs += 10 }); runs != 12 {
			t.Errorf("the count is %d, want two runs and then the later function", runs)
		}
	})
}
