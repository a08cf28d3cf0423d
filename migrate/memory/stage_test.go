package memory

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// fakeStage checks the rules of runtime.Stage.
type fakeStage struct {
	t        *testing.T
	size     int64
	pages    [runtime.StageAreas]map[uint64][]byte
	charging bool
	failIn   int // calls until one fails; 0: never
	runs     []runtime.StagedRun
}

func newFakeStage(t *testing.T, size int64) *fakeStage {
	s := &fakeStage{t: t, size: size}
	for i := range s.pages {
		s.pages[i] = map[uint64][]byte{}
	}
	return s
}

func (s *fakeStage) fail() error {
	if s.failIn--; s.failIn == 0 {
		return errors.New("criu has exited")
	}
	return nil
}

func (s *fakeStage) Size() int64          { return s.size }
func (s *fakeStage) Close()               {}
func (s *fakeStage) Charge(on bool) error { s.charging = on; return s.fail() }

func (s *fakeStage) Write(area int, offset uint64, data []byte) error {
	if err := s.fail(); err != nil {
		return err
	}
	for page := range slices.Chunk(data, PageSize) {
		if s.pages[area][offset] == nil && !s.charging {
			s.t.Fatalf("a new page at %#x is not charged to the container", offset)
		}
		s.pages[area][offset] = bytes.Clone(page)
		offset += PageSize
	}
	return nil
}

func (s *fakeStage) Discard(area int, offset, length uint64) error {
	for at := offset; at < offset+length; at += PageSize {
		delete(s.pages[area], at)
	}
	return s.fail()
}

func (s *fakeStage) Offer(runs []runtime.StagedRun) error {
	if s.charging {
		s.t.Error("criu is still in the container's cgroup")
	}
	s.runs = runs
	return nil
}

// check compares the offered pages with the final memory. It returns how many of them the memory has, and how many it
// lacks.
func (s *fakeStage) check(c content) (used, padding int) {
	owners := map[uint64]uint64{}
	for _, r := range s.runs {
		space := ProcessSpace(int(r.Owner))
		if r.Area > 0 {
			space = SharedSpace(r.Owner)
		}
		if c[space] == nil || (r.Address-r.Offset)%regionSize != 0 || r.Area > 0 && r.Address != r.Offset {
			s.t.Fatalf("invalid run %+v", r)
		}
		for at := uint64(0); at < r.Length; at += PageSize {
			if region := (r.Offset + at) / regionSize; r.Area == 0 {
				if owner, ok := owners[region]; ok && owner != r.Owner {
					s.t.Fatalf("processes %d and %d have the same huge page", owner, r.Owner)
				}
				owners[region] = r.Owner
			}
			got, want := s.pages[r.Area][r.Offset+at], c[space][(r.Address+at)/PageSize]
			if want != nil {
				used++
			} else if r.Area == 0 {
				want = page()
				padding++
			}
			if !bytes.Equal(got, want) {
				s.t.Fatalf("the staged page at %#x of space %#x is wrong", r.Address+at, space)
			}
		}
	}
	return used, padding
}

func fillPages(r *rand.Rand, pages map[uint64][]byte, first, n uint64) {
	for at := first; at < first+n; at++ {
		pages[at] = page(byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32()), 1)
	}
}

// migrateStaged sends rounds and the last pass, and calls change after each round.
func migrateStaged(t *testing.T, c content, stage *fakeStage, rounds int, change func()) *Store {
	s := NewSender()
	s.SendParts()
	store, dir := newStore(t, free)
	store.StageIn(stage)
	var wire bytes.Buffer
	for range rounds {
		s.Begin(&wire, false)
		must(t, c.round(s))
		must(t, store.Receive(&wire, false))
		change()
	}
	s.Begin(&wire, true)
	_, err := serve(t, c, s)
	must(t, err)
	must(t, store.Receive(&wire, true))
	c.same(t, dir)
	return store
}

// Whatever changes between the rounds, and whenever the stage fails, only final pages are offered.
func TestStagedPagesAreFinal(t *testing.T) {
	total := 0
	for seed := range uint64(8) {
		r := rand.New(rand.NewPCG(seed, 5))
		c := content{ProcessSpace(1): {}, ProcessSpace(7): {}, SharedSpace(99): {}}
		spaces := slices.Sorted(maps.Keys(c))
		for _, space := range spaces {
			fillPages(r, c[space], 700, 2200)
		}
		stage := newFakeStage(t, 1<<30)
		if seed%4 == 3 {
			stage.failIn = 1 + r.IntN(40)
		}
		store := migrateStaged(t, c, stage, 1+r.IntN(3), func() {
			for range 30 {
				pages, first, n := c[spaces[r.IntN(len(spaces))]], r.Uint64N(3500), 1+r.Uint64N(1<<r.IntN(10))
				switch r.IntN(4) {
				case 0:
					maps.DeleteFunc(pages, func(at uint64, _ []byte) bool { return at >= first && at < first+n })
				case 1:
					pages[first], pages[first+1] = page(), page()
				default:
					fillPages(r, pages, first, n)
				}
			}
			if r.IntN(3) == 0 {
				c[ProcessSpace(9)] = maps.Clone(c[ProcessSpace(1)]) // it was forked
			}
		})
		used, padding := stage.check(c)
		if _, err := store.Staged(); (err != nil) != (stage.runs == nil) || padding > used/30 {
			t.Errorf("seed %d: %d pages and %d of padding are offered, and the error is %v", seed, used, padding, err)
		}
		total += used
	}
	if total < 20000 {
		t.Errorf("only %d pages were staged", total)
	}
}

func TestStageStaysWithinItsSize(t *testing.T) {
	for _, tc := range []struct{ regions, used, padding int }{{2, 512, 0}, {3, 2 * 512, 0}, {6, 4*512 - 1, 1}} {
		r, c := rand.New(rand.NewPCG(1, 1)), content{ProcessSpace(1): {}}
		fillPages(r, c[ProcessSpace(1)], 0, 4*regionPages)
		fillPages(r, c[ProcessSpace(1)], 10*regionPages, minStaged-1) // too sparse
		delete(c[ProcessSpace(1)], 5)
		stage := newFakeStage(t, int64(tc.regions)*regionSize)
		migrateStaged(t, c, stage, 1, func() {})
		if used, padding := stage.check(c); used != tc.used || padding != tc.padding ||
			len(stage.pages[0]) > min(tc.regions, 4)*regionPages {
			t.Errorf("%+v: %d pages are staged, and %d are offered with %d of padding", tc, len(stage.pages[0]), used,
				padding)
		}
	}
}
