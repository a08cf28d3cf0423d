package storage

import (
	"math"
	"os"
	"path"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// The functions in this file find blocks that need not be copied. After an error they return what they have found so
// far: a shorter list only makes the copy larger.

// The structures and constants of ioctl_getfsmap(2).
const (
	fsIocGetFSMap     = 0xc0c0583b
	fsmapOwnerFree    = 1
	fsmapSpecialOwner = 0x10
	fsmapLast         = 0x20
)

type fsmapRecord struct {
	device, flags                   uint32
	physical, owner, offset, length uint64
	_                               [3]uint64
}

type fsmapRequest struct {
	_, _, count, entries uint32
	_                    [6]uint64
	low, high            fsmapRecord
	records              [1024]fsmapRecord
}

// freeExtents returns the unallocated parts of the file system that root lies on.
func freeExtents(root *os.File) (free runtime.Extents) {
	const last = math.MaxUint64
	q := &fsmapRequest{
		high: fsmapRecord{device: math.MaxUint32, flags: math.MaxUint32, physical: last, owner: last, offset: last},
	}
	q.count = uint32(len(q.records))
	for ioctl(root, fsIocGetFSMap, unsafe.Pointer(q)) == nil && q.entries > 0 {
		for _, r := range q.records[:q.entries] {
			if r.flags&fsmapSpecialOwner != 0 && r.owner == fsmapOwnerFree {
				free = append(free, runtime.Extent{Start: int64(r.physical), End: int64(r.physical + r.length)})
			}
		}
		next := q.records[q.entries-1]
		if next.flags&fsmapLast != 0 || next == q.low {
			break
		}
		q.low = next
	}
	return free
}

// maxExcluded bounds the directory entries that fileExtents examines, because it runs while the container is frozen.
const maxExcluded = 4096

// fileExtents returns the data blocks of the regular files below some directories of root. It follows no symbolic
// link, and skips files with several names, which may have a name elsewhere.
func fileExtents(root *os.File, dirs []string) (data runtime.Extents) {
	open := func(name string, flags int) *os.File {
		how := unix.OpenHow{
			Flags:   uint64(flags | unix.O_NONBLOCK | unix.O_CLOEXEC),
			Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
		}
		fd, err := unix.Openat2(int(root.Fd()), name, &how)
		if err != nil {
			return nil
		}
		return os.NewFile(uintptr(fd), name)
	}
	queue := append([]string(nil), dirs...)
	for budget := maxExcluded; len(queue) > 0 && budget > 0; queue = queue[1:] {
		dir := open(queue[0], unix.O_DIRECTORY)
		if dir == nil {
			continue
		}
		entries, _ := dir.ReadDir(budget)
		dir.Close()
		budget -= len(entries)
		for _, e := range entries {
			if name := path.Join(queue[0], e.Name()); e.IsDir() {
				queue = append(queue, name)
			} else if e.Type().IsRegular() {
				if f := open(name, unix.O_RDONLY); f != nil {
					data = append(data, extentsOf(f)...)
					f.Close()
				}
			}
		}
	}
	return data
}

func extentsOf(f *os.File) (data runtime.Extents) {
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil {
		return nil
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Nlink != 1 || st.Blocks == 0 {
		return nil
	}
	data, _ = blockcopy.FileBlocks(f)
	return data
}
