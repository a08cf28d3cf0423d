package memory

import (
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"slices"
)

// equals remembers which stored pages are copies of each other, so that the restore need not compare a child's pages
// with its parent's. Pages with the same number and the same tag have the same content. A nil equals remembers nothing.
type equals struct {
	tags map[Space]*table[uint64]
	last uint64 // the newest tag
}

func (e *equals) of(space Space) *table[uint64] {
	if e.tags[space] == nil {
		e.tags[space] = newTable[uint64]()
	}
	return e.tags[space]
}

// forget must precede every write of a record's pages.
func (e *equals) forget(r record) {
	if e == nil || e.tags[r.space] == nil {
		return
	}
	own := e.tags[r.space]
	for i := range uint64(r.n) {
		if tags := own.from(r.page + i); tags != nil {
			tags[0] = 0
		}
	}
}

// remember follows the write of a record's pages.
func (e *equals) remember(r record) {
	if e == nil || r.kind != recCopy || r.space.Shared() {
		return
	}
	e.last++
	from, to := e.of(r.from), e.of(r.space)
	for page := r.page; page < r.page+uint64(r.n); page++ {
		if from.get(page) == 0 {
			from.set(page, e.last)
		}
		to.set(page, from.get(page))
	}
}

// taggedRun is an element of the file that vz-workers-equal.c reads.
type taggedRun struct{ First, End, Tag uint64 }

// runs returns the tagged pages of a space in ascending order.
func (e *equals) runs(space Space) (runs []taggedRun) {
	leaves := e.of(space).leaves
	for _, at := range slices.Sorted(maps.Keys(leaves)) {
		for i, tag := range leaves[at] {
			page := at*leafPages + uint64(i)
			last := len(runs) - 1
			continues := last >= 0 && runs[last].End == page && runs[last].Tag == tag
			if continues {
				runs[last].End++
			} else if tag != 0 {
				runs = append(runs, taggedRun{page, page + 1, tag})
			}
		}
	}
	return runs
}

// write saves the tags of a process whose pages are final.
func (e *equals) write(images *os.Root, space Space) error {
	if e == nil || e.tags[space] == nil || space.Shared() {
		return nil
	}
	data, _ := binary.Append(nil, binary.NativeEndian, e.runs(space)) // the type has a fixed size
	if err := images.WriteFile(fmt.Sprintf("vzequal-%d.img", space.id()), data, 0o644); err != nil {
		return fmt.Errorf("failed to store memory: %w", err)
	}
	return nil
}
