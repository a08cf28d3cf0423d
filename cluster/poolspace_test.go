package cluster

import (
	"testing"

	"pgregory.net/rapid"
)

// Equal amounts must be equal strings, whatever the order of the additions.
func TestPoolSpaceIsCanonical(t *testing.T) {
	names := []string{"a", "ab", "b", "fast"}
	rapid.Check(t, func(t *rapid.T) {
		var got, want PoolSpace
		model := map[string]int64{}
		for range 12 {
			name, bytes := rapid.SampledFrom(names).Draw(t, "name"), rapid.Int64Range(-2, 2).Draw(t, "bytes")
			model[name] -= bytes
			got = got.Plus(SpaceIn(name, bytes), -1)
		}
		for _, name := range names {
			want += SpaceIn(name, model[name])
			if got.In(name) != model[name] {
				t.Fatalf("%s has %d, want %d", name, got.In(name), model[name])
			}
		}
		if got != want || got.Plus(want, -1) != "" {
			t.Fatalf("got %q, want %q", got, want)
		}
	})
}
