package memory

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Reader reads the memory of running processes for one migration. With write tracking, later rounds and the last pass
// read only the private pages that have changed.
type Reader struct {
	tracer      Tracer // nil without write tracking
	canProtect  bool
	softDirty   bool
	skipsUnused bool // see proc.CanSkipUnused
	rounds      int
	processes   map[Space]*running
	segments    map[Space]*segment // those that are mapped
}

// NewReader returns a new Reader. With a tracer, it tracks writes where the kernel supports that, and must be closed.
func NewReader(tracer Tracer) *Reader {
	return &Reader{
		tracer: tracer, canProtect: tracer != nil && canProtect(), softDirty: tracer != nil && hasSoftDirty(),
		skipsUnused: proc.CanSkipUnused(), segments: map[Space]*segment{},
	}
}

// Close ends the tracking. That takes about 0.1 s per GiB in a process that still exists, which waits meanwhile if it
// changes its mappings.
func (r *Reader) Close() {
	for _, p := range r.processes {
		p.stopTracking()
	}
	for _, s := range r.segments {
		s.close()
	}
	clear(r.processes)
	clear(r.segments)
}

// running is a process that a round has found.
type running struct {
	pid     int
	space   Space
	started uint64 // start time in ticks; detects PID reuse
	size    int64  // bytes of anonymous memory

	tracker tracker  // may be nil
	regions []region // at the start of the round, and then at the tracker's scan
	unread  extents  // pages that the tracker has reported, and whose content the target may still lack
}

// Visit receives consecutive pages of a space. Data is valid until it returns.
type Visit func(space Space, first uint64, data []byte) error

// Round reads the current memory of the processes, each space in ascending order. It leaves out pages that are known to
// be unchanged since an earlier round passed them to visit. The result is not a consistent snapshot, and pages that
// disappear during the round are skipped.
func (r *Reader) Round(ctx context.Context, pids []int, visit Visit) error {
	defer func() { r.rounds++ }()
	buf := getBuffer()
	defer buf.release()
	all, err := r.find(pids)
	if err != nil {
		return err
	}
	// Shared memory comes first. It takes longest, and what the processes write meanwhile is still part of this round.
	if err := r.readShared(ctx, all, buf[:], visit); err != nil {
		return err
	}
	settled := r.arm(ctx, pids, all)
	for _, p := range all {
		if err := p.read(ctx, settled, buf[:], visit); err != nil && !gone(err) {
			return fmt.Errorf("failed to read the memory of process %s: %w", proc.Guest(p.pid), err)
		}
	}
	return nil
}

// find returns the processes that exist, and forgets all others.
func (r *Reader) find(pids []int) (all []*running, err error) {
	found := map[Space]*running{}
	bound := budget.Of(budget.Memory, 0)
	layouts := proc.ReadLayoutsWithin(bound, pids)
	if err := bound.Err(); err != nil {
		return nil, err
	}
	for _, pid := range pids {
		inside, size, err := readStatus(pid)
		p := &running{pid: pid, space: ProcessSpace(inside)}
		worthTracking := size >= trackingThreshold(len(pids)) || r.processes[p.space].tracked()
		if err == nil && r.tracer != nil && worthTracking {
			p.started, err = startOf(pid)
		}
		if gone(err) || found[p.space] != nil { // a PID may be reused during the round
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("failed to inspect process %s: %w", proc.Guest(pid), err)
		}
		if old := r.processes[p.space]; old != nil && old.pid == pid && old.started == p.started {
			p = old
		}
		p.size = size
		p.regions = regionsOf(layouts[pid])
		tooMany := bound.Spend("the regions", cap(p.regions)*int(unsafe.Sizeof(region{}))) != nil
		tooSparse := !r.skipsUnused && p.isSparse()
		if tooMany || tooSparse {
			p.leaveToDump()
		}
		found[p.space] = p
		all = append(all, p)
	}
	for space, p := range r.processes {
		if found[space] != p {
			p.stopTracking()
		}
	}
	r.processes = found
	return all, nil
}

// isSparse reports whether the pagemap of a process is large, and longer than its memory.
func (p *running) isSparse() bool {
	const small, bytesPerEntry = 8 << 20, 8
	var length uint64
	for _, r := range p.regions {
		if !r.shared && !r.skip {
			length += (r.end - r.start) / PageSize * bytesPerEntry
		}
	}
	return length > max(small, uint64(p.size))
}

// leaveToDump makes the round ignore a process.
func (p *running) leaveToDump() {
	p.stopTracking()
	p.size = 0
	p.regions = nil
}

func (p *running) tracked() bool { return p != nil && p.tracker != nil }

// arm finds the changed pages of the processes that can be tracked. It reports whether every later write to them will
// be seen.
func (r *Reader) arm(ctx context.Context, pids []int, all []*running) (settled bool) {
	if !r.canProtect && !r.softDirty {
		return false
	}
	r.startTracking(ctx, all)
	proc.Each(all, func(p *running) {
		if !p.tracked() {
			return
		}
		if p.arm() != nil || !p.trackable() { // the next round starts anew
			p.stopTracking()
		}
	})
	return slices.ContainsFunc(all, (*running).tracked) && r.tracer.Settle(ctx, pids)
}

// hasOwnIPC reports whether a process is in another IPC namespace than the container's init.
func (r *Reader) hasOwnIPC(p *running) bool {
	init := r.processes[ProcessSpace(1)]
	return init != nil && proc.Link(p.pid, "ns/ipc") != proc.Link(init.pid, "ns/ipc")
}

// readShared reads the segments that the processes have mapped.
func (r *Reader) readShared(ctx context.Context, all []*running, buf []byte, visit Visit) error {
	type mapping struct {
		pid int
		region
	}
	found := map[Space]mapping{}
	for _, p := range all {
		for _, reg := range p.regions {
			// The segments of another IPC namespace have the same numbers as those of init, and are left to the dump.
			isAmbiguous := reg.systemV && r.hasOwnIPC(p)
			if reg.shared && !reg.skip && !isAmbiguous {
				found[SharedSpace(reg.inode)] = mapping{p.pid, reg}
			}
		}
	}
	maps.DeleteFunc(r.segments, func(space Space, s *segment) bool {
		_, used := found[space]
		if !used { // holding it would keep its memory allocated
			s.close()
		}
		return !used
	})
	for _, space := range slices.Sorted(maps.Keys(found)) {
		s := openSegment(found[space].pid, found[space].region)
		if s == nil {
			continue
		}
		if old := r.segments[space]; old != nil {
			if old.birth == s.birth {
				s, old = old, s
			}
			old.close()
			delete(r.segments, space)
		}
		if r.tracer != nil {
			s.remap()
		}
		err := s.read(ctx, space, buf, visit)
		if s.mapped == nil {
			s.close()
		} else {
			r.segments[space] = s
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// gone reports whether err means that the process has exited.
func gone(err error) bool { return errors.Is(err, unix.ESRCH) || errors.Is(err, fs.ErrNotExist) }

// region is a mapping.
type region struct {
	start, end uint64
	shared     bool
	file       bool // it is anything but anonymous private memory
	skip       bool // the rounds do not read it
	ring       bool // it is the ring of asynchronous I/O
	inode      uint64
	systemV    bool // a System V segment, whose inode is its ID
}

func (r region) pages() extent { return extent{r.start / PageSize, r.end / PageSize} }

// openPagemap opens the pagemap of a process. It must not be kept, because exec replaces the address space.
func openPagemap(pid int) (*os.File, error) { return os.Open(proc.Path(pid, "pagemap")) }

// read reads the private memory that may have changed. Unless settled is set, the next round reads it again.
func (p *running) read(ctx context.Context, settled bool, buf []byte, visit Visit) error {
	pagemap, err := openPagemap(p.pid)
	if err != nil {
		return err
	}
	defer pagemap.Close()
	mem, err := openMemory(p.pid)
	if err != nil {
		return err
	}
	defer mem.Close()
	window := &proc.PageWindow{File: pagemap}
	from := liveMemory{p.pid, pagemap, mem}
	var done extents
	for _, r := range p.regions {
		var wanted extents
		tracked := p.tracked() && !r.file
		switch {
		case r.skip || r.shared:
		case tracked:
			wanted = p.unread.within(r.pages())
		default:
			wanted, err = ownPages(window, r.pages())
		}
		for i := 0; i < len(wanted) && err == nil; i++ {
			err = from.read(wanted[i], buf, func(first uint64, data []byte) error {
				e := extent{first, first + uint64(len(data)/PageSize)}
				if tracked && p.tracker.confirm(pagemap, e) == nil {
					done.add(e)
				}
				if err := ctx.Err(); err != nil {
					return err
				}
				return visit(p.space, first, data)
			})
		}
		if err != nil {
			return err
		}
	}
	if settled {
		p.unread = p.unread.without(done)
	}
	return nil
}

// ownPages returns the private pages that exist in e, except those that were only read.
func ownPages(pagemap *proc.PageWindow, e extent) (found extents, _ error) {
	zero := zeroFrame()
	for page := e.first; page < e.end; page = proc.SkipUnused(pagemap.File, page+1, e.end) {
		entry, err := pagemap.Entry(page)
		if err != nil {
			return nil, err
		}
		if own(entry) && entry&pmFrame != zero {
			found.add(extent{page, page + 1})
		}
	}
	return found, nil
}

// insidePID returns the PID of a process in its container.
func insidePID(pid int) (int, error) {
	inside, _, err := readStatus(pid)
	return inside, err
}

// readStatus returns the PID of a process in its container, and its anonymous memory in bytes.
func readStatus(pid int) (inside int, size int64, err error) {
	status, err := proc.ReadStatus(pid)
	if err != nil {
		return 0, 0, err
	}
	inside = status.OuterPID()
	if inside == 0 { // it is being reaped
		return 0, 0, unix.ESRCH
	}
	return inside, status.Bytes("RssAnon") + status.Bytes("VmSwap"), nil
}

// startOf returns the start time of a process in ticks.
func startOf(pid int) (uint64, error) {
	stat, err := proc.ReadStat(pid)
	return stat.Started, err
}

// readMaps returns the mappings of a process. It fails if the process has exited, or is a zombie.
func readMaps(pid int) ([]region, error) {
	regions := regionsOf(proc.ReadLayoutsWithin(budget.Of(budget.Memory, 0), []int{pid})[pid])
	if len(regions) == 0 {
		return nil, unix.ESRCH
	}
	return regions, nil
}

// regionsOf returns ascending regions that do not overlap. The kernel produces the list in pieces, so a mapping that is
// merged concurrently can start before the end of the previous one.
func regionsOf(mappings []*proc.Mapping) []region {
	all := make([]region, 0, len(mappings))
	var end uint64
	for _, m := range mappings {
		r, ok := regionOf(m)
		if !ok || r.end <= end {
			continue
		}
		r.start = max(r.start, end)
		all = append(all, r)
		end = r.end
	}
	return all
}

func regionOf(m *proc.Mapping) (r region, ok bool) {
	if m.Start >= m.End || m.Name == "[vsyscall]" {
		return r, false
	}
	inode, err := strconv.ParseUint(m.Inode, 10, 64)
	if err != nil {
		return r, false
	}
	r.start = m.Start
	r.end = m.End
	r.inode = inode

	named := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(m.Name, prefix) })
	}
	r.shared = m.Shared()
	anonymous := m.Name == "" || named("[heap]", "[stack]", "[anon:")
	r.file = r.shared || !anonymous
	r.systemV = named("/SYSV")
	r.ring = named("/[aio]", "anon_inode:[io_uring]")
	segment := named("/dev/zero (deleted)", "/SYSV", "/memfd:", "[anon_shmem:")
	sharedFile := r.shared && !segment
	r.skip = strings.HasPrefix(m.Permissions, "---") || sharedFile || named("[v") // vvar and vdso
	return r, true
}

// Bits of an entry of /proc/PID/pagemap.
const (
	pmPresent   = 1 << 63
	pmSwapped   = 1 << 62
	pmFile      = 1 << 61 // a page of a file, or of shared memory
	pmGuard     = 1 << 58
	pmExclusive = 1 << 56 // no other process has the page
)

// own reports whether a pagemap entry is a private page of the process.
func own(entry uint64) bool { return entry&(pmPresent|pmSwapped) != 0 && entry&(pmGuard|pmFile) == 0 }

// entries calls f for the pages in e. It may leave out pages that do not exist. Mappings are many and mostly small, so
// the buffer is on the stack.
func entries(pagemap *os.File, e extent, f func(page, entry uint64)) error {
	var buf [regionPages * 8]byte
	for page := e.first; page < e.end; page = proc.SkipUnused(pagemap, page, e.end) {
		count := min(regionPages-page%regionPages, e.end-page)
		n, err := unix.Pread(int(pagemap.Fd()), buf[:count*8], int64(page*8))
		if err != nil {
			return err
		}
		if n < 8 { // the process has exited or called exec
			return unix.ESRCH
		}
		for at := 0; at+8 <= n; at += 8 {
			f(page, binary.NativeEndian.Uint64(buf[at:]))
			page++
		}
	}
	return nil
}

func openMemory(pid int) (*os.File, error) { return os.Open(fmt.Sprintf("/proc/%d/mem", pid)) }

// liveMemory is the memory of a running process.
type liveMemory struct {
	pid          int
	pagemap, mem *os.File
}

// read reads pages in pieces, and skips those that no longer exist. It looks each piece up just before, because reading
// an unmapped address from /proc/PID/mem would extend a stack above it.
func (m liveMemory) read(e extent, buf []byte, visit func(first uint64, data []byte) error) error {
	var kinds [maxRun]uint64 // zero for a page that is gone
	for ; e.first < e.end; e.first += maxRun {
		piece := extent{e.first, min(e.end, e.first+maxRun)}
		clear(kinds[:])
		err := entries(m.pagemap, piece, func(page, entry uint64) {
			if own(entry) {
				kinds[page-piece.first] = entry&pmExclusive | 1
			}
		})
		end := piece.end - piece.first
		for i := uint64(0); i < end && err == nil; {
			n := uint64(1)
			got := 0
			for i+n < end && kinds[i+n] == kinds[i] {
				n++
			}
			if kinds[i] != 0 {
				got, err = m.readAt(buf[:n*PageSize], (piece.first+i)*PageSize, kinds[i]&pmExclusive != 0)
			}
			if got >= PageSize {
				err = visit(piece.first+i, buf[:got&^(PageSize-1)])
			}
			i += n
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readAt reads up to the first page that cannot be read. process_vm_readv is faster, but it pins the pages. The kernel
// then gives the process its own copy of each page that it shares since a fork, charged to the container.
func (m liveMemory) readAt(buf []byte, addr uint64, exclusive bool) (n int, err error) {
	if exclusive {
		local := []unix.Iovec{{Base: &buf[0], Len: uint64(len(buf))}}
		n, err = unix.ProcessVMReadv(m.pid, local, []unix.RemoteIovec{{Base: uintptr(addr), Len: len(buf)}}, 0)
	} else {
		n, err = m.mem.ReadAt(buf, int64(addr))
	}
	switch {
	case errors.Is(err, io.EOF): // the process has exited or called exec
		return 0, unix.ESRCH
	case errors.Is(err, unix.EIO), errors.Is(err, unix.EFAULT):
		return max(n, 0), nil
	}
	return n, err
}

// readAll reads pages that a frozen process is known to have. That includes pages without read permission, which
// programs use to hide keys.
func readAll(pid int, first, n uint64, buf []byte, visit func(first uint64, data []byte) error) error {
	mem, err := openMemory(pid)
	if err != nil {
		return err
	}
	defer mem.Close()
	return readFrozen(mem, extent{first, first + n}, buf, visit)
}

func readFrozen(mem *os.File, e extent, buf []byte, visit func(first uint64, data []byte) error) error {
	for e.first < e.end {
		data := buf[:min((e.end-e.first)*PageSize, uint64(len(buf)))]
		if _, err := mem.ReadAt(data, int64(e.first*PageSize)); err != nil {
			return fmt.Errorf("failed to read pages at %#x: %w", e.first*PageSize, err)
		}
		if err := visit(e.first, data); err != nil {
			return err
		}
		e.first += uint64(len(data) / PageSize)
	}
	return nil
}
