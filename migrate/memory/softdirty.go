package memory

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// tracked is a process under soft-dirty tracking, with the pages that the rounds have read.
//
// The soft-dirty bits are cleared only once, before the first round: clearing them again would lose writes between the
// read and the clear. The bits alone are not enough. When mremap moves a whole page table, the kernel does not mark its
// pages, so they look like the pages that were at that address before. A page is therefore unchanged only if it is also
// in the same frame.
type tracked struct {
	pid     int
	started uint64         // start time in ticks; detects PID reuse
	read    *table[uint64] // bit and frame of each page read; if nil, every page must be read
}

// Parts of an entry of /proc/PID/pagemap.
const (
	pmSoftDirty = 1 << 55
	pmNumber    = 1<<55 - 1 // frame number or swap location; zero without the privilege to see it
	pmFrame     = pmNumber | pmPresent | pmSwapped
)

// same reports whether a page is unchanged since it was read.
func (p *tracked) same(page, entry uint64) bool {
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

// needsRead reports whether a round must read a page, and records it as read.
func (p *tracked) needsRead(page, entry uint64) bool {
	if p.same(page, entry) {
		return false
	}
	if p.read != nil {
		p.read.set(page, entry&(pmFrame|pmSoftDirty))
	}
	return true
}

// hasSoftDirty tests whether the kernel supports soft-dirty tracking.
func hasSoftDirty() bool {
	page, err := unix.Mmap(-1, 0, PageSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Munmap(page) }()
	at := uint64(uintptr(unsafe.Pointer(&page[0]))) / PageSize
	page[0] = 1
	self := os.Getpid()
	if clearSoftDirty(self) != nil {
		return false
	}
	before, err := entryOf(self, at)
	page[0] = 2
	after, err2 := entryOf(self, at)
	return err == nil && err2 == nil && before&pmSoftDirty == 0 && after&pmSoftDirty != 0
}

func entryOf(pid int, page uint64) (e uint64, err error) {
	pagemap, err := os.Open(fmt.Sprintf("/proc/%d/pagemap", pid))
	if err != nil {
		return 0, err
	}
	defer pagemap.Close()
	err = entries(pagemap, region{start: page * PageSize, end: (page + 1) * PageSize}, func(_, entry uint64) error {
		e = entry
		return nil
	})
	return e, err
}

func clearSoftDirty(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("4"), 0)
}

// begin clears the soft-dirty bits of all processes before any is read, because some may share an address space. Later
// children inherit their parent's bits; other new processes have all bits set.
func (r *Reader) begin(pids []int) error {
	for _, pid := range pids {
		inside, err := insidePID(pid)
		if err == nil && clearsItself(pid) {
			r.seen[ProcessSpace(inside)] = &tracked{pid: pid}
			continue
		}
		if err == nil {
			err = clearSoftDirty(pid)
		}
		if err != nil && !gone(err) {
			return fmt.Errorf("failed to track the writes of process %d: %w", pid, err)
		}
	}
	return nil
}

// clearsItself reports whether a process uses soft-dirty bits itself, as some garbage collectors do. Its bits must not
// be cleared.
func clearsItself(pid int) bool {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	files, err := os.ReadDir(dir)
	if err != nil {
		return false
	}
	for _, f := range files {
		if to, err := os.Readlink(filepath.Join(dir, f.Name())); err == nil && strings.HasPrefix(to, "/proc/") && strings.HasSuffix(to, "/clear_refs") {
			return true
		}
	}
	return false
}

// track returns the tracking state of a process, or nil without soft-dirty tracking.
func (r *Reader) track(pid int, space Space) (*tracked, error) {
	if !r.softDirty {
		return nil, nil
	}
	started, err := startOf(pid)
	if err != nil {
		return nil, err
	}
	p := r.seen[space]
	if p == nil || p.pid != pid || p.read != nil && p.started != started {
		p = &tracked{pid: pid, started: started, read: newTable[uint64]()}
		r.seen[space] = p
	}
	return p, nil
}

// startOf returns the start time of a process in ticks.
func startOf(pid int) (uint64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(b[strings.LastIndexByte(string(b), ')')+1:]), " ")
	f := strings.Fields(rest)
	if len(f) < 20 {
		return 0, errors.New("no start time in /proc/PID/stat")
	}
	return strconv.ParseUint(f[19], 10, 64)
}

// Tracks reports whether r uses soft-dirty tracking.
func (r *Reader) Tracks() bool { return r != nil && r.softDirty }

// unwritten returns the pages of a frozen process that are unchanged since a round read them, or nil if that is
// unknown.
func (r *Reader) unwritten(space Space) (*table[bool], error) {
	if !r.Tracks() {
		return nil, nil
	}
	p := r.seen[space]
	if p == nil || p.read == nil {
		return nil, nil
	}
	if started, err := startOf(p.pid); err != nil || started != p.started {
		return nil, nil // it has exited, and another process has its PID inside the container
	}
	pagemap, err := os.Open(fmt.Sprintf("/proc/%d/pagemap", p.pid))
	if err != nil {
		return nil, err
	}
	defer pagemap.Close()
	regions, err := readMaps(p.pid)
	if err != nil {
		return nil, err
	}
	same := newTable[bool]()
	for _, reg := range regions {
		if reg.shared {
			continue
		}
		err := entries(pagemap, reg, func(page, e uint64) error {
			if own(reg, e) && p.same(page, e) {
				same.set(page, true)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	if p.read == nil {
		return nil, nil
	}
	return same, nil
}
