package memory

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
)

// Processes fork, write and drop pages between the rounds.
func TestPagesWithOneTagAreEqual(t *testing.T) {
	pairs := 0
	for seed := range uint64(10) {
		r := rand.New(rand.NewPCG(seed, 1))
		c := content{ProcessSpace(1): {}}
		fillPages(r, c[ProcessSpace(1)], 20, 200)
		some := func() map[uint64][]byte { return c[ProcessSpace(1+r.IntN(len(c)))] }
		store := migrateStaged(t, c, newFakeStage(t, 1<<30), 4, func() {
			child := maps.Clone(some())
			c[ProcessSpace(len(c)+1)] = child
			for range 10 {
				fillPages(r, some(), r.Uint64N(220), 1+r.Uint64N(4))
				some()[r.Uint64N(220)] = page()
				delete(some(), r.Uint64N(220))
			}
		})

		seen := map[[2]uint64][]byte{}
		for space, pages := range c {
			for key := range savedTags(t, store, space) {
				own := pages[key[0]]
				if seen[key] == nil {
					seen[key] = own
				} else if pairs++; own != nil && !bytes.Equal(own, seen[key]) {
					t.Fatalf("seed %d: page %d has two contents with the tag %d", seed, key[0], key[1])
				}
			}
		}
	}
	if pairs < 3000 {
		t.Errorf("only %d pages are known to be equal", pairs)
	}
}

// savedTags returns the pairs of a page and its tag.
func savedTags(t *testing.T, store *Store, space Space) map[[2]uint64]bool {
	data, _ := store.dir.ReadFile(fmt.Sprintf("vzequal-%d.img", space.id())) // it may have none
	runs := make([]taggedRun, len(data)/binary.Size(taggedRun{}))
	must(t, binary.Read(bytes.NewReader(data), binary.NativeEndian, runs))
	tags := map[[2]uint64]bool{}
	for _, run := range runs {
		for at := run.First; at < run.End; at++ {
			tags[[2]uint64{at, run.Tag}] = true
		}
	}
	return tags
}
