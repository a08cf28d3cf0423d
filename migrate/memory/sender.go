package memory

import (
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/zeebo/xxh3"
)

// Sender sends the pages that the target lacks, in passes. It keeps a 128-bit hash of each page sent, which takes 0.4 %
// of the memory size. The hash has a random seed, so that the container cannot construct collisions.
type Sender struct {
	seed  uint64
	zero  xxh3.Uint128 // hash of a zero page
	known map[Space]*table[xxh3.Uint128]
	w     io.Writer
	last  bool
	now   struct { // last pass only: the pages of the current space
		space  Space
		listed extents
	}
	allowance int // bytes that further hashes may take
	stats     Stats
	twin      twins
	parts     *parts // if nil, whole pages are sent
}

// NewSender returns a Sender for a target that has no pages yet.
func NewSender() *Sender {
	s := &Sender{seed: rand.Uint64(), known: map[Space]*table[xxh3.Uint128]{}, allowance: firstHashes}
	s.zero = s.hash(make([]byte, PageSize))
	return s
}

func (s *Sender) hash(page []byte) xxh3.Uint128 {
	h := xxh3.Hash128Seed(page, s.seed)
	if h == (xxh3.Uint128{}) {
		h.Lo = 1 // the zero value means that the target has no such page
	}
	return h
}

// Begin starts a pass. In the last pass the container is frozen, and every page gets a record.
func (s *Sender) Begin(w io.Writer, last bool) {
	s.w = w
	s.last = last
	s.stats = Stats{}
}

// Stats describes the current pass so far.
func (s *Sender) Stats() Stats { return s.stats }

// Open tells the target in the last pass that a space exists.
func (s *Sender) Open(space Space) error {
	s.enter(space)
	return s.write(record{kind: recOpen, space: space}, nil)
}

// enter starts a space in the last pass. Of the previous space, the target then has only the pages that this pass
// listed.
func (s *Sender) enter(space Space) {
	if !s.last || space == s.now.space {
		return
	}
	if t := s.known[s.now.space]; t != nil {
		t.keep(s.now.listed)
	}
	s.now.space = space
	s.now.listed = s.now.listed[:0]
}

// sent returns the hashes of the target's pages of a space.
func (s *Sender) sent(space Space) *table[xxh3.Uint128] {
	t := s.known[space]
	if t == nil {
		t = newTable[xxh3.Uint128]()
		s.known[space] = t
	}
	return t
}

// Pages sends those of the consecutive pages in data that the target lacks. Flags are CRIU's page flags, for the last
// pass.
func (s *Sender) Pages(space Space, first uint64, data []byte, flags byte) error {
	s.enter(space)
	if s.last {
		s.now.listed.add(extent{first, first + uint64(len(data)/PageSize)})
	}
	t := s.sent(space)
	return s.runs(t, s.parts, space, first, data, flags, func(r record, h xxh3.Uint128) { s.remember(t, r, h) })
}

// The hashes may take firstHashes bytes, and twice the size of a hash for each new page that is no copy.
const (
	firstHashes = 8 << 20
	hashSize    = 16
)

// remember stores the hash of a page that the target has, unless the hashes take too much memory: pages may be widely
// scattered, or be shared by thousands of processes. A page without a hash is sent again whenever it is read.
func (s *Sender) remember(t *table[xxh3.Uint128], r record, h xxh3.Uint128) {
	hashes := t.from(r.page)
	isNew := hashes == nil || hashes[0] == xxh3.Uint128{}
	if isNew && r.kind != recCopy {
		s.allowance += 2 * hashSize
	}
	if hashes != nil {
		hashes[0] = h
	} else if s.allowance > 0 {
		s.allowance -= leafPages * hashSize
		t.set(r.page, h)
	}
}

// Reply writes records for requested pages of a frozen process. The target must not have modified the pages from the
// rounds.
func (s *Sender) Reply(w io.Writer, space Space, first uint64, data []byte) error {
	s.w = w
	s.last = true
	t := s.known[space]
	if t == nil {
		t = newTable[xxh3.Uint128]()
	}
	return s.runs(t, nil, space, first, data, pePresent, func(record, xxh3.Uint128) {})
}

// runs sends consecutive pages in as few records as possible. It calls note with the hash of each page.
func (s *Sender) runs(
	t *table[xxh3.Uint128], parts *parts, space Space, first uint64, data []byte, flags byte,
	note func(record, xxh3.Uint128),
) error {
	n := len(data) / PageSize
	s.stats.Pages += n
	var run record // consecutive pages that share one record
	flush := func(end int) error {
		if run.n == 0 {
			return nil
		}
		if run.kind == recHave && !s.last {
			return nil
		}
		if run.kind != recData && run.kind != recPart {
			return s.write(run, nil)
		}
		s.stats.Sent += int(run.n)
		pages := data[(end-int(run.n))*PageSize : end*PageSize]
		if run.kind == recPart {
			pages = parts.pick(pages, run.parts)
		}
		return s.write(run, pages)
	}
	for i := range n {
		r := record{flags: flags, n: 1, space: space, page: first + uint64(i)}
		page := data[i*PageSize : (i+1)*PageSize]
		h := s.hash(page)
		r.kind, r.from = s.classify(t, r, h)
		r.parts = parts.changed(s, r, page)
		if r.parts != 0 {
			r.kind = recPart
		}
		note(r, h)
		sameEncoding := run.kind == r.kind && run.from == r.from && run.parts == r.parts
		if sameEncoding && run.n > 0 && run.n < maxRun {
			run.n++
			continue
		}
		if err := flush(i); err != nil {
			return err
		}
		run = r
	}
	return flush(n)
}

// Same tells the target in the last pass that consecutive pages are unchanged. Flags are as for Pages.
func (s *Sender) Same(space Space, first, n uint64, flags byte) error {
	s.enter(space)
	s.stats.Pages += int(n)
	s.now.listed.add(extent{first, first + n})
	for n > 0 {
		run := record{kind: recHave, flags: flags, n: uint32(min(n, maxRun)), space: space, page: first}
		if err := s.write(run, nil); err != nil {
			return err
		}
		first += uint64(run.n)
		n -= uint64(run.n)
	}
	return nil
}

// classify chooses the record kind for a page. It searches other spaces at the same address, because a newly forked
// process has its parent's pages there.
func (s *Sender) classify(t *table[xxh3.Uint128], r record, h xxh3.Uint128) (recordKind, Space) {
	known := t.get(r.page)
	switch {
	case known == h:
		return recHave, 0
	case h == s.zero:
		return recZero, 0
	case known != xxh3.Uint128{}:
		return recData, 0
	}
	if twin := s.known[s.twin.of]; twin != nil && s.twin.of != r.space && twin.get(r.page) == h {
		return recCopy, s.twin.of
	}
	if at := (regionKey{r.space, r.page / regionPages}); at != s.twin.searched {
		s.twin.searched = at
		s.twin.misses = 0
	}
	if s.twin.misses < maxMisses {
		for other, pages := range s.known {
			if other != r.space && pages.get(r.page) == h {
				s.twin.of = other
				return recCopy, other
			}
		}
		s.twin.misses++
	}
	return recData, 0
}

// twins remembers the space in which a duplicate page was last found.
type twins struct {
	of       Space
	searched regionKey // the region of the last full search
	misses   int       // failed searches in that region
}

// maxMisses limits the slow searches of all spaces per region. One is not enough, because the parent of a newly forked
// process may have changed the first pages.
const maxMisses = 8

type regionKey struct {
	space  Space
	region uint64
}

func (s *Sender) write(r record, data []byte) error {
	head := r.encode()
	if _, err := s.w.Write(head[:]); err != nil {
		return fmt.Errorf("failed to send memory: %w", err)
	}
	if _, err := s.w.Write(data); err != nil {
		return fmt.Errorf("failed to send memory: %w", err)
	}
	s.stats.Bytes += int64(headerSize + len(data))
	return nil
}
