package tree

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

const (
	blockSize  = 4096
	maxExtents = 200_000 // of one file; it bounds the memory of a backup
)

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

// extentsOf returns the allocated ranges of a regular file, without reading its contents. The file must be on disk,
// since cached writes leave a range marked as unwritten.
func extentsOf(e *fstree.Entry) ([]extent, error) {
	f, err := e.Open(unix.O_NOATIME)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	all := []extent{}
	err = blockcopy.EachAllocated(f, func(at runtime.Extent, unwritten bool) {
		if n := len(all); n > 0 && all[n-1].End == at.Start && all[n-1].Unwritten == unwritten {
			all[n-1].End = at.End
		} else if n <= maxExtents {
			all = append(all, extent{at.Start, at.End, unwritten})
		}
	})
	if len(all) > maxExtents {
		_, shown := place(e.Name)
		return nil, fmt.Errorf("%.200q has more than %d holes; fill some, or split the file", shown, maxExtents)
	}
	return all, pathError("fiemap", e.Name, err)
}

// written returns the extents that are not only preallocated.
func written(extents []extent) []extent {
	return slices.DeleteFunc(slices.Clone(extents), func(x extent) bool { return x.Unwritten })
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
func overshoot(extents []extent, size int64, isCompact bool) (n int64) {
	gaps(extents, size, func(start, end int64) {
		if !isCompact || end-start < minCut {
			n += min(end-start, 1<<20+blockSize)
		}
	})
	return n
}

// setExtents makes exactly these ranges of a regular file allocated. The rest must contain only zeros.
func setExtents(e *fstree.Entry, want []extent) error {
	f, err := e.Open(os.O_WRONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	a, err := attributesOf(e) // a write changes the times and removes capabilities
	if err != nil {
		return err
	}
	changed := false
	allocate := func(mode uint32, start, end int64) {
		changed = true
		if err == nil {
			err = pathError("fallocate", e.Name,
				unix.Fallocate(int(f.Fd()), mode|unix.FALLOC_FL_KEEP_SIZE, start, end-start))
		}
	}
	if e.Size > 0 {
		gaps(written(want), dense(e.Size)[0].End,
			func(start, end int64) { allocate(unix.FALLOC_FL_PUNCH_HOLE, start, end) })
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
	return a.apply(e)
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
			data = end
			err = nil
		}
		for n := 0; err == nil && at < min(data, end); at += int64(n) {
			n, err = f.WriteAt(zeros[:min(min(data, end)-at, int64(len(zeros)))], at)
		}
		filled = true
		if err != nil {
			return filled, err
		}
	}
	return filled, err
}
