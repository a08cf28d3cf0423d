// Package pages makes the memory in a checkpoint small. Pack leaves out zero pages, stores the pages that forked
// processes share only once, and compresses them. An Unpacker gives CRIU the uncompressed pages for one restore.
//
// The one rule for callers: never change a file whose name begins with "pages-" after Pack, because copies of the
// checkpoint may share it.
package pages

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// Field numbers of CRIU's messages.
const (
	headFile                                = 1          // pagemap_head
	runAddress, runSlot, runFlags, runCount = 1, 2, 4, 5 // pagemap_entry
)

// Flags of a run.
const (
	// flagLazy marks private anonymous memory that is neither locked nor from hugetlbfs. Such a page reads as zeros
	// if the images lack it, also in a child: CRIU drops the inherited pages that the child does not list.
	flagLazy    = 1 << 1
	flagPresent = 1 << 2
	// flagSlot says that runSlot holds the position of the run. Only our CRIU knows it.
	flagSlot = 1 << 6
)

// maxSlots is the number of pages that runSlot can address.
const maxSlots = 1 << 32

// size returns the bytes of count pages.
func size(count uint64) int64 { return int64(count) * int64(os.Getpagesize()) }

// Run is consecutive pages that are also consecutive in their pages file.
type Run struct {
	Address uint64 // in the process, or in the shared memory
	Count   uint64
	Slot    uint64 // the position in the pages file, in pages
	flags   uint64
}

// Part returns count pages of the run, after the first skipped ones.
func (r Run) Part(skipped, count uint64) Run {
	return Run{r.Address + uint64(size(skipped)), count, r.Slot + skipped, r.flags}
}

func (r Run) encode() imagefile.Message {
	entry := imagefile.VarintField(runAddress, r.Address)
	entry = append(entry, imagefile.VarintField(runSlot, r.Slot)...)
	entry = append(entry, imagefile.VarintField(runFlags, r.flags|flagPresent|flagSlot)...)
	return append(entry, imagefile.VarintField(runCount, r.Count)...)
}

// Map is the image that lists the pages of a process, or of a segment of shared memory.
type Map struct {
	Path string
	File uint32 // the number of its pages file, which other maps may name too
}

// Maps returns all maps of a checkpoint.
func Maps(images string) (maps []Map, _ error) {
	names, _ := fs.Glob(os.DirFS(images), "pagemap-*.img") // the pattern is valid
	for _, name := range names {
		m, err := readMap(filepath.Join(images, name))
		if err != nil {
			return nil, err
		}
		maps = append(maps, m)
	}
	return maps, nil
}

func readMap(path string) (Map, error) {
	m := Map{Path: path}
	found := errors.New("found")
	err := imagefile.Pagemap.Each(path, imagefile.MaxEntry, func(head imagefile.Message) error {
		m.File = uint32(head.Varint(headFile))
		return found
	})
	if errors.Is(err, found) {
		return m, nil
	}
	return m, cmp.Or(err, imagefile.Invalid(path))
}

// runs returns the runs in ascending order. They take less than 1 % of the size of their pages.
func (m Map) runs() (all []Run, _ error) {
	err := m.Each(func(r Run) error {
		all = append(all, r)
		return nil
	})
	return all, err
}

// Each calls visit for the runs in ascending order, until it fails.
func (m Map) Each(visit func(Run) error) error {
	isHead := true
	next := uint64(0)
	return imagefile.Pagemap.Each(m.Path, imagefile.MaxEntry, func(entry imagefile.Message) error {
		if isHead {
			isHead = false
			return nil
		}
		flags := entry.Varint(runFlags)
		r := Run{entry.Varint(runAddress), entry.Varint(runCount), next, flags &^ (flagPresent | flagSlot)}
		if flags&flagSlot != 0 {
			r.Slot = entry.Varint(runSlot)
		}
		if flags&flagPresent == 0 || r.Slot >= maxSlots || r.Count > maxSlots-r.Slot {
			return imagefile.Invalid(m.Path)
		}
		next = r.Slot + r.Count
		return visit(r)
	})
}

// Replace replaces the image by one that names the given pages file, and has the runs that fill adds. Fill may read the
// old image.
func (m Map) Replace(file uint32, fill func(add func(Run)) error) error {
	return imagefile.Pagemap.Replace(m.Path, func(write func(imagefile.Message)) error {
		write(imagefile.VarintField(headFile, uint64(file)))
		var pending Run
		flush := func() {
			if pending.Count > 0 {
				write(pending.encode())
			}
		}
		err := fill(func(r Run) {
			if pending.Part(pending.Count, r.Count) == r {
				pending.Count += r.Count
				return
			}
			flush()
			pending = r
		})
		flush()
		return err
	})
}

// PlainPath returns the path of the pages file with a number, as CRIU reads it.
func PlainPath(images string, file uint32) string {
	return filepath.Join(images, fmt.Sprintf("pages-%d.img", file))
}

// File is an open pages file.
type File interface {
	io.ReaderAt
	io.Closer
	// Size returns the uncompressed bytes.
	Size() int64
}

// Open opens the pages file with a number, which may be compressed. The result is not safe for concurrent use.
func Open(images string, file uint32) (File, error) {
	if file == Compressed {
		a, err := openArchive(images, 1)
		if err != nil {
			return nil, err
		}
		return &archiveFile{archive: a, current: -1}, nil
	}
	f, err := os.Open(PlainPath(images, file))
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return plainFile{f, info.Size()}, nil
}

type plainFile struct {
	*os.File
	size int64
}

func (f plainFile) Size() int64 { return f.size }
