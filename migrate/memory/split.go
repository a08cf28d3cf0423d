package memory

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"
)

// Filler writes memory into processes that CRIU has restored and that have not run yet. CRIU takes a page fault for
// each page, and a write from outside is much cheaper. Split therefore removes most pages from CRIU's images, and Fill
// writes them afterwards. All state is in the images directory, so that a restarted agent can continue.
type Filler struct{}

// Files that Filler adds to the images directory. A PID follows the first two names.
const (
	planName     = "fill-"
	wholeName    = "whole-"
	unfilledName = "unfilled" // exists until the memory is complete
	firstKept    = 1 << 20    // first number for the pages files that Split creates
)

// Split prepares a restore after which Fill must be called.
func (f Filler) Split(images string) error {
	dir, err := os.OpenRoot(images)
	if err != nil {
		return fmt.Errorf("failed to split the checkpoint: %w", err)
	}
	defer dir.Close()
	if err := join(dir); err != nil {
		return err
	}
	all, err := readProcesses(dir)
	if err != nil {
		return err
	}
	if err := dir.WriteFile(unfilledName, nil, 0o600); err != nil {
		return fmt.Errorf("failed to split the checkpoint: %w", err)
	}
	common := inherited(all)
	var group errgroup.Group
	group.SetLimit(workers())
	for pid, p := range all {
		group.Go(func() error {
			if err := split(dir, pid, p, common); err != nil {
				return fmt.Errorf("failed to split the checkpoint of process %d: %w", pid, err)
			}
			return nil
		})
	}
	return group.Wait()
}

// mapping identifies a mapping by its process and start address.
type mapping struct {
	pid   int
	start uint64
}

// inherited returns the mappings that a parent and its child may share since a fork. CRIU must restore them, so that
// their pages are shared again.
func inherited(all map[int]*process) map[mapping]bool {
	common := map[mapping]bool{}
	for _, child := range all {
		parent := all[child.parent]
		if parent == nil {
			continue
		}
		ends := map[uint64]uint64{}
		for _, v := range parent.maps {
			ends[v.start] = v.end
		}
		for _, v := range child.maps {
			if ends[v.start] == v.end {
				common[mapping{child.pid, v.start}], common[mapping{parent.pid, v.start}] = true, true
			}
		}
	}
	return common
}

func split(dir *os.Root, pid int, p *process, common map[mapping]bool) error {
	name := ProcessSpace(pid).image()
	number, runs, err := readPagemap(dir, name)
	if err != nil {
		return err
	}
	special, err := p.rseq(dir)
	if err != nil {
		return err
	}
	fill, keep := p.divide(runs, special, common)
	if len(fill) == 0 {
		return nil
	}
	if err := writePlan(dir, pid, number, fill); err != nil {
		return err
	}
	if err := dir.Rename(name, wholeName+strconv.Itoa(pid)); err != nil {
		return err
	}
	return writeKept(dir, name, number, firstKept+uint32(pid), keep)
}

// divide separates the pages that Fill writes from those that CRIU restores.
func (p *process) divide(runs []run, special map[uint64]bool, common map[mapping]bool) (fill, keep []run) {
	maps := p.maps
	for _, r := range runs {
		for r.n > 0 {
			for len(maps) > 0 && maps[0].end <= r.page*PageSize {
				maps = maps[1:]
			}
			n, to := r.n, &keep
			if len(maps) > 0 {
				if start, end := maps[0].start/PageSize, maps[0].end/PageSize; r.page < start {
					n = uint32(min(uint64(n), start-r.page))
				} else if n = uint32(min(uint64(n), end-r.page)); maps[0].writable() && !common[mapping{p.pid, maps[0].start}] {
					n, to = upTo(special, r.page, n), &fill
				}
			}
			if special[r.page] {
				n, to = 1, &keep
			}
			*to = appendRun(*to, run{r.page, n, r.at, r.flags})
			r.page, r.at, r.n = r.page+uint64(n), r.at+n, r.n-n
		}
	}
	return fill, keep
}

// upTo returns how many of n pages come before the next special one.
func upTo(special map[uint64]bool, page uint64, n uint32) uint32 {
	for s := range special {
		if s > page && s < page+uint64(n) {
			n = uint32(s - page)
		}
	}
	return n
}

func appendRun(to []run, r run) []run {
	if n := len(to); n > 0 {
		if l := &to[n-1]; l.page+uint64(l.n) == r.page && l.at+l.n == r.at && l.flags == r.flags {
			l.n += r.n
			return to
		}
	}
	return append(to, r)
}

// writeKept writes the images of the pages that CRIU restores.
func writeKept(dir *os.Root, name string, from, number uint32, keep []run) (err error) {
	in, err := dir.Open(fmt.Sprintf("pages-%d.img", from))
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := dir.OpenFile(fmt.Sprintf("pages-%d.img", number), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	list, err := createPagemap(dir, name, number)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, list.close()) }()
	buf, end := getBuffer(), uint32(0)
	defer buf.release()
	for _, r := range keep {
		list.add(r.page, uint64(r.n), r.flags)
		for r.n > 0 {
			n := min(r.n, maxRun)
			if err := errors.Join(readPages(in, r.at, buf[:n*PageSize]), writePages(out, end, buf[:n*PageSize])); err != nil {
				return err
			}
			r.at, r.n, end = r.at+n, r.n-n, end+n
		}
	}
	return nil
}

// writePlan records which pages Fill must write into a process, and from which pages file.
func writePlan(dir *os.Root, pid int, number uint32, fill []run) error {
	b := binary.LittleEndian.AppendUint32(nil, number)
	for _, r := range fill {
		b = binary.LittleEndian.AppendUint64(b, r.page)
		b = binary.LittleEndian.AppendUint32(b, r.n)
		b = binary.LittleEndian.AppendUint32(b, r.at)
	}
	return dir.WriteFile(planName+strconv.Itoa(pid), b, 0o600)
}

func readPlan(dir *os.Root, pid int) (number uint32, fill []run, err error) {
	b, err := dir.ReadFile(planName + strconv.Itoa(pid))
	if err != nil || len(b)%16 != 4 {
		return 0, nil, fmt.Errorf("failed to read the fill plan of process %d: %w", pid, err)
	}
	in := bytes.NewBuffer(b)
	number = binary.LittleEndian.Uint32(in.Next(4))
	for in.Len() > 0 {
		fill = append(fill, run{binary.LittleEndian.Uint64(in.Next(8)), binary.LittleEndian.Uint32(in.Next(4)), binary.LittleEndian.Uint32(in.Next(4)), 0})
	}
	return number, fill, nil
}

// Join undoes Split, so that CRIU restores all pages.
func (Filler) Join(images string) error {
	dir, err := os.OpenRoot(images)
	if err != nil {
		return fmt.Errorf("failed to join the checkpoint: %w", err)
	}
	defer dir.Close()
	return join(dir)
}

func join(dir *os.Root) error {
	pids, err := planned(dir)
	if err != nil {
		return err
	}
	for _, pid := range pids {
		err := dir.Rename(wholeName+strconv.Itoa(pid), ProcessSpace(pid).image())
		if errors.Is(err, fs.ErrNotExist) { // Split was interrupted
			err = nil
		}
		if err := errors.Join(err, dir.Remove(planName+strconv.Itoa(pid))); err != nil {
			return fmt.Errorf("failed to join the checkpoint: %w", err)
		}
	}
	return markFilled(dir)
}

// markFilled records that the memory is complete.
func markFilled(dir *os.Root) error {
	if err := dir.Remove(unfilledName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to fill memory: %w", err)
	}
	return nil
}

// planned returns the processes that have a fill plan.
func planned(dir *os.Root) (pids []int, err error) {
	entries, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return nil, fmt.Errorf("failed to read the checkpoint: %w", err)
	}
	for _, e := range entries {
		if after, ok := strings.CutPrefix(e.Name(), planName); ok {
			pid, err := strconv.Atoi(after)
			if err != nil {
				return nil, fmt.Errorf("failed to read the checkpoint: %w", err)
			}
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// Complete reports whether a copy that was restored from images has all of its memory. It returns true if the directory
// no longer exists.
func (Filler) Complete(images string) (bool, error) {
	dir, err := os.OpenRoot(images)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("failed to read the checkpoint: %w", err)
	}
	defer dir.Close()
	_, err = dir.Stat(unfilledName)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return false, err
}
