package memory

import (
	"errors"
	"fmt"
	"io"
	"os"
	"unsafe"
)

// pass is the state of one incoming pass. The records of a space are contiguous.
type pass struct {
	*Store
	in   io.Reader
	last bool

	space Space // the current space
	done  map[Space]bool
	next  uint64 // lowest page number that may still arrive
	file  *pagesFile
	fresh fresh
	list  []entry // last pass only: the pages of the space
}

// fresh holds new pages that belong between existing ones. They stay in a temporary file until all are known.
type fresh struct {
	file  *os.File
	pages []uint64
}

func (p *pass) apply(r record) error {
	if r.space != p.space {
		if err := p.enter(r.space); err != nil {
			return err
		}
	}
	if r.kind == recOpen {
		return nil
	}
	if r.page < p.next {
		return fmt.Errorf("%w: pages of space %#x do not ascend", ErrProtocol, uint64(r.space))
	}
	p.next = r.page + uint64(r.n)
	data, err := p.content(r)
	if err != nil {
		return err
	}
	for page := r.page; page < p.next; {
		n, err := p.store(r, page, data)
		if err != nil {
			return err
		}
		if page += uint64(n); data != nil {
			data = data[n*PageSize:]
		}
	}
	return nil
}

// content returns the page contents of a record, or nil if it has none.
func (p *pass) content(r record) ([]byte, error) {
	data := p.buf[:int(r.n)*PageSize]
	switch r.kind {
	case recData:
		if _, err := io.ReadFull(p.in, data); err != nil {
			return nil, fmt.Errorf("failed to receive memory: %w", err)
		}
		return data, nil
	case recCopy:
		return data, p.copy(r, data)
	case recPart:
		return data, p.patch(r, data)
	}
	return nil, nil
}

// patch reads stored pages and applies their changed parts.
func (p *pass) patch(r record, data []byte) error {
	for i := range uint64(r.n) {
		at, page := p.file.slots.get(r.page+i), data[i*PageSize:(i+1)*PageSize]
		if at == 0 {
			return fmt.Errorf("%w: parts of page %#x of space %#x, which was never sent", ErrProtocol, r.page+i, uint64(r.space))
		}
		if err := readPages(p.file.file, at-1, page); err != nil {
			return err
		}
		for _, part := range partsOf(page, r.parts) {
			if _, err := io.ReadFull(p.in, part); err != nil {
				return fmt.Errorf("failed to receive memory: %w", err)
			}
		}
	}
	return nil
}

// copy reads pages of another space.
func (p *pass) copy(r record, data []byte) error {
	from := p.files[r.from]
	if from == nil || r.from == r.space {
		return fmt.Errorf("%w: cannot copy pages from space %#x", ErrProtocol, uint64(r.from))
	}
	if _, err := p.open(r.from); err != nil {
		return err
	}
	for i := range uint64(r.n) {
		at := from.slots.get(r.page + i)
		if at == 0 {
			return fmt.Errorf("%w: page %#x of space %#x was never sent", ErrProtocol, r.page+i, uint64(r.from))
		}
		if err := readPages(from.file, at-1, data[i*PageSize:(i+1)*PageSize]); err != nil {
			return err
		}
	}
	return nil
}

// enter finishes the current space and starts the next one.
func (p *pass) enter(space Space) error {
	if err := p.leave(); err != nil {
		return err
	}
	if p.done[space] {
		return fmt.Errorf("%w: space %#x appears twice in a pass", ErrProtocol, uint64(space))
	}
	if err := p.charge(entryCost); err != nil {
		return err
	}
	p.done[space], p.space, p.next = true, space, 0
	var err error
	p.file, err = p.open(space)
	return err
}

// entryCost is the charge for a space, in addition to its pages.
const entryCost = 4096

// leave finishes the pages file of the current space. In the last pass it also writes the pagemap.
func (p *pass) leave() error {
	if p.file == nil {
		return nil
	}
	f, list := p.file, p.list
	if !p.last && len(p.fresh.pages) > 0 {
		f.slots.all(func(page uint64, at uint32) { list = append(list, entry{page: page, at: at - 1}) })
	}
	if len(p.fresh.pages) > 0 || p.last {
		if err := p.arrange(f, list); err != nil {
			return err
		}
	}
	if err := errors.Join(f.file.Truncate(int64(f.end)*PageSize), f.close()); err != nil {
		return fmt.Errorf("failed to store memory: %w", err)
	}
	p.file, p.list, p.space = nil, list[:0], 0
	return nil
}

// close closes all files, including those that were opened to copy pages from.
func (p *pass) close() error {
	var errs []error
	for _, f := range p.files {
		errs = append(errs, f.close())
	}
	if p.fresh.file != nil {
		errs = append(errs, p.fresh.file.Close(), p.dir.Remove(freshName))
	}
	return errors.Join(errs...)
}

// store writes as many pages of r from page on as fit in one write, and returns their number.
func (p *pass) store(r record, page uint64, data []byte) (n int, err error) {
	at := p.file.slots.get(page)
	rest := int(p.next - page)
	if at == 0 {
		n, err = p.add(r, page, rest, data)
		return n, err
	}
	for n = 1; n < rest && p.file.slots.get(page+uint64(n)) == at+uint32(n); {
		n++
	}
	for i := range n {
		p.addToList(r, entry{page: page + uint64(i), at: at - 1 + uint32(i)})
	}
	switch {
	case r.kind == recHave:
		return n, nil
	case data != nil:
		return n, p.file.write(at-1, data[:n*PageSize])
	}
	for i := range n {
		if err := p.file.write(at-1+uint32(i), p.zeros[:]); err != nil {
			return n, err
		}
	}
	return n, nil
}

// addToList lists a page for the pagemap, in the last pass only.
func (p *pass) addToList(r record, e entry) {
	if p.last {
		e.flags = r.flags | pePresent
		p.list = append(p.list, e)
	}
}

// add stores new pages. It appends them if they come after all existing pages.
func (p *pass) add(r record, page uint64, rest int, data []byte) (n int, err error) {
	if r.kind == recHave {
		return 0, fmt.Errorf("%w: page %#x of space %#x was never sent", ErrProtocol, page, uint64(r.space))
	}
	f := p.file
	if f.end > 0 && page < f.last {
		return 1, p.addFresh(r, page, data)
	}
	if f.since >= spareEvery {
		f.end, f.since = f.end+spareSlots, 0
	}
	if f.end > maxSlot-maxRun-spareSlots {
		return 0, fmt.Errorf("%w: a space has too many pages", ErrProtocol)
	}
	first := f.end
	for n < rest { // all are new, because they come after the last page
		if err := p.chargePage(f.slots.set(page+uint64(n), f.end+1)); err != nil {
			return n, err
		}
		p.addToList(r, entry{page: page + uint64(n), at: f.end})
		f.last = page + uint64(n)
		f.end, f.since, n = f.end+1, f.since+1, n+1
	}
	if data == nil {
		return n, nil // leave extends the file, and the hole reads as zeros
	}
	return n, f.write(first, data[:n*PageSize])
}

// chargePage charges for a new page, and for a new table region if grown is set.
func (p *pass) chargePage(grown bool) error {
	cost := int64(PageSize)
	if grown {
		cost += int64(unsafe.Sizeof([regionPages]uint32{}))
	}
	return p.charge(cost)
}

// freshName is the temporary file for fresh pages.
const freshName = "fresh"

// addFresh stores a new page that belongs between existing ones.
func (p *pass) addFresh(r record, page uint64, data []byte) (err error) {
	if p.fresh.file == nil {
		if p.fresh.file, err = p.create(freshName); err != nil {
			return err
		}
	}
	at := uint32(len(p.fresh.pages))
	if err := p.chargePage(at == 0 || p.fresh.pages[at-1]/regionPages != page/regionPages); err != nil {
		return err
	}
	content := p.zeros[:]
	if data != nil {
		content = data[:PageSize]
	}
	p.fresh.pages = append(p.fresh.pages, page)
	p.addToList(r, entry{page: page, at: at, fresh: true})
	return writePages(p.fresh.file, at, content)
}
