package memory

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"testing"
)

// Whenever a page has become zero or ceased to be, the last pass lists it unless it is anonymous and zero, and the
// stage offers no old content for it.
func TestZeroPagesAreLeftOut(t *testing.T) {
	const anonymous, file, count = 4 * regionPages, 64 * regionPages, 3 * regionPages
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 5))
		process, shared := ProcessSpace(1), SharedSpace(9)
		c := content{process: {}, shared: {}}
		areas := []struct {
			space Space
			first uint64
			flags byte
		}{{process, anonymous, peLazy}, {process, file, 0}, {shared, 0, peLazy}}
		for _, a := range areas {
			fillPages(r, c[a.space], a.first, count)
		}

		send := NewSender()
		send.SendParts()
		store, dir := newStore(t, free)
		stage := newFakeStage(t, 1<<30)
		if seed%3 > 0 {
			store.StageIn(stage)
		}
		const passes = 3
		for pass := 1; pass <= passes; pass++ {
			var wire bytes.Buffer
			send.Begin(&wire, pass == passes)
			for _, a := range areas {
				pages := c[a.space]
				for range 4 {
					first, n := a.first+r.Uint64N(count-100), 1+r.Uint64N(100>>(seed%4))
					fillPages(r, pages, first-min(first-a.first, 50), n)
					for i := range n {
						pages[first+i] = page()
					}
				}
				var data []byte
				for i := range uint64(count) {
					data = append(data, pages[a.first+i]...)
				}
				must(t, send.Pages(a.space, a.first, data, pePresent|a.flags))
			}
			must(t, store.Receive(&wire, pass == passes))
		}

		maps.DeleteFunc(c[process], func(at uint64, data []byte) bool { return at < file && startsWithZeroPage(data) })
		c.same(t, dir)
		if used, _ := stage.check(c); seed%3 > 0 && used == 0 {
			t.Errorf("seed %d: nothing was staged", seed)
		}
	}
}

func TestZeroPagesAreNotStaged(t *testing.T) {
	store, _ := newStore(t, free)
	store.StageIn(newFakeStage(t, 1<<30))
	var wire bytes.Buffer
	send := NewSender()
	send.Begin(&wire, false)
	must(t, send.Pages(ProcessSpace(1), 0, make([]byte, 2*regionSize), 0))
	must(t, store.Receive(&wire, false))
	if staged, err := store.Staged(); staged != 0 || err != nil {
		t.Errorf("%d bytes are staged: %v", staged, err)
	}
}
