package memory

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// softDirty is the tracker for kernels without a protector.
//
// The soft-dirty bits are cleared only once, before the first round: clearing them again would lose writes between the
// read and the clear. The bits alone are not enough. When mremap moves a whole page table, the kernel does not mark its
// pages, so they look like the pages that were at that address before. A page is therefore unchanged only if it is also
// in the same frame.
type softDirty struct {
	read *table[uint64] // bit and frame of each page read; if nil, every page must be read
}

// Parts of an entry of /proc/PID/pagemap.
const (
	pmSoftDirty = 1 << 55
	pmNumber    = 1<<55 - 1 // frame number or swap location; zero without the privilege to see it
	pmFrame     = pmNumber | pmPresent | pmSwapped
)

// same reports whether a page is unchanged since it was read.
func (p *softDirty) same(page, entry uint64) bool {
	if p.read == nil {
		return false
	}
	was := p.read.get(page)
	if was&pmFrame != entry&pmFrame || entry&pmNumber == 0 {
		return false
	}
	if was&pmSoftDirty != 0 && entry&pmSoftDirty == 0 { // another process has cleared the bits
		p.read = nil
		return false
	}
	return entry&pmSoftDirty == 0
}

// newSoftDirty returns nil if the process cannot be tracked. Only the first round may set reset, before it reads any
// process, because processes may share an address space. Later children inherit their parent's bits, and other new
// processes have all bits set.
func newSoftDirty(pid int, reset bool) tracker {
	if clearsItself(pid) {
		return nil
	}
	if reset && clearSoftDirty(pid) != nil {
		return nil
	}
	return &softDirty{read: newTable[uint64]()}
}

// prepare looks for signs that the bits were cleared, before any of them is trusted.
func (p *softDirty) prepare(pagemap *os.File, regions []region) error {
	for _, r := range regions {
		if r.file || r.skip || p.read == nil {
			continue
		}
		if err := entries(pagemap, r.pages(), func(page, entry uint64) { p.same(page, entry) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *softDirty) prepareLast(pid int, pagemap *os.File) error {
	regions, err := readMaps(pid)
	if err != nil {
		return err
	}
	return p.prepare(pagemap, regions)
}

func (p *softDirty) scan(pagemap *os.File, e extent, last bool, f func(e extent, changed bool)) error {
	var run extent
	var runChanged bool
	flush := func() {
		if run.first < run.end {
			f(run, runChanged)
		}
	}
	defer flush()
	zero := zeroFrame()
	return entries(pagemap, e, func(page, entry uint64) {
		if !own(entry) || entry&pmFrame == zero {
			return
		}
		changed := !p.same(page, entry)
		if changed && !last && p.read != nil {
			p.read.set(page, entry&(pmFrame|pmSoftDirty))
		}
		if page != run.end || changed != runChanged {
			flush()
			run.first = page
			runChanged = changed
		}
		run.end = page + 1
	})
}

// confirm forgets the pages that have left their frames since the scan, because they may return to them.
func (p *softDirty) confirm(pagemap *os.File, e extent) error {
	return entries(pagemap, e, func(page, entry uint64) {
		if p.read != nil && p.read.get(page)&pmFrame != entry&pmFrame {
			p.read.set(page, 0)
		}
	})
}

func (*softDirty) close() {}

// probePage passes a new page of the agent to f, with a function that returns the page's entry, or 0.
func probePage(f func(page []byte, entry func() uint64)) {
	page, err := unix.Mmap(-1, 0, PageSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return
	}
	defer func() { _ = unix.Munmap(page) }()
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return
	}
	defer pagemap.Close()
	at := uint64(uintptr(unsafe.Pointer(&page[0]))) / PageSize
	f(page, func() (found uint64) {
		_ = entries(pagemap, extent{at, at + 1}, func(_, entry uint64) { found = entry })
		return found
	})
}

// hasSoftDirty tests whether the kernel supports soft-dirty tracking. It then marks every new page.
var hasSoftDirty = sync.OnceValue(func() (has bool) {
	probePage(func(page []byte, entry func() uint64) {
		page[0] = 1
		has = entry()&pmSoftDirty != 0
	})
	return has
})

// zeroFrame returns the frame of the kernel's zero page, which stands for memory that was only read. It returns 0 if
// that is unknown.
var zeroFrame = sync.OnceValue(func() (frame uint64) {
	probePage(func(page []byte, entry func() uint64) {
		if unix.Madvise(page, unix.MADV_POPULATE_READ) == nil && entry()&pmNumber != 0 {
			frame = entry() & pmFrame
		}
	})
	return frame
})

func clearSoftDirty(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("4"), 0)
}

// clearsItself reports whether a process uses soft-dirty bits itself, as some garbage collectors do. Its bits must not
// be cleared.
func clearsItself(pid int) bool {
	files, _ := proc.Descriptors(pid) // the process may have exited
	return slices.ContainsFunc(files, func(d proc.Descriptor) bool {
		return strings.HasPrefix(d.Target, "/proc/") && strings.HasSuffix(d.Target, "/clear_refs")
	})
}
