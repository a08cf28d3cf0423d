package pages

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
)

// All is the limit with which Pack compresses whatever shrinks.
const All = maxArchive

// None is the limit with which Pack only removes zero pages.
const None = -1

// WithoutDelay returns the limit with which Pack compresses only what this host decompresses while it prepares a
// restore. A core takes about 20 ms for its part.
func WithoutDelay() int64 { return int64(workers()) * 16 << 20 }

const (
	// maxKnown bounds the hashes that are kept, which take 40 bytes each. Copies of further pages are stored too.
	maxKnown = 1 << 18
	// Of each samplePeriod new pages, the first sampleLength show how well a pages file compresses.
	samplePeriod, sampleLength = 512, 16
	// minHole is the fewest zero pages for which an uncompressed file gets a hole.
	minHole = 16
)

// Pack shrinks the memory of a checkpoint that CRIU has just written. It removes the zero pages of private anonymous
// memory. It moves the pages of each process and each segment of shared memory into the archive, smallest first, unless
// they shrink by less than a quarter, or the unpacked archive would exceed limit bytes.
//
// Two kinds of pages raise that limit. A removed zero page saves the restore about as much time as the decompression of
// a page takes. A page that the archive has already belongs to a forked worker, whose restore is long anyway. It counts
// twice, until such pages have quadrupled the limit.
//
// After an error, including that of ctx, the checkpoint is unusable.
func Pack(ctx context.Context, images string, limit int64) error {
	if err := pack(ctx, images, limit); err != nil {
		return fmt.Errorf("failed to compress the saved memory: %w", err)
	}
	return nil
}

func pack(ctx context.Context, images string, limit int64) (err error) {
	maps, err := smallestFirst(images)
	if err != nil {
		return err
	}
	if err := removeUnmapped(images, maps); err != nil {
		return err
	}
	archive, err := createArchive(images)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, archive.file.Close()) }()

	p := &packer{
		images: images, limit: limit, credit: 3 * limit, archive: archive, seed: rand.Uint64(),
		known: map[pageKey]uint32{}, buf: make([]byte, chunkSize), zeros: make([]byte, size(1)),
	}
	for _, m := range maps {
		if err := p.pack(ctx, m); err != nil {
			return err
		}
	}
	return archive.finish()
}

// smallestFirst returns the maps of a checkpoint, ordered by the size of their pages files.
func smallestFirst(images string) ([]Map, error) {
	maps, err := Maps(images)
	if err != nil {
		return nil, err
	}
	sizes := map[uint32]int64{}
	for _, m := range maps {
		info, err := os.Stat(PlainPath(images, m.File))
		if err != nil {
			return nil, err
		}
		sizes[m.File] = info.Size()
	}
	slices.SortStableFunc(maps, func(a, b Map) int { return cmp.Compare(sizes[a.File], sizes[b.File]) })
	return maps, nil
}

type packer struct {
	images     string
	limit      int64
	credit     int64 // bytes by which the pages of forked workers may still raise limit
	archive    *archiveWriter
	seed       uint64             // random, so that the container cannot construct collisions
	known      map[pageKey]uint32 // the slots of the pages in the archive
	buf, zeros []byte
}

// pageKey identifies a page. A forked process has its parent's pages at the same addresses. Equal pages at other
// addresses are left to the compression, because each would need a run of its own.
type pageKey struct {
	address uint64
	hash    xxh3.Uint128
}

func (p *packer) key(page Run, content []byte) pageKey {
	return pageKey{page.Address, xxh3.Hash128Seed(content, p.seed)}
}

// pack shrinks the pages of one map.
func (p *packer) pack(ctx context.Context, m Map) error {
	file, err := os.OpenFile(PlainPath(p.images, m.File), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	found, err := p.dropZeros(ctx, m, file)
	if err != nil {
		return err
	}
	if p.limit == None {
		return punchUnlisted(m, file)
	}
	p.limit = min(p.limit+size(found.dropped), maxArchive)
	fits := p.archive.size+size(found.fresh) <= p.limit
	if !fits || !found.shrinks() {
		return punchUnlisted(m, file)
	}
	if err := p.move(ctx, m, file); err != nil {
		return err
	}
	earned := min(2*size(found.listed-found.fresh), p.credit)
	p.credit -= earned
	p.limit += earned
	return os.Remove(file.Name())
}

// eachPage calls visit for each page of a map, as a run of its own.
func (p *packer) eachPage(ctx context.Context, m Map, file *os.File, visit func(Run, []byte) error) error {
	perRead := uint64(chunkSize / size(1))
	return m.Each(func(r Run) error {
		for done := uint64(0); done < r.Count; done += perRead {
			if err := context.Cause(ctx); err != nil {
				return err
			}
			part := r.Part(done, min(perRead, r.Count-done))
			if _, err := file.ReadAt(p.buf[:size(part.Count)], size(part.Slot)); err != nil {
				return fmt.Errorf("failed to read %s: %w", file.Name(), err)
			}
			for i := range part.Count {
				if err := visit(part.Part(i, 1), p.buf[size(i):size(i+1)]); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// survey describes the pages of a map.
type survey struct {
	dropped           uint64 // zero pages
	listed, fresh     uint64 // the other pages, and those that the archive lacks
	sampled, shrunkTo int    // bytes
}

// shrinks reports whether the archive would save a quarter. Less is not worth the time of a restore.
func (s survey) shrinks() bool {
	if s.fresh == 0 {
		return true
	}
	ratio := float64(s.shrunkTo) / float64(s.sampled)
	return float64(s.fresh)*ratio <= 0.75*float64(s.listed)
}

// dropZeros removes the zero pages of private anonymous memory from a map, and surveys the others. In a mapping of a
// file, a missing page would have the content of the file.
func (p *packer) dropZeros(ctx context.Context, m Map, file *os.File) (s survey, _ error) {
	var sample, frame []byte
	measure := func() {
		frame = p.archive.encoder.EncodeAll(sample, frame[:0])
		s.sampled += len(sample)
		s.shrunkTo += len(frame)
		sample = sample[:0]
	}
	err := m.Replace(m.File, func(add func(Run)) error {
		return p.eachPage(ctx, m, file, func(page Run, content []byte) error {
			if page.flags&flagLazy != 0 && bytes.Equal(content, p.zeros) {
				s.dropped++
				return nil
			}
			add(page)
			s.listed++
			if p.limit == None {
				return nil
			}
			if _, isKnown := p.known[p.key(page, content)]; isKnown {
				return nil
			}
			if s.fresh%samplePeriod < sampleLength {
				sample = append(sample, content...)
			} else if len(sample) > 0 {
				measure()
			}
			s.fresh++
			return nil
		})
	})
	measure()
	return s, err
}

// move makes a map name the archive, and adds the pages that the archive lacks.
func (p *packer) move(ctx context.Context, m Map, file *os.File) error {
	return m.Replace(Compressed, func(add func(Run)) error {
		return p.eachPage(ctx, m, file, func(page Run, content []byte) (err error) {
			key := p.key(page, content)
			slot, isKnown := p.known[key]
			if !isKnown {
				slot = uint32(p.archive.size / size(1))
				err = p.archive.add(content)
			}
			if len(p.known) < maxKnown {
				p.known[key] = slot
			}
			page.Slot = uint64(slot)
			add(page)
			return err
		})
	})
}

// punchUnlisted frees the disk space of the pages that a map no longer lists.
func punchUnlisted(m Map, file *os.File) error {
	runs, err := m.runs()
	if err != nil {
		return err
	}
	slices.SortFunc(runs, func(a, b Run) int { return cmp.Compare(a.Slot, b.Slot) }) // later rounds append their pages
	end := uint64(0)
	for _, r := range runs {
		if r.Slot >= end+minHole {
			const mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
			_ = unix.Fallocate(int(file.Fd()), mode, size(end), size(r.Slot-end)) // a failure only wastes space
		}
		end = r.Slot + r.Count
	}
	return file.Truncate(size(end))
}

// removeUnmapped removes the pages files of the processes that have exited between a round and the dump.
func removeUnmapped(images string, maps []Map) error {
	mapped := map[string]bool{}
	for _, m := range maps {
		mapped[PlainPath("", m.File)] = true
	}
	names, _ := fs.Glob(os.DirFS(images), "pages-*.img") // the pattern is valid
	for _, name := range names {
		if mapped[name] {
			continue
		}
		if err := os.Remove(filepath.Join(images, name)); err != nil {
			return err
		}
	}
	return nil
}
