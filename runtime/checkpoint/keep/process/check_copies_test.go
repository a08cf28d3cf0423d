package process

import "testing"

func TestTooManyCopiesAreRefused(t *testing.T) {
	for holders, want := range map[int]int{maxCopies + 1: 0, maxCopies + 2: 1} {
		in := &inventory{tasks: []*task{{inner: 1}}, holders: map[string][]holder{"pipe:[1]": make([]holder, holders)}}
		c := checker{inventory: in}
		if err := c.checkCopies(); err != nil || len(c.found) != want {
			t.Errorf("with %d holders, the check finds %v, %v", holders, c.found, err)
		}
	}
}
