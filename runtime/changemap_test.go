package runtime

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// The model of a map is a slice with one tag for each region.
func TestChangeMapAgainstSlices(t *testing.T) {
	const regions = 3*pageRegions + 7
	const size = regions * RegionSize
	first := ChangeMap{}.Completed(size, 1)
	maps := []ChangeMap{{}, first}
	models := [][]Tag{make([]Tag, regions), slices.Repeat([]Tag{first.base}, regions)}
	for range 300 {
		from := rand.IntN(len(maps))
		start := rand.Int64N(size)
		end := min(start+1+rand.Int64N(1<<rand.IntN(30)), size)
		tag := Tag(rand.Uint64N(1<<60) * rand.Uint64N(4)) // some are unknown
		next := maps[from].With(Extents{{Start: start, End: end}}, tag)
		model := slices.Clone(models[from])
		for region := start / RegionSize; region*RegionSize < end; region++ {
			model[region] = tag
		}

		other := rand.IntN(len(maps))
		var want Extents
		for i, tag := range model {
			if tag != 0 && tag == models[other][i] {
				want = append(want, Extent{Start: int64(i) * RegionSize, End: int64(i+1) * RegionSize})
			}
		}
		if got := next.Same(maps[other], size); !slices.Equal(got, want.Merged()) {
			t.Fatalf("the same parts are %v, not %v", got, want.Merged())
		}
		delta := next.Delta(maps[other], size)
		applied, err := maps[other].Apply(delta, size)
		if err != nil || int64(len(delta)) > MaxDeltaSize(size) {
			t.Fatalf("a delta of %d bytes: %v", len(delta), err)
		}
		for i, tag := range model {
			if applied.tag(int64(i)) != tag {
				t.Fatalf("after a delta, region %d has the tag %d, not %d", i, applied.tag(int64(i)), tag)
			}
		}
		maps = append(maps, next)
		models = append(models, model)
	}
}

func TestApplyRefusesABadDelta(t *testing.T) {
	const size = 8 * RegionSize
	delta := ChangeMap{}.Completed(size, 1).With(Extents{{Start: size - 1, End: size}}, 2).Delta(ChangeMap{}, size)
	for name, bad := range map[string][]byte{
		"short": delta[:len(delta)-1], "repeated": append(slices.Clone(delta), delta[8:]...),
	} {
		if _, err := (ChangeMap{}).Apply(bad, size); err == nil {
			t.Errorf("a %s delta was accepted", name)
		}
	}
	if _, err := (ChangeMap{}).Apply(delta, size-RegionSize); err == nil {
		t.Error("a delta for a larger disk was accepted")
	}
}
