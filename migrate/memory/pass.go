package memory

import (
	"errors"
	"fmt"
	"io"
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
	list  []slotRun // last pass only: the pages of the space
}

// slotRun is a run of pages in consecutive slots, counted from zero.
type slotRun struct {
	page  uint64
	at, n uint32
	flags byte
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
	if left := (p.next - 1) / regionPages; !p.last && p.next > 0 && left != (r.page+uint64(r.n))/regionPages {
		defer p.stageRegion(left) // while its pages are still in the page cache
	}
	p.next = r.page + uint64(r.n)
	data, err := p.content(r)
	if err != nil {
		return err
	}
	if data != nil {
		p.equals.forget(r)
	}
	for done := uint32(0); done < r.n; {
		n, err := p.store(r, done, data)
		if err != nil {
			return err
		}
		done += n
	}
	if data != nil {
		p.stage.update(r, data)
		p.equals.remember(r)
	}
	return nil
}

// stageRegion stages a region of the current space, if it is dense enough.
func (p *pass) stageRegion(region uint64) {
	if p.stage.wants(p.space, p.file, region) {
		p.stage.add(p.space, p.file, region)
	}
}

// content returns the page contents of a record, or nil if they are unchanged.
func (p *pass) content(r record) ([]byte, error) {
	data := p.buf[:int(r.n)*PageSize]
	switch r.kind {
	case recData:
		if _, err := io.ReadFull(p.in, data); err != nil {
			return nil, fmt.Errorf("failed to receive memory: %w", err)
		}
		return data, nil
	case recZero:
		clear(data)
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
		at := p.file.slots.get(r.page + i)
		page := data[i*PageSize : (i+1)*PageSize]
		if at == 0 {
			return fmt.Errorf("%w: parts of page %#x of space %#x, which was never sent", ErrProtocol, r.page+i,
				uint64(r.space))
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
	p.done[space] = true
	p.space = space
	p.next = 0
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
	f := p.file
	if p.last {
		if err := p.settle(f); err != nil {
			return err
		}
	}
	if err := errors.Join(f.file.Truncate(int64(f.end)*PageSize), f.close()); err != nil {
		return fmt.Errorf("failed to store memory: %w", err)
	}
	p.file = nil
	p.list = p.list[:0]
	p.space = 0
	return nil
}

// finish ends a complete pass. A round stages the remaining regions.
func (p *pass) finish() error {
	if err := p.leave(); err != nil {
		return err
	}
	if p.last {
		p.stage.offer()
		p.buf.release()
		p.buf = nil
		return nil
	}
	for space, f := range p.files {
		for _, region := range f.slots.regions() {
			if !p.stage.wants(space, f, region) {
				continue
			}
			if _, err := p.open(space); err != nil {
				return err
			}
			p.stage.add(space, f, region)
		}
		if err := f.close(); err != nil {
			return fmt.Errorf("failed to store memory: %w", err)
		}
	}
	return nil
}

// close closes all files, including those that were opened to copy pages from.
func (p *pass) close() error {
	p.stage.pause()
	var errs []error
	for _, f := range p.files {
		errs = append(errs, f.close())
	}
	return errors.Join(errs...)
}

// store writes as many pages of r after the first done as fit in one write, and returns their number.
func (p *pass) store(r record, done uint32, data []byte) (n uint32, err error) {
	page := r.page + uint64(done)
	isZero := r.kind == recZero
	n = r.n - done
	if r.kind == recHave {
		isZero, n = p.file.zeroRun(page, n)
	}
	isAnonymous := r.flags&peLazy != 0 && !r.space.Shared()
	if p.last && isZero && isAnonymous {
		return n, nil // a page that is not listed reads as zeros, whatever its slot or the stage still holds
	}

	at, n := p.file.locate(page, n)
	isNew := at == 0
	if !isNew {
		at--
	} else if r.kind == recHave {
		return 0, fmt.Errorf("%w: page %#x of space %#x was never sent", ErrProtocol, page, uint64(r.space))
	} else if at, err = p.allocate(page, n); err != nil {
		return 0, err
	}
	if !r.space.Shared() {
		p.file.markZeros(page, n, isZero)
	}
	if p.last {
		p.list = appendSlotRun(p.list, slotRun{page, at, n, r.flags | pePresent})
	}
	isHole := r.kind == recZero && isNew // leave extends the file, and the hole reads as zeros
	if r.kind == recHave || isHole {
		return n, nil
	}
	return n, p.file.write(at, data[done*PageSize:][:n*PageSize])
}

func appendSlotRun(list []slotRun, e slotRun) []slotRun {
	if len(list) > 0 {
		if l := &list[len(list)-1]; l.page+uint64(l.n) == e.page && l.at+l.n == e.at && l.flags == e.flags {
			l.n += e.n
			return list
		}
	}
	return append(list, e)
}

// allocate appends slots for consecutive new pages and returns the first.
func (p *pass) allocate(page uint64, n uint32) (uint32, error) {
	f := p.file
	cost := int64(n) * PageSize
	if f.end > maxSlot-n {
		return 0, fmt.Errorf("%w: a space has too many pages", ErrProtocol)
	}
	if f.slots.from(page) == nil {
		cost += int64(unsafe.Sizeof([leafPages]uint32{}))
	}
	if err := p.charge(cost); err != nil {
		return 0, err
	}
	f.assign(page, f.end, n)
	f.end += n
	return f.end - n, nil
}

// settle writes the pagemap of the current space, and forgets the pages that the last pass has not listed.
func (p *pass) settle(f *pagesFile) error {
	if !p.scattered {
		if err := p.sort(f); err != nil {
			return err
		}
	}
	p.stage.settle(p.space, p.list)
	f.slots = newTable[uint32]()
	for _, e := range p.list {
		f.assign(e.page, e.at, e.n)
	}
	if err := p.equals.write(p.dir, p.space); err != nil {
		return err
	}
	return writePagemap(p.dir, p.space.image(), f.number, p.list, p.scattered)
}

// sort rewrites a pages file with only the listed pages in ascending order, for a restore without a stage.
func (p *pass) sort(f *pagesFile) error {
	end := uint32(0)
	sorted := true
	for _, e := range p.list {
		sorted = sorted && e.at == end
		end += e.n
	}
	f.end = end
	if sorted {
		return nil
	}

	old := f.file
	name := fmt.Sprintf("pages-%d.img", f.number)
	defer old.Close()
	f.file = nil
	end = 0
	if err := p.dir.Remove(name); err != nil {
		return fmt.Errorf("failed to store memory: %w", err)
	}
	if _, err := p.open(p.space); err != nil {
		return err
	}
	for i, e := range p.list {
		p.list[i].at = end
		for done := uint32(0); done < e.n; done += maxRun {
			data := p.buf[:min(e.n-done, maxRun)*PageSize]
			if err := readPages(old, e.at+done, data); err != nil {
				return err
			}
			if err := f.write(end+done, data); err != nil {
				return err
			}
		}
		end += e.n
	}
	return nil
}
