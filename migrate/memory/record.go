package memory

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// recordKind is the first byte of a record.
//
// A pass is a sequence of records. Each has a header of headerSize bytes: kind, CRIU's flags, part mask, one unused
// byte, page count, space, first page number, and the space to copy from. The pages of a space ascend within a pass.
type recordKind byte

const (
	recOpen recordKind = iota + 1 // last pass only: the space exists, even if it has no pages
	recData                       // the pages follow
	recZero                       // the pages are all zeros
	recHave                       // last pass only: the pages are unchanged since a round
	recCopy                       // the pages equal those with the same numbers in another space
	recPart                       // the changed parts of the pages follow
)

const headerSize = 32

type record struct {
	kind  recordKind
	flags byte
	n     uint32
	space Space
	page  uint64
	from  Space // for recCopy
	parts byte  // for recPart: one bit for each part that follows
}

func (r record) encode() [headerSize]byte {
	var b [headerSize]byte
	b[0] = byte(r.kind)
	b[1] = r.flags
	b[2] = r.parts
	binary.BigEndian.PutUint32(b[4:], r.n)
	binary.BigEndian.PutUint64(b[8:], uint64(r.space))
	binary.BigEndian.PutUint64(b[16:], r.page)
	binary.BigEndian.PutUint64(b[24:], uint64(r.from))
	return b
}

// readRecord reads and validates a record header. It returns io.EOF at the end of the pass.
func readRecord(in io.Reader) (record, error) {
	var b [headerSize]byte
	if _, err := io.ReadFull(in, b[:]); errors.Is(err, io.EOF) {
		return record{}, io.EOF
	} else if err != nil {
		return record{}, fmt.Errorf("failed to receive memory: %w", err)
	}
	r := record{
		kind: recordKind(b[0]), flags: b[1], parts: b[2], n: binary.BigEndian.Uint32(b[4:]),
		space: Space(binary.BigEndian.Uint64(b[8:])), page: binary.BigEndian.Uint64(b[16:]),
		from: Space(binary.BigEndian.Uint64(b[24:])),
	}
	return r, r.check()
}

func (r record) check() error {
	switch {
	case r.kind < recOpen || r.kind > recPart:
		return fmt.Errorf("%w: record of kind %d", ErrProtocol, r.kind)
	case !r.space.valid():
		return fmt.Errorf("%w: invalid space %#x", ErrProtocol, uint64(r.space))
	case r.kind == recOpen:
		return nil
	case r.n == 0 || r.n > maxRun,
		r.page > maxPage || r.page+uint64(r.n) > maxPage:
		return fmt.Errorf("%w: %d pages starting at page %#x", ErrProtocol, r.n, r.page)
	case (r.kind == recPart) != (r.parts != 0) || r.parts >= allParts:
		return fmt.Errorf("%w: invalid part mask %#x", ErrProtocol, r.parts)
	case r.flags&^(peLazy|pePresent) != 0:
		return fmt.Errorf("%w: pages with flags %#x", ErrProtocol, r.flags)
	}
	return nil
}
