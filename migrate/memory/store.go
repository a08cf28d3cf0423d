package memory

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
)

// Store writes the passes of a Sender as CRIU images: one pagemap and one pages file per space. A page keeps its slot
// in the file: later passes overwrite changed pages and append new ones.
type Store struct {
	dir       *os.Root
	charge    func(bytes int64) error // called before disk space is used; an error stops the pass
	files     map[Space]*pagesFile
	buf       *runBuffer // nil after the last pass
	scattered bool       // CRIU reads pages files in any order
	stage     stager
	equals    *equals // nil without a stage, because saved memory is edited later
}

// pagesFile holds the pages of one space.
type pagesFile struct {
	number uint32
	slots  *table[uint32] // page -> slot in the file, counted from one
	zeros  *table[bool]   // the pages of a process whose slots hold only zeros
	end    uint32         // slots in use
	file   *os.File       // nil while closed
}

const maxSlot = 1<<31 - 1

// Open returns a Store that writes into the images directory. It calls charge before it uses disk space.
func Open(images string, charge func(bytes int64) error) (*Store, error) {
	dir, err := os.OpenRoot(images)
	if err != nil {
		return nil, fmt.Errorf("failed to store memory: %w", err)
	}
	return &Store{dir: dir, charge: charge, files: map[Space]*pagesFile{}, buf: getBuffer()}, nil
}

// KeepScattered spares the last pass the sorting of the pages files. They then keep pages that no pagemap lists.
func (s *Store) KeepScattered() { s.scattered = true }

// StageIn makes the store also write dense memory to a stage, and implies KeepScattered. Call it before the first pass.
// A failure of the stage fails no pass. Nothing else may change the pages files.
func (s *Store) StageIn(stage runtime.Stage) {
	s.KeepScattered()
	s.equals = &equals{tags: map[Space]*table[uint64]{}}
	s.stage = stager{to: stage, size: stage.Size(), spaces: map[Space]*stagedSpace{}}
}

// Staged returns how many bytes are staged, or why staging has failed. After the last pass, only the bytes that were
// offered to the restore count.
func (s *Store) Staged() (int64, error) {
	if s.buf != nil && s.stage.err == nil {
		return s.stage.used, nil
	}
	return s.stage.offered, s.stage.err
}

// Receive receives one pass. It does not trust the input.
func (s *Store) Receive(in io.Reader, last bool) (err error) {
	if s.buf == nil {
		return fmt.Errorf("%w: a pass after the last one", ErrProtocol)
	}
	p := &pass{Store: s, in: in, last: last, done: map[Space]bool{}}
	defer func() { err = errors.Join(err, p.close()) }()
	for {
		r, err := readRecord(in)
		if errors.Is(err, io.EOF) {
			return p.finish()
		}
		if err != nil {
			return err
		}
		lastPassOnly := r.kind == recOpen || r.kind == recHave
		if lastPassOnly && !last {
			return fmt.Errorf("%w: record of kind %d in a round", ErrProtocol, r.kind)
		}
		if err := p.apply(r); err != nil {
			return err
		}
	}
}

// Close closes the directory.
func (s *Store) Close() error { return s.dir.Close() }

// open opens the file of a space, or creates it.
func (s *Store) open(space Space) (*pagesFile, error) {
	f := s.files[space]
	if f == nil {
		f = &pagesFile{number: uint32(len(s.files) + 1), slots: newTable[uint32](), zeros: newTable[bool]()}
	}
	if f.file != nil {
		return f, nil
	}
	var err error
	if f.file, err = s.create(fmt.Sprintf("pages-%d.img", f.number)); err != nil {
		return nil, err
	}
	s.files[space] = f
	return f, nil
}

func (s *Store) create(name string) (*os.File, error) {
	f, err := s.dir.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, fmt.Errorf("failed to store memory: %w", err)
	}
	return f, nil
}

func (f *pagesFile) close() error {
	if f.file == nil {
		return nil
	}
	err := f.file.Close()
	f.file = nil
	return err
}

// locate returns the slot of a page, counted from one, and how many of at most limit pages follow it in consecutive
// slots. If the slot is 0, the file lacks all of these pages.
func (f *pagesFile) locate(page uint64, limit uint32) (at, n uint32) {
	at = f.slots.get(page)
	step := min(at, 1)
	var absent [leafPages]uint32
	for n < limit {
		slots := f.slots.from(page + uint64(n))
		if slots == nil {
			slots = absent[(page+uint64(n))%leafPages:]
		}
		for _, slot := range slots {
			if n == limit || slot != at+n*step {
				return at, n
			}
			n++
		}
	}
	return at, n
}

// assign records that n consecutive pages are in the slots from at on, counted from zero.
func (f *pagesFile) assign(page uint64, at, n uint32) {
	for n > 0 {
		f.slots.set(page, at+1)
		slots := f.slots.from(page)
		k := min(n, uint32(len(slots)))
		for i := range k {
			slots[i] = at + i + 1
		}
		page += uint64(k)
		at += k
		n -= k
	}
}

// markZeros records whether n consecutive pages hold only zeros.
func (f *pagesFile) markZeros(page uint64, n uint32, zero bool) {
	for end := page + uint64(n); page < end; {
		count := min(end-page, leafPages-page%leafPages)
		if zero {
			f.zeros.set(page, true)
		}
		if marks := f.zeros.from(page); marks != nil {
			for i := range count {
				marks[i] = zero
			}
		}
		page += count
	}
}

// zeroRun reports whether a page is marked as zeros, and for how many of at most limit pages the answer is the same.
func (f *pagesFile) zeroRun(page uint64, limit uint32) (zero bool, n uint32) {
	zero = f.zeros.get(page)
	var unmarked [leafPages]bool
	for n < limit {
		marks := f.zeros.from(page + uint64(n))
		if marks == nil {
			marks = unmarked[(page+uint64(n))%leafPages:]
		}
		for _, mark := range marks {
			if n == limit || mark != zero {
				return zero, n
			}
			n++
		}
	}
	return zero, n
}

// read reads consecutive pages. Those that the file lacks are zero.
func (f *pagesFile) read(page uint64, data []byte) error {
	for len(data) > 0 {
		at, n := f.locate(page, uint32(len(data)/PageSize))
		if at == 0 {
			clear(data[:n*PageSize])
		} else if err := readPages(f.file, at-1, data[:n*PageSize]); err != nil {
			return err
		}
		page += uint64(n)
		data = data[n*PageSize:]
	}
	return nil
}

// write writes consecutive pages. Slots count from zero.
func (f *pagesFile) write(slot uint32, data []byte) error { return writePages(f.file, slot, data) }

func writePages(f *os.File, slot uint32, data []byte) error {
	if _, err := f.WriteAt(data, int64(slot)*PageSize); err != nil {
		return fmt.Errorf("failed to store memory: %w", err)
	}
	return nil
}

// readPages reads consecutive pages. Pages beyond the end of the file are zero.
func readPages(f *os.File, slot uint32, data []byte) error {
	n, err := f.ReadAt(data, int64(slot)*PageSize)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("failed to store memory: %w", err)
	}
	clear(data[n:])
	return nil
}
