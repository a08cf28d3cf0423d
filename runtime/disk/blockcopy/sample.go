package blockcopy

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
)

// The exchange of maps includes a check that does not depend on them. The offer names random chunks that are in use,
// and the receiver sends their checksums even where the maps are equal.

// ErrMapsWrong reports that a copy differs from its disk where their change maps are equal. The disk has a new map
// then, so the next exchange compares everything.
var ErrMapsWrong = errors.New("a copy differs from its disk in blocks that were recorded as equal")

// A sample has one in sampleShare of the chunks in use, and at most maxSample. A full sample misses a difference in 2 %
// of the data once in 176 times.
const (
	sampleShare = 32
	maxSample   = 256
)

// pickSample returns random chunks, each with a probability in proportion to its bytes in use.
func pickSample(used runtime.Extents, size int64) (sample runtime.Extents) {
	total := used.Length()
	if total == 0 {
		return nil
	}
	picks := make([]int64, min(1+total/chunkSize/sampleShare, maxSample))
	for i := range picks {
		picks[i] = rand.Int64N(total)
	}
	slices.Sort(picks)

	var before int64
	for _, e := range used {
		for len(picks) > 0 && picks[0] < before+e.End-e.Start {
			start := (e.Start + picks[0] - before) / chunkSize * chunkSize
			sample = append(sample, runtime.Extent{Start: start, End: min(start+chunkSize, size)})
			picks = picks[1:]
		}
		before += e.End - e.Start
	}
	return sample
}

// requestSample writes the part of an offer that names the sample of a disk.
func (m *senderMap) requestSample(w io.Writer, index int, disk runtime.DiskReader) error {
	changes, err := m.peek(disk)
	if err != nil {
		return err
	}
	m.sample = pickSample(changes.Extents, disk.Size())
	for _, e := range m.sample {
		h := header{kind: kindSample, disk: index, offset: e.Start, length: int(e.End - e.Start)}
		if err := h.write(w, nil); err != nil {
			return err
		}
	}
	return nil
}

// checkSample compares the chunks of a disk's sample that no pass would send. It returns ErrMapsWrong for a difference.
func (s *Sender) checkSample(ctx context.Context, disk int) error {
	m := &s.maps[disk]
	unsent := m.sample.Without(m.sample.Without(m.assumed))
	var different runtime.Extents
	err := s.read(ctx, disk, unsent, chunkSize, func(offset int64, data []byte) error {
		for chunk := range slices.Chunk(data, chunkSize) {
			if s.hasher.sum(chunk) != s.known[disk].get(offset) {
				different = append(different, runtime.Extent{Start: offset, End: offset + chunkSize})
			}
			offset += chunkSize
		}
		return nil
	})
	if err != nil || len(different) == 0 {
		return err
	}
	unchanged := m.disk.ChangeMap().Same(m.copied, s.disks[disk].Size())
	wereAllWritten := slices.Equal(different.Without(unchanged), different.Merged())
	if wereAllWritten {
		return nil
	}
	m.disk.ResetChangeMap() // either map may be the wrong one, and further copies may have it
	return ErrMapsWrong
}
