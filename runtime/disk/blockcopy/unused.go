package blockcopy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
)

// A free region is not sent, so its copy has no tag. The offer names such regions, and the receiver does not read them.
// It would otherwise read all free space of a logical volume at every exchange, because a device has no holes.

// wholeRegions returns the regions that lie completely within some extents.
func wholeRegions(extents runtime.Extents) (whole runtime.Extents) {
	const size = runtime.RegionSize
	for _, e := range extents.Merged() {
		inner := runtime.Extent{Start: (e.Start + size - 1) / size * size, End: e.End / size * size}
		if inner.Start < inner.End {
			whole = append(whole, inner)
		}
	}
	return whole
}

// announceUnused writes the part of an offer that names the free regions of a disk. It follows peek.
func (m *senderMap) announceUnused(w io.Writer, index int) error {
	m.unread = wholeRegions(m.peeked.Unused)
	for _, e := range m.unread {
		end := binary.BigEndian.AppendUint64(nil, uint64(e.End))
		if err := (header{kind: kindUnused, disk: index, offset: e.Start, length: len(end)}).write(w, end); err != nil {
			return err
		}
	}
	return nil
}

// readUnused reads the rest of a record of kindUnused, for an image with a size in bytes.
func (m *receiverMap) readUnused(in io.Reader, h header, size int64) error {
	var end [8]byte
	if err := readFull(in, end[:]); err != nil {
		return err
	}
	e := runtime.Extent{Start: h.offset, End: int64(binary.BigEndian.Uint64(end[:]))}
	isOnDisk := e.Start < e.End && e.End <= size
	if !isOnDisk || int64(len(m.unused)) >= size/runtime.RegionSize {
		return fmt.Errorf("the stream names free regions that disk %d cannot have", h.disk)
	}
	m.unused = append(m.unused, e)
	return nil
}

// maxOmitted is the number of omitted extents above which only their regions are kept. A session of syncs lasts months.
const maxOmitted = 4096

// omitDiscarded notes blocks in which the receiver keeps its data. Zeros for them could take as long as a full copy.
func (m *senderMap) omitDiscarded(discarded runtime.Extents) {
	if len(discarded) == 0 {
		return
	}
	m.omitted = append(m.omitted, discarded...)
	if len(m.omitted) > maxOmitted {
		const size = runtime.RegionSize
		for i, e := range m.omitted {
			m.omitted[i] = runtime.Extent{Start: e.Start / size * size, End: (e.End + size - 1) / size * size}
		}
	}
	m.omitted = m.omitted.Merged()
}

var errTrimmed = errors.New("much of a disk was trimmed while it was copied; try again")

// hasLargeNewHoles reports whether a round with All would send gigabytes of zeros, only because the receiver has not
// described those parts. fstrim gives all free space new tags. A new exchange shows where the receiver has holes too.
func (m *senderMap) hasLargeNewHoles(c runtime.Changes, unchanged runtime.Extents) bool {
	const large = 4 << 30 // bytes
	undescribed := slices.Concat(m.assumed, m.unread)
	return undescribed.Without(slices.Concat(unchanged, c.Extents, c.Unused)).Length() > large
}
