package blockcopy

import (
	"math"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// The structures and constants of FS_IOC_FIEMAP (the kernel's Documentation/filesystems/fiemap.rst).
const (
	fsIocFiemap     = 0xc020660b
	fiemapLast      = 0x1
	fiemapUnwritten = 0x800
	fiemapShared    = 0x2000
)

// fiemapBatch is the most extents that one request returns.
const fiemapBatch = 256

type fiemapExtent struct {
	logical, physical, length uint64
	_                         [2]uint64
	flags                     uint32
	_                         [3]uint32
}

type fiemapRequest struct {
	start, length       uint64
	_, mapped, count, _ uint32
	extents             [fiemapBatch]fiemapExtent
}

// ask fills in the first extents of the requested range of a file.
func (q *fiemapRequest) ask(f *os.File) error {
	q.count = fiemapBatch
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fsIocFiemap, uintptr(unsafe.Pointer(q))); errno != 0 {
		return errno
	}
	return nil
}

// MaxFileBlocks is the most extents that FileBlocks returns.
const MaxFileBlocks = 1 << 18

// FileBlocks returns where the contents of a regular file lie on its device, including preallocated blocks. Complete
// is false if some contents may lie elsewhere, for example because they have not been written to the device yet.
func FileBlocks(f *os.File) (blocks runtime.Extents, complete bool) {
	complete = true
	err := eachExtent(f, func(e fiemapExtent) {
		exact := e.flags&^(fiemapLast|fiemapUnwritten) == 0
		if !exact || len(blocks) == MaxFileBlocks {
			complete = false
			return
		}
		blocks = append(blocks, runtime.Extent{Start: int64(e.physical), End: int64(e.physical + e.length)})
	})
	return blocks, complete && err == nil
}

// Unowned returns the parts of the first size bytes of a file that have no blocks, and those that share their blocks
// with another file or a snapshot. If the file system does not tell, a file that lacks any block is one hole.
func Unowned(f *os.File, size int64) (holes, shared runtime.Extents) {
	var blocks runtime.Extents
	err := eachExtent(f, func(e fiemapExtent) {
		part := runtime.Extent{Start: int64(e.logical), End: min(size, int64(e.logical+e.length))}
		if part.Start >= part.End {
			return
		}
		blocks = append(blocks, part)
		if e.flags&fiemapShared != 0 {
			shared = append(shared, part)
		}
	})
	if st := new(unix.Stat_t); err != nil && unix.Fstat(int(f.Fd()), st) == nil && st.Blocks*512 >= size {
		return nil, nil
	}
	return runtime.Extents{{End: size}}.Without(blocks), shared
}

// EachAllocated calls do for the parts of a file that have blocks, in order. An unwritten part is only preallocated.
func EachAllocated(f *os.File, do func(part runtime.Extent, unwritten bool)) error {
	return eachExtent(f, func(e fiemapExtent) {
		do(runtime.Extent{Start: int64(e.logical), End: int64(e.logical + e.length)}, e.flags&fiemapUnwritten != 0)
	})
}

// eachExtent calls do for the extents of a file. After an error, it may have missed some.
func eachExtent(f *os.File, do func(fiemapExtent)) error {
	q := &fiemapRequest{length: math.MaxInt64}
	for {
		if err := q.ask(f); err != nil {
			return err
		}
		for _, e := range q.extents[:q.mapped] {
			do(e)
			q.start = e.logical + e.length
		}
		if q.mapped == 0 || q.extents[q.mapped-1].flags&fiemapLast != 0 {
			return nil
		}
	}
}
