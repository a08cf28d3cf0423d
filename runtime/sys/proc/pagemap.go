package proc

import (
	"encoding/binary"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// windowPages is the number of pages in one page table.
const windowPages = 512

// PageWindow reads an open /proc/PID/pagemap in aligned pieces, and keeps the last piece. Neighboring mappings then
// share one system call. An entry can be as old as the first call for its piece.
type PageWindow struct {
	File *os.File

	first, count uint64 // the pages that bytes describes
	bytes        [windowPages * 8]byte
}

// Entry returns the entry of the page with this number. It fails with ESRCH if the process has exited or called exec.
func (w *PageWindow) Entry(page uint64) (uint64, error) {
	if page-w.first >= w.count {
		if err := w.fill(page); err != nil {
			return 0, err
		}
	}
	return binary.NativeEndian.Uint64(w.bytes[(page-w.first)*8:]), nil
}

func (w *PageWindow) fill(page uint64) error {
	w.first = page - page%windowPages
	n, err := unix.Pread(int(w.File.Fd()), w.bytes[:], int64(w.first*8))
	w.count = uint64(max(n, 0) / 8)
	if err == nil && page-w.first >= w.count {
		return unix.ESRCH
	}
	return err
}

// SkipUnused returns the next page from page on that may be in RAM or in swap, or end. A loop over a pagemap calls it
// for each page, and then takes no time for unused address space. It searches only at the start of a page table, and
// only if CanSkipUnused.
func SkipUnused(pagemap *os.File, page, end uint64) uint64 {
	worthSearching := page%windowPages == 0 && page+windowPages < end
	if !worthSearching || !CanSkipUnused() {
		return page
	}
	const present, swapped = 1 << 3, 1 << 4
	next, err := FindPage(pagemap, page, end, present|swapped)
	if err != nil { // the caller's read reports a lasting error
		return page
	}
	return next
}

// CanSkipUnused reports whether the kernel has PAGEMAP_SCAN, which Linux 6.7 added.
var CanSkipUnused = sync.OnceValue(func() bool {
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return false
	}
	defer pagemap.Close()
	_, err = FindPage(pagemap, 0, 0, 0)
	return err == nil
})

// FindPage returns the first page from page on that is in any of these categories of PAGEMAP_SCAN, or end.
func FindPage(pagemap *os.File, page, end, categories uint64) (uint64, error) {
	const pagemapScan = 0xc0606610
	size := uint64(os.Getpagesize())
	arg := struct { // struct pm_scan_arg
		size, _, start, end, _          uint64
		region                          *[3]uint64
		count, maxPages, _, _, anyOf, _ uint64
	}{start: page * size, end: end * size, region: new([3]uint64), count: 1, maxPages: 1, anyOf: categories}
	arg.size = uint64(unsafe.Sizeof(arg))
	found, _, errno := unix.Syscall(unix.SYS_IOCTL, pagemap.Fd(), pagemapScan, uintptr(unsafe.Pointer(&arg)))
	if errno != 0 {
		return 0, errno
	}
	if found == 0 {
		return end, nil
	}
	return arg.region[0] / size, nil
}

// FrameMask selects the place of a page, in RAM or in swap, from its entry.
const FrameMask = 1<<62 | (1<<55 - 1)

// ZeroFrame returns the frame of the kernel's zero page, which stands for memory that was only read. CRIU skips it. It
// returns 0 if the frame is unknown.
var ZeroFrame = sync.OnceValue(func() uint64 {
	size := os.Getpagesize()
	page, err := unix.Mmap(-1, 0, size, unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_POPULATE)
	if err != nil {
		return 0
	}
	defer func() { _ = unix.Munmap(page) }()
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return 0
	}
	defer pagemap.Close()
	entry, _ := (&PageWindow{File: pagemap}).Entry(uint64(uintptr(unsafe.Pointer(&page[0]))) / uint64(size))
	return entry & FrameMask
})
