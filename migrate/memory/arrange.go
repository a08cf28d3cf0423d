package memory

import (
	"cmp"
	"errors"
	"slices"
)

// entry is a page and its slot, in the pages file or in the file of fresh pages.
type entry struct {
	page  uint64
	at    uint32
	fresh bool
	flags byte
}

// arrange puts the listed pages into the file in ascending order. In the last pass it also writes the pagemap. A page
// moves only if new pages before it need its slot; the shift ends at the next free slot.
func (p *pass) arrange(f *pagesFile, list []entry) error {
	if !p.last {
		for i, page := range p.fresh.pages {
			list = append(list, entry{page: page, at: uint32(i), fresh: true})
		}
		slices.SortFunc(list, func(a, b entry) int { return cmp.Compare(a.page, b.page) })
	}
	where, end := newTable[uint32](), uint32(0)
	var moves []shift
	for i, e := range list {
		at := max(e.at, end)
		if e.fresh {
			at = end
		}
		if e.fresh || at != e.at {
			moves = append(moves, shift{from: e.at, to: at, fresh: e.fresh})
		}
		list[i].at, list[i].fresh = at, false
		where.set(e.page, at+1)
		end = at + 1
		f.last = e.page
	}
	if err := p.shift(f, moves); err != nil {
		return err
	}
	f.slots, f.end = where, end
	p.fresh.pages = p.fresh.pages[:0]
	if !p.last {
		return nil
	}
	return p.write(f, list)
}

// shift is the move of a page to a new slot. Within the pages file, pages move only toward the end.
type shift struct {
	from, to uint32
	fresh    bool
}

func (s shift) follows(before shift) bool {
	return s.fresh == before.fresh && s.from == before.from+1 && s.to == before.to+1
}

// shift moves pages, starting with the last, whose old slot the previous page may need.
func (p *pass) shift(f *pagesFile, moves []shift) error {
	for len(moves) > 0 {
		first := len(moves) - 1
		for first > 0 && len(moves)-first < maxRun && moves[first].follows(moves[first-1]) {
			first--
		}
		data := p.buf[:(len(moves)-first)*PageSize]
		from := f.file
		if moves[first].fresh {
			from = p.fresh.file
		}
		if err := errors.Join(readPages(from, moves[first].from, data), f.write(moves[first].to, data)); err != nil {
			return err
		}
		moves = moves[:first]
	}
	return nil
}

// write writes the pagemap of a space. CRIU reads the pages file sequentially, so each unused slot is listed as an
// older version of the next page, which then overwrites it.
func (p *pass) write(f *pagesFile, list []entry) (err error) {
	m, err := createPagemap(p.dir, p.space.image(), f.number)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	end := uint32(0)
	for _, e := range list {
		for ; end < e.at; end++ {
			m.skipSlot(e.page)
		}
		m.add(e.page, 1, e.flags)
		end = e.at + 1
	}
	return nil
}
