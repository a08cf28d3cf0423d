package memory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"unsafe"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
)

// segment is shared memory: an anonymous shared mapping, a System V segment or a memfd. Writes to it cannot be tracked,
// because they may come from write(2) or from a process that has exited since. The rounds therefore map a large segment
// into the agent, so that the last pass can hash it without copies or page faults.
type segment struct {
	file   *os.File
	birth  uint64 // in nanoseconds; tells it from another segment with its number
	mapped []byte // nil for a small segment
}

// shmemDevice returns the device number that all segments have.
var shmemDevice = sync.OnceValue(func() uint64 {
	var st unix.Stat_t
	if fd, err := unix.MemfdCreate("probe", unix.MFD_CLOEXEC); err == nil {
		_ = unix.Fstat(fd, &st) // zero matches nothing
		unix.Close(fd)
	}
	return st.Dev
})

// openSegment opens the segment of a mapping. It returns nil if that is not possible, which leaves the segment to the
// dump. The new descriptor does not count as an attachment of a System V segment, and does not prevent seals.
func openSegment(pid int, r region) *segment {
	// The process may have mapped any other file there by now, so it is checked before it is really opened.
	fd, err := unix.Open(fmt.Sprintf("/proc/%d/map_files/%x-%x", pid, r.start, r.end), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	var st unix.Statx_t
	err = unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_INO|unix.STATX_BTIME, &st)
	if err != nil || unix.Mkdev(st.Dev_major, st.Dev_minor) != shmemDevice() || st.Ino != r.inode {
		return nil
	}
	file, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", fd), os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME, 0)
	if err != nil {
		return nil
	}
	return &segment{file: file, birth: uint64(st.Btime.Sec)*1e9 + uint64(st.Btime.Nsec)}
}

func (s *segment) close() {
	s.unmap()
	s.file.Close()
}

func (s *segment) unmap() {
	if s.mapped != nil {
		_ = unix.Munmap(s.mapped) // it is mapped
	}
	s.mapped = nil
}

// size returns the length of the segment, rounded up to pages, and the memory that it uses. Both are in bytes.
func (s *segment) size() (length, used int64) {
	var st unix.Stat_t
	_ = unix.Fstat(int(s.file.Fd()), &st) // zero keeps it unmapped
	return (st.Size + PageSize - 1) &^ (PageSize - 1), st.Blocks * 512
}

// maxSparseness limits the agent's address space that a container can occupy, relative to its memory.
const maxSparseness = 1024

// remap maps the whole segment if it is large.
func (s *segment) remap() {
	length, used := s.size()
	if length == int64(len(s.mapped)) {
		return
	}
	s.unmap()
	if used >= minTracked && length/maxSparseness <= used && s.birth != 0 {
		// nil leaves it to CRIU
		s.mapped, _ = unix.Mmap(int(s.file.Fd()), 0, int(length), unix.PROT_READ, unix.MAP_SHARED)
	}
}

// chunks calls f for the pages that exist, at most maxRun at a time. Touching a hole in the mapping would fill it.
func (s *segment) chunks(f func(e extent) error) error {
	for next := int64(0); ; {
		data, err := s.file.Seek(next, unix.SEEK_DATA)
		if err == nil {
			next, err = s.file.Seek(data, unix.SEEK_HOLE)
		}
		if errors.Is(err, unix.ENXIO) {
			return nil
		}
		if err != nil {
			return err
		}
		end := (uint64(next) + PageSize - 1) / PageSize
		for first := uint64(data) / PageSize; first < end; first += maxRun {
			if err := f(extent{first, min(first+maxRun, end)}); err != nil {
				return err
			}
		}
		next = int64(end * PageSize)
		if next < 0 {
			return nil
		}
	}
}

// read reads the segment for a round. It does not use the mapping, because the segment may shrink meanwhile.
func (s *segment) read(ctx context.Context, space Space, buf []byte, visit Visit) error {
	return s.chunks(func(e extent) error {
		n, err := s.file.ReadAt(buf[:(e.end-e.first)*PageSize], int64(e.first*PageSize))
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("failed to read shared memory: %w", err)
		}
		s.populate(e)
		if err := ctx.Err(); err != nil {
			return err
		}
		if n < PageSize {
			return nil
		}
		return visit(space, e.first, buf[:n&^(PageSize-1)])
	})
}

// populate enters pages into the agent's page tables, unless some have been removed or swapped out.
func (s *segment) populate(e extent) {
	if e.end*PageSize > uint64(len(s.mapped)) {
		return
	}
	var resident [maxRun]byte
	pages := s.mapped[e.first*PageSize : e.end*PageSize]
	_, _, _ = unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&pages[0])), uintptr(len(pages)),
		uintptr(unsafe.Pointer(&resident)))
	for _, state := range resident[:e.end-e.first] {
		if state&1 == 0 {
			return
		}
	}
	_ = unix.Madvise(pages, unix.MADV_POPULATE_READ) // a failure only slows the last pass
}

// access passes pages of the mapping to f. It fails if they are no longer part of the segment.
func (s *segment) access(e extent, f func(pages []byte)) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("shared memory has changed its size while the container was frozen: %v", cause)
		}
	}()
	f(s.mapped[e.first*PageSize : e.end*PageSize])
	return nil
}

// comparison finds the pages of a segment that differ from those on the target. The container must be frozen.
type comparison struct {
	*segment
	done   chan struct{}
	chunks []*chunk // valid once done is closed
	err    error
}

// chunk is a run of pages that exist.
type chunk struct {
	extent
	changed extents
	err     error
}

// run hashes the segment on all cores. Nothing may change sent meanwhile.
func (c *comparison) run(sent *table[xxh3.Uint128], hash func(page []byte) xxh3.Uint128) {
	defer close(c.done)
	work := make(chan *chunk, 1024)
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for k := range work {
				k.err = c.access(k.extent, func(pages []byte) {
					for page := k.first; page < k.end; page++ {
						if hash(pages[:PageSize]) != sent.get(page) {
							k.changed.add(extent{page, page + 1})
						}
						pages = pages[PageSize:]
					}
				})
				runtime.Gosched() // CRIU waits for the page server's replies
			}
		})
	}
	c.err = c.segment.chunks(func(e extent) error {
		k := &chunk{extent: e}
		c.chunks = append(c.chunks, k)
		work <- k
		return nil
	})
	close(work)
	workers.Wait()
}

// send sends the pages in e as part of the last pass.
func (c *comparison) send(to *Sender, space Space, e extent, buf []byte) error {
	<-c.done
	err := errors.Join(c.err, to.Open(space))
	for _, k := range c.chunks {
		if err = errors.Join(err, k.err); err != nil {
			break
		}
		k.changed.cut(extent{max(k.first, e.first), min(k.end, e.end)}, func(e extent, changed bool) {
			switch data := buf[:(e.end-e.first)*PageSize]; {
			case err != nil:
			case !changed:
				err = to.Same(space, e.first, e.end-e.first, pePresent)
			default:
				if err = c.access(e, func(pages []byte) { copy(data, pages) }); err == nil {
					err = to.Pages(space, e.first, data, pePresent)
				}
			}
		})
	}
	return err
}
