package memory

import (
	"bytes"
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

	"golang.org/x/sys/unix"
)

// Reader reads the memory of running processes for one migration. With soft-dirty tracking, later rounds read only the
// pages written since the first round started.
type Reader struct {
	softDirty bool
	started   bool
	seen      map[Space]*tracked
}

// NewReader returns a new Reader. If track is set, it uses soft-dirty tracking where the kernel supports it.
func NewReader(track bool) *Reader {
	return &Reader{softDirty: track && hasSoftDirty(), seen: map[Space]*tracked{}}
}

// Visit receives consecutive pages of a space. Data is valid until it returns.
type Visit func(space Space, first uint64, data []byte) error

// Round reads the current memory of the processes, each space in ascending order. The result is not a consistent
// snapshot, and pages that disappear during the round are skipped.
func (r *Reader) Round(ctx context.Context, pids []int, visit Visit) error {
	if r.softDirty && !r.started {
		r.started = true
		if err := r.begin(pids); err != nil {
			return err
		}
	}
	seen := map[Space]bool{}
	shared := map[Space]map[uint64]source{}
	buf := getBuffer()
	defer buf.release()
	for _, pid := range pids {
		inside, err := insidePID(pid)
		if space := ProcessSpace(inside); err == nil && !seen[space] { // a PID may be reused during the round
			seen[space] = true
			err = r.readProcess(ctx, pid, space, buf[:], shared, visit)
		}
		if err != nil && !gone(err) {
			return fmt.Errorf("failed to read the memory of process %d: %w", pid, err)
		}
	}
	for _, space := range slices.Sorted(maps.Keys(shared)) {
		if err := readShared(ctx, space, shared[space], buf[:], visit); err != nil {
			return err
		}
	}
	return nil
}

// gone reports whether err means that the process has exited.
func gone(err error) bool { return errors.Is(err, unix.ESRCH) || errors.Is(err, fs.ErrNotExist) }

// source is where a page of shared memory can be read.
type source struct {
	pid  int
	addr uint64
}

// region is a mapping that can have pages of its own.
type region struct {
	start, end uint64
	shared     bool
	inode      uint64
	offset     uint64
}

func (r *Reader) readProcess(ctx context.Context, pid int, space Space, buf []byte, shared map[Space]map[uint64]source, visit Visit) error {
	p, err := r.track(pid, space)
	if err != nil {
		return err
	}
	regions, err := readMaps(pid)
	if err != nil {
		return err
	}
	pagemap, err := os.Open(fmt.Sprintf("/proc/%d/pagemap", pid))
	if err != nil {
		return err
	}
	defer pagemap.Close()
	mem, err := openMemory(pid)
	if err != nil {
		return err
	}
	defer mem.Close()
	for _, r := range regions {
		if err := ctx.Err(); err != nil {
			return err
		}
		wanted := func(page, entry uint64) bool {
			return own(r, entry) && (r.shared || p == nil || p.needsRead(page, entry))
		}
		err := runs(pagemap, r, wanted, func(first, n uint64) error {
			if !r.shared {
				return readRun(mem, first*PageSize, n, buf, func(addr uint64, data []byte) error {
					return visit(space, addr/PageSize, data)
				})
			}
			s := SharedSpace(r.inode)
			if shared[s] == nil {
				shared[s] = map[uint64]source{}
			}
			for page := first; page < first+n; page++ {
				shared[s][page-r.start/PageSize+r.offset/PageSize] = source{pid, page * PageSize}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// insidePID returns the PID of a process in its own PID namespace.
func insidePID(pid int) (int, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(line, "NSpid:"); ok {
			f := strings.Fields(v)
			return strconv.Atoi(f[len(f)-1])
		}
	}
	return 0, errors.New("no NSpid in /proc/PID/status")
}

// readMaps returns the mappings whose pages CRIU will dump. It leaves PROT_NONE mappings to the dump.
func readMaps(pid int) ([]region, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return nil, err
	}
	return parseMaps(b), nil
}

// parseMaps returns ascending regions that do not overlap. The kernel produces the list in pieces, so a mapping that is
// merged concurrently can start before the end of the previous one.
func parseMaps(text []byte) (all []region) {
	var end uint64
	for line := range bytes.Lines(text) {
		r, ok := parseMap(string(line))
		if !ok || r.end <= end {
			continue
		}
		if r.start < end {
			r.start, r.offset = end, r.offset+end-r.start
		}
		all, end = append(all, r), r.end
	}
	return all
}

func parseMap(line string) (r region, ok bool) {
	f := strings.Fields(line)
	if len(f) < 5 || len(f[1]) < 4 || strings.HasPrefix(f[1], "---") {
		return r, false
	}
	name := strings.Join(f[5:], " ")
	r.shared = f[1][3] == 's'
	anonymous := strings.HasPrefix(name, "/dev/zero (deleted)") || strings.HasPrefix(name, "/SYSV") || strings.HasPrefix(name, "/memfd:")
	if r.shared && !anonymous || strings.HasPrefix(name, "[v") { // backed by a file, or vvar or vsyscall
		return r, false
	}
	start, end, _ := strings.Cut(f[0], "-")
	var errs [4]error
	r.start, errs[0] = strconv.ParseUint(start, 16, 64)
	r.end, errs[1] = strconv.ParseUint(end, 16, 64)
	r.offset, errs[2] = strconv.ParseUint(f[2], 16, 64)
	r.inode, errs[3] = strconv.ParseUint(f[4], 10, 64)
	return r, errors.Join(errs[:]...) == nil && r.start < r.end
}

// Bits of an entry of /proc/PID/pagemap.
const (
	pmPresent = 1 << 63
	pmSwapped = 1 << 62
	pmFile    = 1 << 61 // a page of a file, or of shared memory
	pmGuard   = 1 << 58
)

// own reports whether a pagemap entry is a page that must be copied with the region.
func own(r region, entry uint64) bool {
	return entry&(pmPresent|pmSwapped) != 0 && entry&pmGuard == 0 && (r.shared || entry&pmFile == 0)
}

// entries calls f for every page of a region. Regions are many and mostly small, so the buffer is on the stack.
func entries(pagemap *os.File, r region, f func(page, entry uint64) error) error {
	var buf [512 * 8]byte
	for page, end := r.start/PageSize, r.end/PageSize; page < end; {
		n, err := unix.Pread(int(pagemap.Fd()), buf[:min(uint64(len(buf)), (end-page)*8)], int64(page*8))
		if err != nil {
			return err
		}
		if n < 8 {
			return nil // beyond the page tables
		}
		for at := 0; at+8 <= n; at += 8 {
			if err := f(page, binary.NativeEndian.Uint64(buf[at:])); err != nil {
				return err
			}
			page++
		}
	}
	return nil
}

// runs calls f for each run of pages of a region that are wanted.
func runs(pagemap *os.File, r region, wanted func(page, entry uint64) bool, f func(first, n uint64) error) error {
	var first, n uint64
	flush := func() error {
		if n == 0 {
			return nil
		}
		defer func() { n = 0 }()
		return f(first, n)
	}
	err := entries(pagemap, r, func(page, entry uint64) error {
		if !wanted(page, entry) {
			return flush()
		}
		if n == 0 {
			first = page
		}
		n++
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}

// openMemory opens the memory of a process. process_vm_readv would be faster, but it pins the pages, and the kernel then
// gives the process its own copy of each page that it shares since a fork, charged to the container.
func openMemory(pid int) (*os.File, error) { return os.Open(fmt.Sprintf("/proc/%d/mem", pid)) }

// readRun reads pages of a process in pieces. It skips pages that have been unmapped.
func readRun(mem *os.File, addr, n uint64, buf []byte, visit func(addr uint64, data []byte) error) error {
	for n > 0 {
		got, err := mem.ReadAt(buf[:min(n*PageSize, uint64(len(buf)))], int64(addr))
		if errors.Is(err, io.EOF) { // the process has exited or called exec
			return unix.ESRCH
		}
		if err != nil && !errors.Is(err, unix.EIO) {
			return err
		}
		pages := uint64(got) / PageSize
		if pages == 0 { // the first page is gone
			addr, n = addr+PageSize, n-1
			continue
		}
		if err := visit(addr, buf[:pages*PageSize]); err != nil {
			return err
		}
		addr, n = addr+pages*PageSize, n-pages
	}
	return nil
}

// readAll reads pages that a frozen process is known to have. That includes pages without read permission, which
// programs use to hide keys.
func readAll(pid int, first, n uint64, buf []byte, visit func(first uint64, data []byte) error) error {
	mem, err := openMemory(pid)
	if err != nil {
		return err
	}
	defer mem.Close()
	for n > 0 {
		part := min(n, uint64(len(buf)/PageSize))
		if _, err := mem.ReadAt(buf[:part*PageSize], int64(first*PageSize)); err != nil {
			return fmt.Errorf("failed to read pages of process %d at %#x: %w", pid, first*PageSize, err)
		}
		if err := visit(first, buf[:part*PageSize]); err != nil {
			return err
		}
		first, n = first+part, n-part
	}
	return nil
}

// readShared reads each page of shared memory through a process that has it mapped.
func readShared(ctx context.Context, space Space, at map[uint64]source, buf []byte, visit Visit) error {
	pages := slices.Sorted(maps.Keys(at))
	for len(pages) > 0 {
		if err := ctx.Err(); err != nil {
			return err
		}
		first, from, n := pages[0], at[pages[0]], 1
		for n < len(pages) && pages[n] == first+uint64(n) && at[pages[n]] == (source{from.pid, from.addr + uint64(n)*PageSize}) {
			n++
		}
		mem, err := openMemory(from.pid)
		if err == nil {
			err = readRun(mem, from.addr, uint64(n), buf, func(addr uint64, data []byte) error {
				return visit(space, first+(addr-from.addr)/PageSize, data)
			})
			mem.Close()
		}
		if err != nil && !gone(err) {
			return fmt.Errorf("failed to read shared memory: %w", err)
		}
		pages = pages[n:]
	}
	return nil
}
