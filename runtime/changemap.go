package runtime

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
)

// RegionSize is the unit of a ChangeMap, in bytes.
const RegionSize = 1 << 20

// Tag names the contents of a region of a disk. The zero value means that they are unknown, and equals no tag.
type Tag uint64

// ChangeMap gives each region of a disk a Tag, which is replaced after every write to the region. A copy of the disk
// gets the tag of a region only together with all of its bytes, also those of free blocks. Two copies that have the
// same tag for a region therefore have the same bytes there, whatever their histories are and whichever is newer.
//
// A ChangeMap never changes, so it can be shared. The zero value knows no region.
type ChangeMap struct {
	base  Tag                // of the regions without a page
	pages map[int64]*tagPage // by the index of their first region, divided by pageRegions
}

const pageRegions = 512

type tagPage [pageRegions]Tag

// IsZero reports whether m is the zero value.
func (m ChangeMap) IsZero() bool { return m.base == 0 && len(m.pages) == 0 }

// Completed returns a map in which the unknown regions of the first size bytes have a tag that no map has had.
func (m ChangeMap) Completed(size int64, unused Tag) ChangeMap {
	if m.base == 0 {
		return ChangeMap{base: unused}
	}
	return m.With(Extents{{End: size}}.Without(m.Same(m, size)), unused)
}

// Continues reports whether both maps stem from the same beginning of a disk's tracking.
func (m ChangeMap) Continues(other ChangeMap) bool { return m.base != 0 && m.base == other.base }

func (m ChangeMap) tag(region int64) Tag {
	if page := m.pages[region/pageRegions]; page != nil {
		return page[region%pageRegions]
	}
	return m.base
}

// run is a sequence of regions with one tag.
type run struct {
	first, count int64
	tag          Tag
}

// With returns a map in which the regions that overlap some extents have another tag.
func (m ChangeMap) With(extents Extents, tag Tag) ChangeMap {
	runs := make([]run, len(extents))
	for i, e := range extents {
		first := e.Start / RegionSize
		runs[i] = run{first, regionsIn(e.End) - first, tag}
	}
	return m.withRuns(runs)
}

func regionsIn(bytes int64) int64 { return (bytes + RegionSize - 1) / RegionSize }

func (m ChangeMap) withRuns(runs []run) ChangeMap {
	next := m
	copied := false
	for _, r := range runs {
		for region := r.first; region < r.first+r.count; region++ {
			if next.tag(region) == r.tag {
				continue
			}
			if !copied {
				next.pages = make(map[int64]*tagPage, len(m.pages)+1)
				maps.Copy(next.pages, m.pages)
				copied = true
			}
			index := region / pageRegions
			if next.pages[index] == m.pages[index] {
				next.pages[index] = m.copyPage(index)
			}
			next.pages[index][region%pageRegions] = r.tag
		}
	}
	return next
}

func (m ChangeMap) copyPage(index int64) *tagPage {
	page := new(tagPage)
	for i := range page {
		page[i] = m.tag(index*pageRegions + int64(i))
	}
	return page
}

// Same returns the parts of the first size bytes in which both maps have the same known tag.
func (m ChangeMap) Same(other ChangeMap, size int64) (same Extents) {
	step := int64(1)
	for region := int64(0); region < regionsIn(size); region += step {
		step = 1
		if index := region / pageRegions; m.pages[index] == nil && other.pages[index] == nil {
			step = pageRegions
		}
		if tag := m.tag(region); tag == 0 || tag != other.tag(region) {
			continue
		}
		part := Extent{Start: region * RegionSize, End: min((region+step)*RegionSize, size)}
		if last := len(same) - 1; last >= 0 && same[last].End == part.Start {
			same[last].End = part.End
		} else {
			same = append(same, part)
		}
	}
	return same
}

// runSize is the size of an encoded run: four bytes each for its first region and its length, and the tag.
const runSize = 16

// MaxDeltaSize returns the most bytes that Delta returns for a disk with a size in bytes.
func MaxDeltaSize(size int64) int64 { return 8 + runSize*regionsIn(size) }

// Delta encodes what Apply needs to turn an older map into m, for a disk with a size in bytes. It returns nothing if
// the maps are equal. The delta from the zero map encodes the whole map.
func (m ChangeMap) Delta(old ChangeMap, size int64) []byte {
	rebased := old.base != m.base
	if rebased {
		old = ChangeMap{base: m.base}
	}
	var changed []int64
	for index, page := range m.pages {
		if page != old.pages[index] {
			changed = append(changed, index)
		}
	}
	for index := range old.pages {
		if m.pages[index] == nil {
			changed = append(changed, index)
		}
	}
	slices.Sort(changed)

	var runs []run
	for _, index := range changed {
		for region := index * pageRegions; region < min((index+1)*pageRegions, regionsIn(size)); region++ {
			if tag := m.tag(region); tag != old.tag(region) {
				runs = appendRegion(runs, region, tag)
			}
		}
	}
	if len(runs) == 0 && !rebased {
		return nil
	}
	delta := binary.BigEndian.AppendUint64(nil, uint64(m.base))
	for _, r := range runs {
		delta = binary.BigEndian.AppendUint32(delta, uint32(r.first))
		delta = binary.BigEndian.AppendUint32(delta, uint32(r.count))
		delta = binary.BigEndian.AppendUint64(delta, uint64(r.tag))
	}
	return delta
}

func appendRegion(runs []run, region int64, tag Tag) []run {
	if len(runs) > 0 {
		if last := &runs[len(runs)-1]; last.tag == tag && last.first+last.count == region {
			last.count++
			return runs
		}
	}
	return append(runs, run{region, 1, tag})
}

// Apply returns the map that results from a Delta. It refuses a delta that is malformed or exceeds the size in bytes.
func (m ChangeMap) Apply(delta []byte, size int64) (ChangeMap, error) {
	if len(delta) == 0 {
		return m, nil
	}
	if len(delta)%runSize != 8 {
		return ChangeMap{}, errors.New("the map of changed blocks has an invalid length")
	}
	if base := Tag(binary.BigEndian.Uint64(delta)); base != m.base {
		m = ChangeMap{base: base}
	}
	var runs []run
	var end int64
	for b := range slices.Chunk(delta[8:], runSize) {
		r := run{
			first: int64(binary.BigEndian.Uint32(b)), count: int64(binary.BigEndian.Uint32(b[4:])),
			tag: Tag(binary.BigEndian.Uint64(b[8:])),
		}
		if r.first < end || r.first+r.count > regionsIn(size) {
			return ChangeMap{}, errors.New("the map of changed blocks is out of order or exceeds its disk")
		}
		end = r.first + r.count
		runs = append(runs, r)
	}
	return m.withRuns(runs), nil
}
