package blockcopy

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
)

// A copy can begin with an exchange of change maps: the sender offers those of its disks, and the receiver answers with
// those of its images. Neither side reads a region for which both have the same tag. Each pass that ends at one
// instant brings the receiver the maps of that instant, without the tags of the regions that it has only in part.

// ErrChangesLost reports that a copy has relied on a change map which no longer holds. The next copy compares
// checksums.
var ErrChangesLost = errors.New("the record of the changed blocks became incomplete during the copy; try again")

// writeMap writes what turns one map of a disk into another. It writes at least one record.
func writeMap(w io.Writer, disk int, size int64, old, now runtime.ChangeMap) error {
	delta := now.Delta(old, size)
	for {
		part := delta[:min(len(delta), batchSize)]
		delta = delta[len(part):]
		if err := (header{kind: kindMap, disk: disk, length: len(part)}).write(w, part); err != nil || len(delta) == 0 {
			return err
		}
	}
}

// deltas collects the records of kindMap, by disk.
type deltas map[int][]byte

// read reads the body of a record.
func (d deltas) read(in io.Reader, h header, sizes []int64) error {
	before := len(d[h.disk])
	if int64(before+h.length) > runtime.MaxDeltaSize(sizes[h.disk]) {
		return fmt.Errorf("the stream has a map of changed blocks that exceeds disk %d", h.disk)
	}
	d[h.disk] = append(d[h.disk], make([]byte, h.length)...)
	return readFull(in, d[h.disk][before:])
}

// senderMap is what a Sender knows about the change maps of one disk. The zero value sends and assumes nothing.
type senderMap struct {
	disk    runtime.MappedReader // nil unless its map was offered
	sent    runtime.ChangeMap    // the last one that the receiver has got
	copied  runtime.ChangeMap    // as the last round began; the receiver has each region that keeps its tag
	assumed runtime.Extents      // the receiver has sent no checksums for these
	unread  runtime.Extents      // nor for these, which were free at the offer
	recheck runtime.Extents      // their tags count as unknown in the first round
	relied  bool                 // a region was left out because of its tag
	omitted runtime.Extents      // free blocks that the receiver lacks; it gets no tags for their regions
	sample  runtime.Extents      // the receiver sends their checksums in any case
	peeked  *runtime.Changes     // no round has seen them yet
}

// peek returns the changes of a disk, and leaves them to the next call of take.
func (m *senderMap) peek(d runtime.DiskReader) (runtime.Changes, error) {
	c, err := m.take(d)
	m.peeked = &c
	return c, err
}

// take returns the changes of a disk that no round has seen.
func (m *senderMap) take(d runtime.DiskReader) (runtime.Changes, error) {
	c, err := d.Changes()
	if earlier := m.peeked; earlier != nil {
		c.Extents = slices.Concat(earlier.Extents, c.Extents)
		if !c.All {
			c.Unused = slices.Concat(earlier.Unused, c.Unused)
		}
		c.All = c.All || earlier.All
		c.Busy = c.Busy || earlier.Busy
	}
	m.peeked = nil
	return c, err
}

// cheapParts returns those unused parts of a disk that fill at most half of their region. They are sent too, so that
// the regions of an old disk, most of which have a few free blocks, need not be compared by the next copy.
func cheapParts(unused runtime.Extents) runtime.Extents {
	bytes := map[int64]int64{} // by the start of the region
	for _, e := range unused.Merged() {
		for start := e.Start - e.Start%runtime.RegionSize; start < e.End; start += runtime.RegionSize {
			bytes[start] += min(e.End, start+runtime.RegionSize) - max(e.Start, start)
		}
	}
	var costly runtime.Extents
	for start, count := range bytes {
		if count > runtime.RegionSize/2 {
			costly = append(costly, runtime.Extent{Start: start, End: start + runtime.RegionSize})
		}
	}
	return unused.Without(costly)
}

// now returns the map of the disk.
func (m *senderMap) now() (runtime.ChangeMap, error) {
	if m.disk == nil {
		return runtime.ChangeMap{}, nil
	}
	now := m.disk.ChangeMap()
	if m.relied && !now.Continues(m.copied) {
		return now, ErrChangesLost
	}
	return now, nil
}

// changes returns what a round must send of a disk. Known lists the parts for which the receiver has a checksum.
func (m *senderMap) changes(d runtime.DiskReader, known func() runtime.Extents) (runtime.Changes, error) {
	before, err := m.now()
	if err != nil {
		return runtime.Changes{}, err
	}
	c, err := m.take(d)
	if err != nil {
		return c, err
	}
	if c.All {
		after, err := m.now()
		if err != nil {
			return c, err
		}
		unchanged := after.Same(m.copied, d.Size())
		if m.hasLargeNewHoles(c, unchanged) {
			return c, errTrimmed
		}
		m.relied = m.relied || len(unchanged) > 0
		if m.disk != nil {
			c.Extents = slices.Concat(c.Extents, cheapParts(c.Unused))
			m.omitted = slices.Concat(m.omitted, c.Unused.Without(unchanged)).Merged()
		}
		c.Extents = slices.Concat(c.Extents, m.unread.Without(c.Unused)) // they may be holes in use now
		// The receiver may have data where the disk has a hole.
		c.Extents = slices.Concat(c.Extents, known(), m.assumed).Without(unchanged)
	}
	if !c.All && m.disk != nil {
		m.omitDiscarded(c.Unused)
	}
	if len(m.omitted) > 0 && len(c.Extents) > 0 {
		m.omitted = m.omitted.Without(c.Extents)
	}
	m.copied = before
	return c, nil
}

// isAssumed reports whether the receiver has left out the checksum for an offset.
func (m *senderMap) isAssumed(offset int64) bool {
	return covers(m.assumed, offset) || covers(m.unread, offset)
}

// covers reports whether one of some sorted extents has an offset.
func covers(sorted runtime.Extents, offset int64) bool {
	i, _ := slices.BinarySearchFunc(sorted, offset, func(e runtime.Extent, offset int64) int {
		if e.End <= offset {
			return -1
		}
		return 1
	})
	return i < len(sorted) && sorted[i].Start <= offset
}

// receiverMap is the change map of an image that is being written. The zero value keeps none.
type receiverMap struct {
	record   runtime.CopyRecord // nil if the image has none
	has      runtime.ChangeMap  // of the image
	offered  runtime.ChangeMap  // the last one of the sender
	sample   runtime.Extents    // that the sender has asked for
	unused   runtime.Extents    // the sender wants no checksums for these
	unsealed bool
}

// ErrChanged ends a copy, because its checksums and maps no longer describe the image.
var ErrChanged = errors.New("another program has changed the copy of a disk; the next attempt compares all of it")

// check fails if the image has lost the map that it should have.
func (m *receiverMap) check(found runtime.ChangeMap) error {
	if found.IsZero() && !m.has.IsZero() {
		m.has = found
		return ErrChanged
	}
	return nil
}

// unseal must precede each change of the image.
func (m *receiverMap) unseal() error {
	if m.record == nil || m.unsealed {
		return nil
	}
	had, err := m.record.Unseal()
	if err == nil {
		err = m.check(had)
	}
	m.unsealed = err == nil
	return err
}

// touch must precede each write of the image.
func (m *receiverMap) touch(offset int64, length int) error {
	err := m.unseal()
	m.has = m.has.With(runtime.Extents{{Start: offset, End: offset + int64(length)}}, 0)
	return err
}

// seal follows the last change of the image, or of a pass.
func (m *receiverMap) seal() {
	if m.record != nil && m.unsealed {
		m.record.Seal(m.has)
		m.has = m.record.Map() // a host may keep only seals
		m.unsealed = false
	}
}

// save seals the image, and makes the seal durable.
func (m *receiverMap) save() {
	m.seal()
	if m.record != nil {
		m.record.Save()
	}
}

// forget follows a write that may not have reached the disk. The image gets no map again.
func (m *receiverMap) forget() {
	if m.record != nil {
		m.record.Forget()
	}
	m.record = nil
	m.has = runtime.ChangeMap{}
}
