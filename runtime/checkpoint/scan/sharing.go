package scan

import (
	"bytes"
	"cmp"
	"math/bits"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// shareExtension names our extension of CRIU that keeps more pages shared.
//
// CRIU restores a page as shared only between a process and its parent, if both run the same executable and have a
// mapping with the same bounds (prepare_cow_vmas in its mem.c). The extension "share" also accepts an anonymous mapping
// that starts inside one of the parent. Every other page of a process becomes a new page.
const shareExtension = "share"

// sharing counts the copy-on-write pages of running or frozen processes.
func sharing(b *budget.Budget, r runtime.ScanRequest, layouts proc.Layouts, hasExtension HasExtension) runtime.Sharing {
	if bound := sharingBound(r.PIDs); bound <= r.Tolerance {
		return runtime.Sharing{Shared: bound, Copies: bound}
	}
	spaces := map[int]*addressSpace{}
	for pid, maps := range layouts {
		if s := readAddressSpace(b, pid, maps); s != nil {
			spaces[pid] = s
		}
	}
	count := pageCount{frames: map[uint64]uint64{}, overlaps: hasExtension(shareExtension)}
	for _, s := range spaces {
		parent := spaces[s.parent]
		if parent != nil && !s.inherits(parent, spaces[parent.parent] == nil) {
			parent = nil
		}
		const frameSetCost = 32 // bytes
		before := len(count.frames)
		count.add(s, parent)
		if b.Spend("the shared pages", frameSetCost*(len(count.frames)-before)) != nil {
			break
		}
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
	mappings             []*proc.Mapping // ascending
}

// inheritedEnd returns the address up to which a child's mapping can share the pages of this process. Unlike the
// extension, it does not leave out small overlaps, which hold at most a sixteenth of a mapping.
func (s *addressSpace) inheritedEnd(m *proc.Mapping, overlaps bool) uint64 {
	i, _ := slices.BinarySearchFunc(s.mappings, m.Start, func(own *proc.Mapping, address uint64) int {
		return cmp.Compare(own.End-1, address)
	})
	if i == len(s.mappings) {
		return 0
	}
	own := s.mappings[i]
	if own.Start > m.Start || own.Device != m.Device || own.Inode != m.Inode {
		return 0
	}
	if strings.HasPrefix(m.Name, "/memfd:") { // CRIU 4.2.1 does not recognize the parent's mapping as the same
		return 0
	}
	sameBounds := own.Start == m.Start && own.End == m.End
	anonymous := m.Inode == "0"
	if sameBounds || overlaps && anonymous {
		return min(m.End, own.End)
	}
	return 0
}

// maxSearched is the size in bytes up to which all private mappings of a process are searched in its pagemap. For more,
// it is faster to learn from smaps which of them have shared pages.
const maxSearched = 1 << 30

// readAddressSpace returns nil for a process that has exited.
func readAddressSpace(b *budget.Budget, pid int, maps []*proc.Mapping) *addressSpace {
	stat, err := proc.ReadStat(pid)
	if err != nil {
		return nil
	}
	s := &addressSpace{pid: pid, parent: stat.Parent, session: stat.Session}
	var size uint64
	for _, m := range maps {
		if !m.Shared() {
			s.mappings = append(s.mappings, m)
			size += m.End - m.Start
		}
	}
	if size > maxSearched {
		s.mappings = sharedMappings(b, pid, s.mappings)
	}
	const pointerCost = 8 // bytes
	if b.Spend("the memory mappings", pointerCost*cap(s.mappings)) != nil {
		return nil
	}

	var st unix.Statx_t
	exe := proc.Path(pid, "exe")
	if unix.Statx(unix.AT_FDCWD, exe, unix.AT_STATX_DONT_SYNC, unix.STATX_INO|unix.STATX_MNT_ID, &st) != nil {
		return nil
	}
	s.executable = fileID{st.Mnt_id, st.Ino}
	return s
}

// sharedMappings returns those of the private mappings that have swapped pages, or both shared and anonymous ones.
func sharedMappings(b *budget.Budget, pid int, private []*proc.Mapping) (out []*proc.Mapping) {
	var candidate *proc.Mapping // nil if the current mapping is not among them, or is listed already
	var shared bool
	b.Note(proc.Lines(proc.Path(pid, "smaps"), func(line []byte) error {
		word, _, _ := bytes.Cut(line, []byte(" "))
		if !bytes.HasSuffix(word, []byte(":")) {
			m, _ := proc.ParseMapping(string(line))
			for len(private) > 0 && private[0].Start < m.Start {
				private = private[1:]
			}
			candidate = nil
			shared = false
			if len(private) > 0 && private[0].Start == m.Start {
				candidate = private[0]
			}
			return b.Spend("the memory mappings", 0)
		}
		if candidate == nil || bytes.HasSuffix(line, []byte(" 0 kB\n")) {
			return nil
		}
		key := string(word)
		shared = shared || key == "Shared_Clean:" || key == "Shared_Dirty:" // these lines come before "Anonymous:"
		sharesAnonymous := shared && key == "Anonymous:"
		if sharesAnonymous || key == "Swap:" {
			out = append(out, candidate)
			candidate = nil
		}
		return nil
	}))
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
	pageFrame     = proc.FrameMask
)

// add counts the pages of a process. Parent is nil if the process inherits nothing.
func (c *pageCount) add(s, parent *addressSpace) {
	own := openPagemap(s.pid)
	defer own.File.Close()
	var parents *proc.PageWindow
	if parent != nil {
		parents = openPagemap(parent.pid)
		defer parents.File.Close()
	}
	size := uint64(os.Getpagesize())
	zero := proc.ZeroFrame()
	for _, m := range s.mappings {
		inherited := uint64(0)
		if parent != nil {
			inherited = parent.inheritedEnd(m, c.overlaps) / size
		}
		for page := m.Start / size; page < m.End/size; page = proc.SkipUnused(own.File, page+1, m.End/size) {
			entry, err := own.Entry(page)
			if err != nil { // the process has exited, or the mapping is [vsyscall]
				return
			}
			frame := entry & pageFrame
			exists := entry&(pagePresent|pageSwapped) != 0
			if !exists || entry&(pageFile|pageGuard|pageExclusive) != 0 || frame == zero {
				continue
			}
			c.mapped++
			c.frames[frame/64] |= 1 << (frame % 64)
			if page >= inherited {
				continue
			}
			if before, _ := parents.Entry(page); before&pageFrame == frame {
				c.inherited++
			}
		}
	}
}

// openPagemap returns a window that reads nothing if the process has exited.
func openPagemap(pid int) *proc.PageWindow {
	f, _ := os.Open(proc.Path(pid, "pagemap"))
	return &proc.PageWindow{File: f}
}
