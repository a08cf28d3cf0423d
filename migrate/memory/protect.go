package memory

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// protector is a tracker that uses the asynchronous write protection of a userfaultfd. The kernel lifts the protection
// of a page at the first write, without our help, and PAGEMAP_SCAN reports and protects such pages in one step.
//
// A page is unchanged if it is protected and its mapping is registered. New, moved and inherited mappings are not
// registered. Only pages that exist are protected, because the markers for missing pages would look like swapped pages
// to CRIU. Closing the userfaultfd, also by the death of the agent, ends the tracking.
type protector struct{ uffd *os.File }

// Ioctls and their flags.
const (
	uffdAPI      = 0xc018aa3f
	uffdRegister = 0xc020aa00
	pagemapScan  = 0xc0606610

	uffdVersion      = 0xaa
	uffdAsyncProtect = 1<<13 | 1<<15 // UFFD_FEATURE_WP_UNPOPULATED and UFFD_FEATURE_WP_ASYNC
	uffdModeProtect  = 2

	scanProtect        = 1 // PM_SCAN_WP_MATCHING
	scanOnlyRegistered = 2 // PM_SCAN_CHECK_WPASYNC
)

// Categories of pages in PAGEMAP_SCAN.
const (
	pageRegistered = 1 << 0
	pageWritten    = 1 << 1
	pageFile       = 1 << 2
	pagePresent    = 1 << 3
	pageSwapped    = 1 << 4
	pageZero       = 1 << 5
	pageGuard      = 1 << 8 // since Linux 6.15
)

func ioctl(f *os.File, request uintptr, arg unsafe.Pointer) (int, error) {
	for {
		n, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(arg))
		runtime.KeepAlive(f)
		if errno == 0 {
			return int(n), nil
		}
		if errno != unix.EINTR {
			return 0, errno
		}
	}
}

func enableProtection(uffd *os.File) error {
	_, err := ioctl(uffd, uffdAPI, unsafe.Pointer(&[3]uint64{uffdVersion, uffdAsyncProtect}))
	return err
}

// canProtect reports whether the kernel supports a protector. Linux 6.7 added both parts.
var canProtect = sync.OnceValue(func() bool {
	const userModeOnly = 1
	fd, _, errno := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|userModeOnly, 0, 0)
	if errno != 0 {
		return false
	}
	uffd := os.NewFile(fd, "userfaultfd")
	defer uffd.Close()
	return runtime.GOARCH == "amd64" && enableProtection(uffd) == nil
})

// emptyCategories returns the categories of pages that a checkpoint leaves out, because they have no content or that of
// their file.
var emptyCategories = sync.OnceValue(func() uint64 {
	if pagemap, err := os.Open("/proc/self/pagemap"); err == nil {
		defer pagemap.Close()
		if _, err := (&scanRequest{all: pageGuard}).do(pagemap); err == nil {
			return pageFile | pageZero | pageGuard
		}
	}
	return pageFile | pageZero
})

// newProtector takes over the userfaultfd of a process. It returns nil if the process cannot be tracked.
func newProtector(pid int, uffd *os.File) tracker {
	pagemap, err := openPagemap(pid)
	if err != nil {
		uffd.Close()
		return nil
	}
	defer pagemap.Close()
	// A mapping that is already registered belongs to the process's own userfaultfd, or to that of an earlier
	// migration.
	regions, err := readMaps(pid)
	isRegistered := func(r region) bool { return !r.file && registered(pagemap, r) }
	if err != nil || slices.ContainsFunc(regions, isRegistered) || enableProtection(uffd) != nil {
		uffd.Close()
		return nil
	}
	return protector{uffd}
}

func (p protector) close() { p.uffd.Close() }

func (protector) confirm(*os.File, extent) error { return nil }

func (protector) prepareLast(int, *os.File) error { return nil }

// prepare registers the anonymous mappings that are not registered yet.
func (p protector) prepare(pagemap *os.File, regions []region) error {
	for i := 0; i < len(regions); i++ {
		first := i
		for i < len(regions) && !regions[i].file && !registered(pagemap, regions[i]) {
			i++
		}
		if i == first {
			continue
		}
		// The range includes the gaps around the mappings. A range that ended inside a mapping which has just grown
		// would split it, and the process could no longer mremap it as a whole.
		e := extent{regions[first].pages().first, regions[i-1].pages().end}
		if first > 0 {
			e.first = regions[first-1].pages().end
		}
		if i < len(regions) {
			e.end = regions[i].pages().first
		}
		err := p.register(e)
		if errors.Is(err, unix.ENOMEM) || errors.Is(err, unix.ESRCH) { // the process has called exec
			return err
		}
		if err != nil { // the kernel refuses some kinds of mappings, whose pages then always count as changed
			for _, r := range regions[first:i] {
				_ = p.register(r.pages())
			}
		}
		if err := p.unprotect(pagemap, e); err != nil {
			return err
		}
	}
	return nil
}

func (p protector) register(e extent) error {
	_, err := ioctl(p.uffd, uffdRegister,
		unsafe.Pointer(&[4]uint64{e.first * PageSize, (e.end - e.first) * PageSize, uffdModeProtect}))
	return err
}

// unprotect makes all pages of newly registered mappings count as changed. Before Linux 6.13, mremap leaves pages
// marked as protected, and writes to them then do not clear the mark.
func (p protector) unprotect(pagemap *os.File, e extent) error {
	var failed error
	request := scanRequest{inverted: pageWritten, all: pageRegistered | pageWritten, any: pagePresent | pageSwapped}
	err := request.each(pagemap, e, func(e extent, _ uint64) {
		if _, err := ioctl(p.uffd, uffdProtect,
			unsafe.Pointer(&[3]uint64{e.first * PageSize, (e.end - e.first) * PageSize})); err != nil {
			failed = err
		}
	})
	return errors.Join(err, failed)
}

func (protector) scan(pagemap *os.File, e extent, last bool, f func(e extent, changed bool)) error {
	empty := emptyCategories()
	request := scanRequest{
		inverted: empty, all: empty, any: pagePresent | pageSwapped, returned: pageRegistered | pageWritten,
	}
	if !last {
		request.flags = scanProtect // this skips mappings that are not registered
	}
	return request.each(pagemap, e, func(e extent, categories uint64) { f(e, categories != pageRegistered) })
}

// registered reports whether a mapping is registered for asynchronous write protection.
func registered(pagemap *os.File, r region) bool {
	_, err := (&scanRequest{flags: scanOnlyRegistered, start: r.start, end: r.start + PageSize}).do(pagemap)
	return err == nil
}

// scanRequest is struct pm_scan_arg.
type scanRequest struct {
	size, flags, start, end, walkEnd uint64
	results                          *scanResults
	capacity, maxPages               uint64
	inverted, all, any, returned     uint64 // categories
}

// scanResults is as long as the kernel's own buffer. With a longer one, Linux 7.3 may report an end of the walk that
// lies before its last result.
type scanResults [512]struct{ start, end, categories uint64 }

var spareResults = sync.Pool{New: func() any { return new(scanResults) }}

func (s *scanRequest) do(pagemap *os.File) (int, error) {
	s.size = uint64(unsafe.Sizeof(*s))
	return ioctl(pagemap, pagemapScan, unsafe.Pointer(s))
}

// each calls f for the pages in e that match.
func (s *scanRequest) each(pagemap *os.File, e extent, f func(e extent, categories uint64)) error {
	s.results = spareResults.Get().(*scanResults)
	defer spareResults.Put(s.results)
	s.start = e.first * PageSize
	s.end = e.end * PageSize
	s.capacity = uint64(len(s.results))
	for ; s.start < s.end; s.start = s.walkEnd {
		n, err := s.do(pagemap)
		if err != nil {
			return err
		}
		for _, r := range s.results[:n] {
			f(extent{r.start / PageSize, r.end / PageSize}, r.categories)
			s.walkEnd = max(s.walkEnd, r.end)
		}
	}
	return nil
}
