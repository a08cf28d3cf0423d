package tree

import (
	"errors"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

const blockSize = 4096

// extent is an allocated range of a file, in bytes.
type extent struct {
	Start     int64 `json:"start"`
	End       int64 `json:"end"`
	Unwritten bool  `json:"unwritten,omitempty"` // preallocated
}

// dense returns the extents of a file that was written from start to end.
func dense(size int64) []extent {
	if size == 0 {
		return []extent{}
	}
	return []extent{{End: (size + blockSize - 1) / blockSize * blockSize}}
}

// fiemap is the argument of FS_IOC_FIEMAP (the kernel's Documentation/filesystems/fiemap.rst).
type fiemap struct {
	start, length              uint64
	flags, mapped, capacity, _ uint32
	extents                    [32]struct {
		logical, physical, length uint64
		_                         [2]uint64
		flags                     uint32
		_                         [3]uint32
	}
}

// extents returns the allocated ranges of a regular file, without reading its contents. The file must be on disk, since
// cached writes leave a range marked as unwritten.
func (e *entry) extents() ([]extent, error) {
	const request, last, unwritten = 0xc020660b, 0x1, 0x800
	fd, err := unix.Open(e.path, unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, pathError("open", e.name, err)
	}
	defer unix.Close(fd)
	all := []extent{}
	for next := int64(0); ; {
		m := fiemap{start: uint64(next), length: ^uint64(0)}
		m.capacity = uint32(len(m.extents))
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(&m))); errno != 0 {
			return nil, pathError("fiemap", e.name, errno)
		}
		for _, found := range m.extents[:m.mapped] {
			x := extent{int64(found.logical), int64(found.logical + found.length), found.flags&unwritten != 0}
			if n := len(all); n > 0 && all[n-1].End == x.Start && all[n-1].Unwritten == x.Unwritten {
				all[n-1].End = x.End
			} else {
				all = append(all, x)
			}
			next = x.End
		}
		if m.mapped == 0 || m.extents[m.mapped-1].flags&last != 0 {
			return all, nil
		}
	}
}

// gaps calls do with each range below size that none of the sorted extents covers.
func gaps(extents []extent, size int64, do func(start, end int64)) {
	at := int64(0)
	for _, x := range append(slices.Clip(extents), extent{Start: size}) {
		if start := min(x.Start, size); start > at {
			do(at, start)
		}
		at = max(at, x.End)
	}
}

// overshoot returns how many bytes of a file's holes restic may allocate in a restore. It writes the zeros at the end
// of a chunk, and preallocates a file unless a whole chunk of 512 KiB is zero.
func overshoot(extents []extent, size int64) (n int64) {
	gaps(extents, size, func(start, end int64) { n += min(end-start, 1<<20+blockSize) })
	return n
}

// setExtents makes exactly these ranges of a regular file allocated. The rest must contain only zeros.
func (e *entry) setExtents(want []extent) error {
	f, err := os.OpenFile(e.path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	a, err := e.attributes() // a write changes the times and removes capabilities
	if err != nil {
		return err
	}
	changed := false
	allocate := func(mode uint32, start, end int64) {
		if changed = true; err == nil {
			err = pathError("fallocate", e.name, unix.Fallocate(int(f.Fd()), mode|unix.FALLOC_FL_KEEP_SIZE, start, end-start))
		}
	}
	written := slices.DeleteFunc(slices.Clone(want), func(x extent) bool { return x.Unwritten })
	if e.Size > 0 {
		gaps(written, dense(e.Size)[0].End, func(start, end int64) { allocate(unix.FALLOC_FL_PUNCH_HOLE, start, end) })
	}
	for _, x := range want {
		if x.Unwritten {
			allocate(0, x.Start, x.End)
		} else if err == nil {
			var filled bool
			filled, err = fillHoles(f, x.Start, min(x.End, e.Size))
			changed = changed || filled
		}
	}
	if err != nil || !changed {
		return err
	}
	return a.apply(e.path)
}

var zeros [1 << 20]byte

// fillHoles writes zeros into the holes in a range of a file, and reports whether there were any.
func fillHoles(f *os.File, at, end int64) (filled bool, err error) {
	for at < end {
		if at, err = f.Seek(at, unix.SEEK_HOLE); err != nil || at >= end {
			break
		}
		data, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // the hole reaches the end of the file
			data, err = end, nil
		}
		for n := 0; err == nil && at < min(data, end); at += int64(n) {
			n, err = f.WriteAt(zeros[:min(min(data, end)-at, int64(len(zeros)))], at)
		}
		if filled = true; err != nil {
			return filled, err
		}
	}
	return filled, err
}
