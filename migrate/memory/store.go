package memory

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// Store writes the passes of a Sender as CRIU images: one pagemap and one pages file per space. The images have no
// parents, so CRIU reads them in large pieces. A pages file is in ascending order from the first round on, with some
// free slots. Later passes overwrite changed pages in place and shift only the pages that block new ones.
type Store struct {
	dir    *os.Root
	charge func(bytes int64) error // called before disk space is used; an error stops the pass
	files  map[Space]*pagesFile
	buf    *runBuffer // nil after the last pass
	zeros  [PageSize]byte
}

// pagesFile holds the pages of one space in ascending order.
type pagesFile struct {
	number uint32
	slots  *table[uint32] // page -> slot in the file, counted from one
	last   uint64         // highest page number, if there is a page
	end    uint32         // slots up to and including the last used one
	since  uint32         // pages since the last free slots
	file   *os.File       // nil while closed
}

// A pages file has spareSlots free slots after about every spareEvery pages.
const (
	spareEvery = 256
	spareSlots = 4
	maxSlot    = 1<<31 - 1
)

// Open returns a Store that writes into the images directory. It calls charge before it uses disk space.
func Open(images string, charge func(bytes int64) error) (*Store, error) {
	dir, err := os.OpenRoot(images)
	if err != nil {
		return nil, fmt.Errorf("failed to store memory: %w", err)
	}
	return &Store{dir: dir, charge: charge, files: map[Space]*pagesFile{}, buf: getBuffer()}, nil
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
			if err := p.leave(); err != nil || !last {
				return err
			}
			s.buf.release()
			s.buf = nil
			return nil
		}
		if err != nil {
			return err
		}
		if (r.kind == recOpen || r.kind == recHave) && !last {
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
		f = &pagesFile{number: uint32(len(s.files) + 1), slots: newTable[uint32]()}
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
