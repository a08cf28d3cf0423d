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
)

type fiemapExtent struct {
	logical, physical, length uint64
	_                         [2]uint64
	flags                     uint32
	_                         [3]uint32
}

type fiemapRequest struct {
	start, length       uint64
	_, mapped, count, _ uint32
	extents             [256]fiemapExtent
}

// FileBlocks returns where the contents of a regular file lie on its device, including preallocated blocks. Complete
// is false if some contents may lie elsewhere, for example because they have not been written to the device yet.
func FileBlocks(f *os.File) (blocks runtime.Extents, complete bool) {
	q := &fiemapRequest{length: math.MaxInt64}
	q.count, complete = uint32(len(q.extents)), true
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fsIocFiemap, uintptr(unsafe.Pointer(q))); errno != 0 {
			return blocks, false
		}
		if q.mapped == 0 {
			return blocks, complete
		}
		for _, e := range q.extents[:q.mapped] {
			if e.flags&^(fiemapLast|fiemapUnwritten) != 0 { // any other flag means that the position is not exact
				complete = false
				continue
			}
			blocks = append(blocks, runtime.Extent{Start: int64(e.physical), End: int64(e.physical + e.length)})
		}
		last := q.extents[q.mapped-1]
		if last.flags&fiemapLast != 0 {
			return blocks, complete
		}
		q.start = last.logical + last.length
	}
}
