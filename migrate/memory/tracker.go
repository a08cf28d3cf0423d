package memory

import (
	"context"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Tracer does the parts of write tracking that need ptrace.
type Tracer interface {
	// Userfaultfds returns a new userfaultfd for the address space of each process for which that is possible.
	Userfaultfds(ctx context.Context, pids []int) map[int]*os.File
	// Settle waits until no system call of the processes can still write through a page that it had pinned before. It
	// reports whether that is certain.
	Settle(ctx context.Context, pids []int) bool
}

// tracker knows which pages of the anonymous private mappings of one process have changed. A page has changed unless a
// scan of a round has reported it and nothing has written or replaced it since.
type tracker interface {
	// prepare comes before the scans of a round. After an error the tracker is useless.
	prepare(pagemap *os.File, regions []region) error
	// prepareLast is prepare for the last pass.
	prepareLast(pid int, pagemap *os.File) error
	// scan calls f for the pages in e that a dump would save, in ascending order. A round may leave some out.
	scan(pagemap *os.File, e extent, last bool, f func(e extent, changed bool)) error
	// confirm is called directly after a round has read pages.
	confirm(pagemap *os.File, e extent) error
	close()
}

// minTracked is the memory in bytes from which tracking a process, or keeping a segment mapped, saves more time than it
// takes.
const minTracked = 4 << 20

// A server with many workers is frozen for so long that tracking its small ones, such as the back ends of PostgreSQL,
// is worth the longer rounds.
const (
	manyProcesses    = 32
	minTrackedWorker = 1 << 20
)

// trackingThreshold returns the memory in bytes from which one of this many processes is tracked.
func trackingThreshold(processes int) int64 {
	if processes >= manyProcesses {
		return minTrackedWorker
	}
	return minTracked
}

// startTracking gives trackers to the large processes that have none.
func (r *Reader) startTracking(ctx context.Context, all []*running) {
	var wanted []*running
	var owners, inject []int
	for _, p := range all {
		if p.tracker != nil {
			owners = append(owners, p.pid)
		} else if p.size >= trackingThreshold(len(all)) && !hasRing(p.regions) && p.exists() {
			wanted = append(wanted, p)
		}
	}
	for _, p := range wanted {
		// Two trackers of one address space would each hide writes from the other.
		if r.canProtect && !slices.ContainsFunc(owners, p.mayShareMemory) {
			owners = append(owners, p.pid)
			inject = append(inject, p.pid)
		}
	}
	var files map[int]*os.File
	if len(inject) > 0 {
		files = r.tracer.Userfaultfds(ctx, inject)
	}
	proc.Each(wanted, func(p *running) {
		if file := files[p.pid]; file != nil {
			p.tracker = newProtector(p.pid, file)
		}
		if p.tracker == nil && r.softDirty {
			p.tracker = newSoftDirty(p.pid, r.rounds == 0)
		}
	})
}

// exists reports whether the PID still belongs to this process. Much of a round may have passed since it was found.
func (p *running) exists() bool {
	started, err := startOf(p.pid)
	return err == nil && started == p.started
}

// mayShareMemory reports whether another process may have the same address space, as after vfork.
func (p *running) mayShareMemory(other int) bool {
	const kcmpVM = 1
	order, _, errno := unix.Syscall6(unix.SYS_KCMP, uintptr(p.pid), uintptr(other), kcmpVM, 0, 0, 0)
	if errno != 0 {
		return errno != unix.ESRCH
	}
	return order == 0
}

// trackable reports whether the last scan of the tracker can be trusted. It cannot if a file has replaced an anonymous
// mapping just before: a protected page of a file that the process drops looks like an unchanged page in swap.
func (p *running) trackable() bool {
	now, err := readMaps(p.pid)
	if err != nil || hasRing(now) {
		return false
	}
	var scanned extents
	for _, r := range p.regions {
		if !r.file {
			scanned.add(r.pages())
		}
	}
	return !slices.ContainsFunc(now, func(r region) bool { return r.file && len(scanned.within(r.pages())) > 0 })
}

// hasRing reports whether a process may have asynchronous reads in flight. They fill pinned pages at any later time,
// which no tracker sees.
func hasRing(regions []region) bool {
	return slices.ContainsFunc(regions, func(r region) bool { return r.ring })
}

// arm finds the pages that the round must read. Writes from here on count as changes.
func (p *running) arm() error {
	regions, err := readMaps(p.pid)
	if err != nil {
		return err
	}
	pagemap, err := openPagemap(p.pid)
	if err != nil {
		return err
	}
	defer pagemap.Close()
	if err := p.tracker.prepare(pagemap, regions); err != nil {
		return err
	}
	var unread extents
	keep := func(e extent, changed bool) {
		if changed {
			unread.add(e)
		}
	}
	next := uint64(0)
	for _, r := range regions {
		if r.file || r.skip {
			continue
		}
		// An inaccessible mapping keeps its pages and their protection.
		p.unread.cut(extent{next, r.pages().first}, keep)
		if err := p.scan(pagemap, r.pages(), false, keep); err != nil {
			return err
		}
		next = r.pages().end
	}
	p.unread.cut(extent{next, maxPage}, keep)
	p.regions = regions
	p.unread = unread
	return nil
}

// scan is the tracker's scan, with the unread pages counted as changed.
func (p *running) scan(pagemap *os.File, e extent, last bool, f func(e extent, changed bool)) error {
	return p.tracker.scan(pagemap, e, last, func(e extent, changed bool) {
		p.unread.cut(e, func(e extent, unread bool) { f(e, changed || unread) })
	})
}

func (p *running) stopTracking() {
	if p.tracker != nil {
		p.tracker.close()
	}
	p.tracker = nil
	p.unread = nil
}
