package memory

import "github.com/zeebo/xxh3"

// Most writes change only a little of a page. When a page is sent again, only the parts whose hashes differ are
// transferred.
const (
	partSize = 1024
	allParts = 1<<(PageSize/partSize) - 1
	maxParts = 10_000 // leaves, with 1 KiB of hashes each; further memory is sent as whole pages
)

// partHashes are the hashes of the target's version of a page. The zero value means unknown.
type partHashes [PageSize / partSize]uint64

// parts holds the partHashes of the pages that were sent.
type parts struct {
	of     map[Space]*table[partHashes]
	left   int // leaves that may still be added
	picked []byte
}

// SendParts makes s send only the changed parts of pages that it has sent before.
func (s *Sender) SendParts() { s.parts = &parts{of: map[Space]*table[partHashes]{}, left: maxParts} }

// changed returns the mask of the parts that the target lacks. It returns 0 if the target needs the whole page or
// nothing.
func (p *parts) changed(s *Sender, r record, page []byte) (changed byte) {
	if p == nil || r.kind == recHave {
		return 0
	}
	t := p.of[r.space]
	if t == nil {
		t = newTable[partHashes]()
		p.of[r.space] = t
	}
	before := t.get(r.page)
	known := before != partHashes{}
	if r.kind != recData { // the stored hashes become stale
		if known {
			t.set(r.page, partHashes{})
		}
		return 0
	}
	mayTrackMore := !s.last && p.left != 0 // nothing is sent after the last pass
	if !known && !mayTrackMore {
		return 0
	}
	var now partHashes
	for i := range now {
		now[i] = xxh3.HashSeed(page[i*partSize:(i+1)*partSize], s.seed)
		if now[i] != before[i] {
			changed |= 1 << i
		}
	}
	if t.set(r.page, now) {
		p.left--
	}
	if !known || changed == allParts {
		return 0
	}
	return changed
}

// pick concatenates the selected parts of pages. The result is valid until the next call.
func (p *parts) pick(pages []byte, which byte) []byte {
	p.picked = p.picked[:0]
	for ; len(pages) > 0; pages = pages[PageSize:] {
		for _, part := range partsOf(pages[:PageSize], which) {
			p.picked = append(p.picked, part...)
		}
	}
	return p.picked
}

// partsOf returns the selected parts of a page.
func partsOf(page []byte, which byte) (found [][]byte) {
	for i := range PageSize / partSize {
		if which>>i&1 != 0 {
			found = append(found, page[i*partSize:(i+1)*partSize])
		}
	}
	return found
}
