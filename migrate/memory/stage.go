package memory

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// stager keeps a second copy of dense regions in a runtime.Stage, from which the restore takes them without copying. A
// region is a huge page. Once it is staged, every write to the pages file is repeated there.
//
// After the first failure it does nothing more and offers nothing, so the restore reads the images. The zero value
// stages nothing.
type stager struct {
	to       runtime.Stage
	err      error
	spaces   map[Space]*stagedSpace
	used     int64  // bytes in all areas
	end      uint64 // of the private area
	areas    int    // shared areas in use
	charging bool
	size     int64 // of the stage, as of the last wait

	// New regions are written in the background, one after the other. Allocating the memory for one takes about as long
	// as receiving the next, but varies much.
	writes [4]stageWrite
	next   int // the oldest of writes

	// The results of the last pass.
	exact, padded []runtime.StagedRun // padded runs keep pages in memory that the checkpoint does not list
	need          int64               // bytes that the restore needs with the padded runs
	offered       int64
}

// stageWrite is a buffer for one region.
type stageWrite struct {
	data []byte
	done func() error // waits for the write from data; nil if none has started
	size int64        // of the stage after the write
}

type stagedSpace struct {
	area    int
	offsets map[uint64]uint64 // region -> offset in the area
	copied  map[uint64]bool   // regions that are probably shared since a fork, which only CRIU can share again
}

const (
	regionSize = regionPages * PageSize
	// A region is staged if it has minStaged pages. It stays one huge page if it has minWhole pages in the end, which
	// adds at most 3% to the memory in use. Otherwise the kernel splits it, unless that needs more than maxPieces
	// moves.
	minStaged = regionPages / 2
	minWhole  = regionPages - regionPages/32
	maxPieces = 64
	// There are few areas for shared memory, so a segment needs this many pages to get one.
	minShared = 4 * regionPages
	maxShared = 1 << 40 / regionSize // regions of a segment
)

func (s *stager) active() bool { return s.to != nil && s.err == nil }

// wait finishes the writes in the background. It must precede every other use of the stage.
func (s *stager) wait() (ok bool) {
	for i := range s.writes {
		s.finish(&s.writes[(s.next+i)%len(s.writes)])
	}
	return s.err == nil
}

// finish waits for one write.
func (s *stager) finish(w *stageWrite) {
	if w.done != nil {
		s.err = cmp.Or(s.err, w.done())
		s.size = w.size
		w.done = nil
	}
}

func (s *stager) space(space Space) *stagedSpace {
	if s.spaces[space] == nil {
		s.spaces[space] = &stagedSpace{offsets: map[uint64]uint64{}, copied: map[uint64]bool{}}
	}
	return s.spaces[space]
}

// update repeats a write to the pages file in the regions that are staged.
func (s *stager) update(r record, data []byte) {
	if !s.active() {
		return
	}
	in := s.space(r.space)
	end := r.page + uint64(r.n)
	for page := r.page; page < end && s.err == nil; {
		region := page / regionPages
		n := min(end, (region+1)*regionPages) - page
		if offset, ok := in.offsets[region]; ok && s.wait() {
			s.err = s.to.Write(in.area, offset+page%regionPages*PageSize, data[(page-r.page)*PageSize:][:n*PageSize])
		} else if r.kind == recCopy && !r.space.Shared() {
			in.copied[region] = true
		}
		page += n
	}
}

// wants reports whether a region should be staged now.
func (s *stager) wants(space Space, f *pagesFile, region uint64) bool {
	if !s.active() || s.used+regionSize > s.size {
		return false
	}
	in := s.space(space)
	if _, staged := in.offsets[region]; staged || in.copied[region] {
		return false
	}
	if space.Shared() {
		noAreaLeft := in.area == 0 && s.areas == runtime.StageAreas-1
		if f.end < minShared || region >= maxShared || noAreaLeft {
			return false
		}
	}

	n := 0
	for page := region * regionPages; page < (region+1)*regionPages; page += leafPages {
		zeros := f.zeros.from(page)
		for i, at := range f.slots.from(page) {
			isZero := zeros != nil && zeros[i]
			if at != 0 && !isZero {
				n++
			}
		}
	}
	return n >= minStaged
}

// add stages a region from an open pages file. It also writes the missing pages, so that no later write allocates
// memory.
func (s *stager) add(space Space, f *pagesFile, region uint64) {
	if !s.charging {
		s.charging = true
		s.err = s.to.Charge(true)
	}
	w := &s.writes[s.next]
	s.finish(w)
	if w.data == nil {
		w.data = make([]byte, regionSize)
	}
	s.err = cmp.Or(s.err, f.read(region*regionPages, w.data))
	if s.err != nil {
		return
	}
	in := s.space(space)
	offset := region * regionSize
	if !space.Shared() {
		offset = s.end
		s.end += regionSize
	} else if in.area == 0 {
		s.areas++
		in.area = s.areas
	}
	in.offsets[region] = offset
	s.used += regionSize
	area := in.area
	previous := s.writes[(s.next+len(s.writes)-1)%len(s.writes)].done
	s.next = (s.next + 1) % len(s.writes)
	w.done = wait.Async(func() error {
		if previous != nil {
			if err := previous(); err != nil {
				return err
			}
		}
		err := s.to.Write(area, offset, w.data)
		w.size = s.to.Size()
		return err
	})
}

// pause ends the charging at the end of a round, so that this does not add to the downtime.
func (s *stager) pause() {
	s.wait()
	if s.charging {
		s.charging = false
		s.err = errors.Join(s.err, s.to.Charge(false))
	}
}

// piece is a run of pages within a region.
type piece struct{ first, n uint64 }

// settle takes the final pages of a space. Staged pages that are not among them must not reach the container.
func (s *stager) settle(space Space, list []slotRun) {
	if !s.active() {
		return
	}
	in := s.space(space)
	listed := map[uint64][]piece{}
	for _, e := range list {
		s.need += int64(e.n) * PageSize
		end := e.page + uint64(e.n)
		for page := e.page; page < end; {
			region := page / regionPages
			p := piece{page % regionPages, min(end, (region+1)*regionPages) - page}
			if have := listed[region]; len(have) > 0 && have[len(have)-1].first+have[len(have)-1].n == p.first {
				have[len(have)-1].n += p.n
			} else if _, staged := in.offsets[region]; staged {
				listed[region] = append(have, p)
			}
			page += p.n
		}
	}
	for _, region := range slices.Sorted(maps.Keys(in.offsets)) {
		s.settleRegion(space, region, listed[region])
	}
}

func (s *stager) settleRegion(space Space, region uint64, listed []piece) {
	in := s.spaces[space]
	run := func(p piece) runtime.StagedRun {
		return runtime.StagedRun{
			Area: in.area, Owner: space.id(), Length: p.n * PageSize,
			Address: region*regionSize + p.first*PageSize, Offset: in.offsets[region] + p.first*PageSize,
		}
	}
	whole := run(piece{0, regionPages})
	missing := gaps(listed)
	absent := uint64(0)
	for _, p := range missing {
		absent += p.n
	}
	switch {
	case space.Shared() || absent == 0:
		for _, p := range missing {
			s.err = cmp.Or(s.err, s.to.Discard(in.area, run(p).Offset, p.n*PageSize))
		}
		s.exact = appendRun(s.exact, whole)
		return
	case regionPages-absent >= minWhole:
		for _, p := range missing {
			zeros := s.writes[0].data[:p.n*PageSize]
			clear(zeros)
			s.err = cmp.Or(s.err, s.to.Write(in.area, run(p).Offset, zeros))
		}
		s.padded = appendRun(s.padded, whole)
	case len(listed) == 0 || len(listed) > maxPieces:
		return
	default:
		for _, p := range listed {
			s.padded = appendRun(s.padded, run(p))
		}
	}
	s.need += int64(absent) * PageSize
}

// gaps returns the rest of a region.
func gaps(listed []piece) (missing []piece) {
	end := uint64(0)
	for _, p := range append(slices.Clip(listed), piece{regionPages, 0}) {
		if p.first > end {
			missing = append(missing, piece{end, p.first - end})
		}
		end = p.first + p.n
	}
	return missing
}

func appendRun(runs []runtime.StagedRun, r runtime.StagedRun) []runtime.StagedRun {
	if len(runs) > 0 {
		last := &runs[len(runs)-1]
		adjacent := last.Address+last.Length == r.Address && last.Offset+last.Length == r.Offset
		if last.Area == r.Area && last.Owner == r.Owner && adjacent {
			last.Length += r.Length
			return runs
		}
	}
	return append(runs, r)
}

// offer hands the settled runs to the restore. A container that is near its memory limit gets no padded runs.
func (s *stager) offer() {
	if !s.active() {
		return
	}
	runs := s.exact
	if s.need <= s.to.Size() {
		runs = append(runs, s.padded...)
	}
	if s.err = s.to.Offer(runs); s.err != nil {
		return
	}
	for _, r := range runs {
		s.offered += int64(r.Length)
	}
}
