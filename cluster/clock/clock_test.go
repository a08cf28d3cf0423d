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

func TestLossOfTheOtherHost(t *testing.T) {
	for _, jumps := range []string{"a", "b"} {
		offsets := map[string]time.Duration{}
		alone := false
		clock := New("a", func() time.Time { return shift(time.Now(), offsets["a"]) }, func() bool { return alone })
		clock.Observe("b", time.Now())
		offsets[jumps] = year
		clock.Observe("b", time.Now().Add(offsets["b"]))
		if r := clock.Read(); !agree(r.Latest, clock.Wall()) {
			t.Errorf("after a jump of %s: %+v", jumps, r)
		}
		clock.Forget("b")
		if r := clock.Read(); r.Trusted != (jumps == "b") {
			t.Errorf("after a jump of %s, while b is down: %+v", jumps, r)
		}
		if alone = true; !clock.Read().Trusted {
			t.Errorf("after a jump of %s, a removed host still counts", jumps)
		}
	}
}
