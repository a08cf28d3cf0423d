package runtime

import (
	"math/rand/v2"
	"testing"
)

// TestExtentsAgainstBitmaps compares the set operations with the same operations on bitmaps.
func TestExtentsAgainstBitmaps(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	random := func() (s Extents) {
		for range rng.IntN(6) {
			s = append(s, Extent{rng.Int64N(64), rng.Int64N(64)})
		}
		return s
	}
	bits := func(s Extents) (set uint64) {
		for _, e := range s {
			for i := e.Start; i < e.End; i++ {
				set |= 1 << i
			}
		}
		return set
	}
	for range 10_000 {
		a, b := random(), random()
		rest := a.Without(b)
		if bits(a.Merged()) != bits(a) || bits(rest) != bits(a)&^bits(b) {
			t.Fatalf("%v is merged to %v, and without %v it is %v", a, a.Merged(), b, rest)
		}
		for i, e := range rest {
			if e.Start >= e.End || i > 0 && e.Start <= rest[i-1].End {
				t.Fatalf("%v is not merged", rest)
			}
		}
	}
}
