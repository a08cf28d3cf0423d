package standby

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// This file has the kernel of the model: a file system with a few blocks, the tracking of its writes, and the seals and
// marks of images. The images are real files.

const (
	modelBlock = 4096
	maxRegions = 4
	// A region has two blocks in one chunk, and one in another chunk. The first region has only the metadata.
	blocksPerRegion = 3
	maxBlocks       = (maxRegions - 1) * blocksPerRegion
)

// offsetOf returns the offset of the data block with an index.
func offsetOf(block int) int64 {
	within := [blocksPerRegion]int64{modelBlock, 2 * modelBlock, mib / 2}
	return int64(1+block/blocksPerRegion)*mib + within[block%blocksPerRegion]
}

// files is what a guest sees. It is stored in the first block, as the metadata.
type files struct {
	Serial  uint64 // is new after every change
	Regions int64
	Used    [maxBlocks]bool
	Values  [maxBlocks]uint64 // of the used blocks; 0 is a block of zeros
}

func (f *files) size() int64 { return f.Regions * mib }
func (f *files) blocks() int { return int(f.Regions-1) * blocksPerRegion }

// image is what a host knows about one file. It implements runtime.CopyRecord.
type image struct {
	tags      runtime.ChangeMap
	sealed    bool
	saved     bool // the seal outlasts a crash
	broken    bool // the file has changed since it was sealed
	marked    bool
	behind    bool // the file is older than its mark
	untracked bool // the host has crashed since the file was opened
}

func (m *image) Map() runtime.ChangeMap {
	if !m.sealed || m.broken {
		return runtime.ChangeMap{}
	}
	return m.tags
}

func (m *image) Unseal() (runtime.ChangeMap, error) {
	had := m.Map()
	m.Forget()
	return had, nil
}

func (m *image) Seal(tags runtime.ChangeMap) {
	m.tags = tags
	m.sealed = !m.untracked
	m.broken = false
}

func (m *image) Save() { m.saved = m.sealed }

func (m *image) Forget() {
	m.sealed = false
	m.saved = false
	m.broken = false
}

// hostImages holds the images of all hosts by path. It implements Disks.
type hostImages map[string]*image

func (all hostImages) WriteImage(path, _ string, size int64, _ runtime.Space) (runtime.RawImage, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NONBLOCK, 0o600)
	if err != nil {
		return runtime.RawImage{}, err
	}
	if all[path] == nil {
		all[path] = &image{}
	}
	m := all[path]
	m.untracked = false
	resize := func(size int64) error {
		info, err := f.Stat()
		if err != nil || info.Size() == size {
			return err
		}
		m.tags = m.tags.With(runtime.Extents{{Start: min(size, info.Size()), End: max(size, info.Size())}}, 0)
		return f.Truncate(size)
	}
	return runtime.RawImage{File: f, Size: size, Resize: resize, Record: m}, resize(size)
}

func (all hostImages) StatImage(path string) (runtime.ImageInfo, error) {
	info, err := os.Stat(path)
	if err != nil {
		return runtime.ImageInfo{}, err
	}
	return runtime.ImageInfo{Pool: runtime.LocalPool, Size: info.Size()}, nil
}

func (all hostImages) RemoveImages(path string) error {
	delete(all, path)
	return ignoreMissing(os.Remove(path))
}

func (all hostImages) MarkImage(path string) error {
	all[path].marked = true
	all[path].behind = false
	return nil
}

func (all hostImages) VerifyImage(path string) (runtime.Integrity, error) {
	switch m := all[path]; {
	case m == nil:
		return 0, fs.ErrNotExist
	case m.marked && m.behind:
		return runtime.RolledBack, nil
	case m.sealed && m.broken:
		return runtime.Changed, nil
	case !m.sealed:
		return runtime.Unproven, nil
	}
	return runtime.Intact, nil
}

// rename does nothing if there is no image.
func (all hostImages) rename(from, to string) {
	m := all[from]
	if m == nil {
		return
	}
	check(os.Rename(from, to))
	delete(all, from)
	m.marked = false
	all[to] = m
}

// check ends a history after an error that no step expects.
func check(errs ...error) {
	if err := errors.Join(errs...); err != nil {
		panic(err)
	}
}

// mounted is the disk of the owner.
type mounted struct {
	*os.File
	files
	tags    runtime.ChangeMap
	unused  func() uint64 // returns a number that was never used
	readers []*reader
}

func putBlock(f *os.File, offset int64, value uint64) {
	var block [modelBlock]byte
	binary.BigEndian.PutUint64(block[:], value)
	_, err := f.WriteAt(block[:], offset)
	check(err)
}

func getBlock(f *os.File, offset int64) uint64 {
	var value [8]byte
	_, err := f.ReadAt(value[:], offset)
	check(err)
	return binary.BigEndian.Uint64(value[:])
}

// written tracks a write, as the kernel does.
func (d *mounted) written(offset int64) {
	block := runtime.Extent{Start: offset, End: offset + modelBlock}
	d.tags = d.tags.With(runtime.Extents{block}, runtime.Tag(d.unused()))
	for _, r := range d.readers {
		r.pending = append(r.pending, block)
	}
}

// commit writes the metadata.
func (d *mounted) commit() {
	d.Serial = d.unused()
	putBlock(d.File, 0, d.Serial)
	d.written(0)
}

func (d *mounted) write(block int, value uint64) {
	putBlock(d.File, offsetOf(block), value)
	d.written(offsetOf(block))
	d.Used[block] = true
	d.Values[block] = value
	d.commit()
}

// free writes only the metadata, so the block keeps its data.
func (d *mounted) free(block int) {
	d.Used[block] = false
	d.commit()
}

// trim punches a hole. A block that is in use reads as zeros afterwards.
func (d *mounted) trim(block int) {
	check(unix.Fallocate(int(d.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offsetOf(block), modelBlock))
	d.written(offsetOf(block))
	d.Values[block] = 0
	d.commit()
}

// reader implements runtime.DiskReader and runtime.MappedReader.
type reader struct {
	disk    *mounted
	size    int64
	pending runtime.Extents
	all     bool   // it is new, or events were lost
	race    func() // is called after each read
}

func (d *mounted) open(race func()) *reader {
	r := &reader{disk: d, size: d.size(), all: true, race: race}
	d.readers = append(d.readers, r)
	return r
}

func (r *reader) ReadAt(b []byte, at int64) (int, error) {
	defer r.race()
	return r.disk.ReadAt(b, at)
}

func (r *reader) Changes() (runtime.Changes, error) {
	c := runtime.Changes{Extents: r.pending, All: r.all}
	r.pending = nil
	r.all = false
	if !c.All {
		return c, nil
	}
	used := runtime.Extents{{End: modelBlock}}
	for block := range r.disk.blocks() {
		if r.disk.Used[block] {
			used = append(used, runtime.Extent{Start: offsetOf(block), End: offsetOf(block) + modelBlock})
		}
	}
	data, err := blockcopy.DataExtents(r.disk.File)
	c.Unused = data.Without(used)
	c.Extents = data.Without(c.Unused)
	if r.disk.Serial%3 != 0 { // the deleted files were large, so they are not worth sending
		for i, e := range c.Unused {
			c.Unused[i] = runtime.Extent{Start: e.Start / mib * mib, End: (e.End + mib - 1) / mib * mib}
		}
		c.Unused = c.Unused.Without(used)
	}
	return c, err
}

func (r *reader) ChangeMap() runtime.ChangeMap { return r.disk.tags }
func (r *reader) Size() int64                  { return r.size }
func (r *reader) Flush() error                 { return nil }

func (r *reader) ResetChangeMap() {
	r.disk.tags = runtime.ChangeMap{}.Completed(r.size, runtime.Tag(r.disk.unused()))
}

func (r *reader) Close() error {
	r.disk.readers = slices.DeleteFunc(r.disk.readers, func(other *reader) bool { return other == r })
	return nil
}

// contents is a copy of an image in memory: its size, and the value at the start of each block that has data.
type contents struct {
	size   int64
	values map[int64]uint64
}

func readContents(path string) contents {
	f, err := os.Open(path)
	check(err)
	defer f.Close()
	info, err := f.Stat()
	check(err)
	c := contents{size: info.Size(), values: map[int64]uint64{0: getBlock(f, 0)}}
	for block := 0; block < maxBlocks && offsetOf(block) < c.size; block++ {
		if value := getBlock(f, offsetOf(block)); value != 0 {
			c.values[offsetOf(block)] = value
		}
	}
	return c
}

// writeTo overwrites an image in place.
func (c contents) writeTo(path string) {
	f, err := os.Create(path)
	check(err)
	check(f.Truncate(c.size))
	for offset, value := range c.values {
		putBlock(f, offset, value)
	}
	check(f.Close())
}
