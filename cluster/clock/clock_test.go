package clock

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

const year = 365 * 24 * time.Hour

func TestJumpsAndTheirCorrection(t *testing.T) {
	for _, jump := range []time.Duration{year, -year} {
		for _, c := range []struct {
			others, jumps, wrong string
		}{{"b c", "a", "[a]"}, {"b c", "b", "[b]"}, {"b", "a", "[a b]"}, {"b", "b", "[a b]"}} {
			offsets := map[string]time.Duration{}
			clock := New("a", func() time.Time { return shift(time.Now(), offsets["a"]) }, func() bool { return false })
			if clock.Read().Trusted {
				t.Error("it trusts itself before any host has answered")
			}
			for _, offset := range []time.Duration{0, jump, 0} {
				offsets[c.jumps] = offset
				for host := range strings.FieldsSeq(c.others) {
					clock.Observe(host, time.Now().Add(offsets[host]))
				}
				want := c.wrong
				if offset == 0 {
					want = "[]"
				}
				r := clock.Read()
				wrong := fmt.Sprint(slices.Sorted(maps.Keys(clock.Wrong())))
				isRight := agree(r.Now, time.Now()) && agree(clock.Correct(clock.Wall()), time.Now())
				if wrong != want || r.Trusted == strings.Contains(want, "a") || !isRight || r.Latest.Before(r.Now) {
					t.Errorf("%+v with %s: %+v, and %s are wrong", c, offset, r, wrong)
				}
			}
		}
	}
}

func TestClockThatIsWrongFromTheStart(t *testing.T) {
	for _, offset := range []time.Duration{year, -year} {
		clock := New("a", func() time.Time { return shift(time.Now(), offset) }, func() bool { return false })
		clock.Observe("b", time.Now())
		if r := clock.Read(); r.Trusted || time.Until(r.Now) > Tolerance || time.Since(r.Latest) > Tolerance {
			t.Errorf("with %s: %+v", offset, r)
		}
	}
}
