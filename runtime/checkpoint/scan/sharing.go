package scan

import (
	"encoding/binary"
	"math/bits"
	"os"
	"slices"
	"strings"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// shareExtension names our extension of CRIU that keeps more pages shared.
//
// CRIU restores a page as shared only between a process and its parent, if both run the same executable and have a
// mapping with the same bounds (prepare_cow_vmas in its mem.c). The extension "share" also accepts an anonymous mapping
// that starts inside one of the parent. Every other page of a process becomes a new page.
const shareExtension = "share"

// Sharing is runtime.ProcessScanner.Sharing for a CRIU with certain extensions.
func Sharing(pids []int, tolerance int64, hasExtension func(name string) bool) runtime.Sharing {
	if bound := sharingBound(pids); bound <= tolerance {
		return runtime.Sharing{Shared: bound, Copies: bound}
	}
	spaces := map[int]*addressSpace{}
	for _, pid := range pids {
		if s := readAddressSpace(pid); s != nil {
			spaces[pid] = s
		}
	}
	count := pageCount{frames: map[uint64]uint64{}, overlaps: hasExtension(shareExtension)}
	for _, s := range spaces {
		parent := spaces[s.parent]
		if parent != nil && !s.inherits(parent, spaces[parent.parent] == nil) {
			parent = nil
		}
		count.add(s, parent)
	}
	distinct := int64(0)
	for _, set := range count.frames {
		distinct += int64(bits.OnesCount64(set))
	}
	page := int64(os.Getpagesize())
	return runtime.Sharing{
		Shared: (count.mapped - distinct) * page, Copies: max(0, count.mapped-count.inherited-distinct) * page,
	}
}

// sharingBound returns an upper bound of Sharing.Shared without reading page tables: the anonymous memory of all
// processes except the largest.
func sharingBound(pids []int) int64 {
	var sum, largest int64
	for _, pid := range pids {
		st := proc.Status(pid)
		size := int64(max(0, st.Int("RssAnon"))+max(0, st.Int("VmSwap"))) << 10
		sum = sum + size
		largest = max(largest, size)
	}
	return sum - largest
}

// addressSpace lists the private mappings of a process that may have shared anonymous pages.
type addressSpace struct {
	pid, parent, session int
	executable           fileID
	mappings             map[mapping]bool
}

// mapping holds what CRIU compares between a parent and its child.
type mapping struct {
	start, end uint64
	file       string // device and inode
}

// inheritedEnd returns the address up to which a child's mapping can share the pages of this process. Unlike the
// extension, it does not leave out small overlaps, which hold at most a sixteenth of a mapping.
func (s *addressSpace) inheritedEnd(m mapping, overlaps bool) uint64 {
	const anonymous = "00:00 0"
	if s.mappings[m] {
		return m.end
	}
	if overlaps && m.file == anonymous {
		for own := range s.mappings {
			if own.file == anonymous && own.start <= m.start && m.start < own.end {
				return min(m.end, own.end)
			}
		}
	}
	return 0
}

// readAddressSpace returns nil for a process that has exited.
func readAddressSpace(pid int) *addressSpace {
	stat, err := proc.ReadStat(pid)
	if err != nil {
		return nil
	}
	smaps, err := proc.ReadText(proc.Path(pid, "smaps"))
	if err != nil {
		return nil
	}
	s := &addressSpace{pid: pid, parent: stat.Parent, session: stat.Session, mappings: sharedMappings(smaps)}

	var st unix.Statx_t
	exe := proc.Path(pid, "exe")
	if unix.Statx(unix.AT_FDCWD, exe, unix.AT_STATX_DONT_SYNC, unix.STATX_INO|unix.STATX_MNT_ID, &st) != nil {
		return nil
	}
	s.executable = fileID{st.Mnt_id, st.Ino}
	return s
}

func sharedMappings(smaps string) map[mapping]bool {
	out := map[mapping]bool{}
	var m mapping
	var private, shared bool
	for line := range strings.Lines(smaps) {
		key, _, _ := strings.Cut(line, " ")
		if !strings.HasSuffix(key, ":") {
			next, ok := proc.ParseMapping(line)
			private = ok && !next.Shared()
			shared = false
			if private {
				m = mapping{start: next.Start, end: next.End, file: next.Device + " " + next.Inode}
			}
			continue
		}
		if !private || strings.HasSuffix(line, " 0 kB\n") {
			continue
		}
		shared = shared || key == "Shared_Clean:" || key == "Shared_Dirty:" // these lines come before "Anonymous:"
		sharesAnonymous := shared && key == "Anonymous:"
		if sharesAnonymous || key == "Swap:" {
			out[m] = true
		}
	}
	return out
}

// inherits reports whether CRIU forks the process from its parent with the parent's pages. CRIU puts a helper process
// between init and an orphan of another session.
func (s *addressSpace) inherits(parent *addressSpace, parentIsInit bool) bool {
	orphan := parentIsInit && s.session != s.pid && s.session != parent.session
	return s.executable == parent.executable && !orphan
}

// pageCount counts the anonymous pages that are mapped more than once.
type pageCount struct {
	mapped    int64             // once for each process
	inherited int64             // of those, how many a restore takes from the parent
	frames    map[uint64]uint64 // a bit set of their page frames, 64 in each entry
	overlaps  bool              // CRIU has the extension
}

// Bits of an entry of /proc/PID/pagemap.
const (
	pagePresent   = 1 << 63
	pageSwapped   = 1 << 62
	pageFile      = 1 << 61
	pageGuard     = 1 << 58
	pageExclusive = 1 << 56
	pageFrame     = pageSwapped | (1<<55 - 1) // a place in RAM or in swap
)

// add counts the pages of a process. Parent is nil if the process inherits nothing.
func (c *pageCount) add(s, parent *addressSpace) {
	own := openPagemap(s.pid)
	parents := &pagemap{}
	if parent != nil {
		parents = openPagemap(parent.pid)
	}
	defer own.file.Close()
	defer parents.file.Close()
	size := uint64(os.Getpagesize())
	zero := zeroFrame()
	for m := range s.mappings {
		inherited := uint64(0)
		if parent != nil {
			inherited = parent.inheritedEnd(m, c.overlaps) / size
		}
		end := m.end / size
		for page := m.start / size; page < end; page += pagemapChunk {
			n := min(end-page, pagemapChunk)
			var before []uint64
			if page < inherited {
				before = parents.read(page, min(n, inherited-page))
			}
			for i, entry := range own.read(page, n) {
				frame := entry & pageFrame
				exists := entry&(pagePresent|pageSwapped) != 0
				if !exists || entry&(pageFile|pageGuard|pageExclusive) != 0 || frame == zero {
					continue
				}
				c.mapped++
				c.frames[frame/64] |= 1 << (frame % 64)
				if i < len(before) && before[i]&pageFrame == frame {
					c.inherited++
				}
			}
		}
	}
}

const pagemapChunk = 4096 // entries

// pagemap reads /proc/PID/pagemap. It reads nothing from a process that has exited.
type pagemap struct {
	file    *os.File
	bytes   []byte
	entries []uint64
}

func openPagemap(pid int) *pagemap {
	f, _ := os.Open(proc.Path(pid, "pagemap"))
	return &pagemap{file: f}
}

// read returns up to n entries, which are valid until the next call.
func (p *pagemap) read(page, n uint64) []uint64 {
	p.bytes = slices.Grow(p.bytes[:0], int(n*8))[:n*8]
	p.entries = p.entries[:0]
	got, _ := p.file.ReadAt(p.bytes, int64(page*8))
	for at := 0; at+8 <= got; at += 8 {
		p.entries = append(p.entries, binary.NativeEndian.Uint64(p.bytes[at:]))
	}
	return p.entries
}

// zeroFrame returns the frame of the kernel's zero page, which stands for memory that was only read. CRIU skips it.
var zeroFrame = sync.OnceValue(func() uint64 {
	size := os.Getpagesize()
	page, err := unix.Mmap(-1, 0, size, unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_POPULATE)
	if err != nil {
		return 0
	}
	defer func() { _ = unix.Munmap(page) }()
	p := openPagemap(os.Getpid())
	defer p.file.Close()
	if entries := p.read(uint64(uintptr(unsafe.Pointer(&page[0])))/uint64(size), 1); len(entries) == 1 {
		return entries[0] & pageFrame
	}
	return 0
})
