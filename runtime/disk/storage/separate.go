package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

// A write to a shared block needs a free block, and no file system can reserve one for it. A reserved image therefore
// shares its blocks only until a separation has given the copy blocks of its own, in the background.
//
// Until then, the copy holds that much space as its spare: blocks that are allocated beyond its end. The spare is
// renamed and deleted with the copy, and it tells the next agent that the separation is unfinished.

const (
	spareOffset = 1 << 60  // far beyond the size that an image can grow to
	maxSpare    = 1 << 59  // bytes
	spareMargin = 16 * mib // bytes for the structures of XFS

	separationStep = mib // bytes in one call, during which writes to the file wait
	// separationDelay lets the operation that made the copy finish first.
	separationDelay = time.Second
	// watchInterval is how often a separation that waits looks at the free space of the host.
	watchInterval = 10 * time.Millisecond
)

// separating lets one copy be separated at a time, so that a snapshot finds the previous one finished.
var separating sync.Mutex

// openForSeparation opens an image, and waits until no other caller has it open in this way.
func openForSeparation(image string) (*os.File, error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
	}
	if err != nil {
		return nil, errors.Join(os.NewSyscallError("flock", err), f.Close())
	}
	return f, nil
}

// spareOf returns the bytes in the spare of a file.
func spareOf(f *os.File) (bytes int64) {
	_ = blockcopy.EachAllocated(f, func(part runtime.Extent, _ bool) { // XFS always tells
		if part.Start >= spareOffset {
			bytes += part.End - part.Start
		}
	})
	return bytes
}

// growSpare grows the spare of a file from one size in bytes to another.
func growSpare(f *os.File, from, to int64) error {
	return directory.ReserveExtents(f, runtime.Extents{{Start: spareOffset + from, End: spareOffset + to}})
}

// releaseSpare returns the first bytes of a file's spare to the host (idempotent).
func releaseSpare(f *os.File, bytes int64) error {
	// XFS needs a few free blocks to punch a hole, and other writers may hold the last ones for a moment.
	for start := time.Now(); ; time.Sleep(watchInterval) {
		err := directory.Fallocate(f, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, spareOffset, bytes)
		if !errors.Is(err, unix.ENOSPC) || time.Since(start) > 2*time.Second {
			return err
		}
	}
}

// separation ends the sharing of a file, which may be in use. No step changes the contents of a file, so a separation
// may be interrupted and repeated at any time.
type separation struct {
	*os.File
	like *os.File // where it has the same data, the file shares its blocks instead; may be nil

	free    int64     // bytes, when the host was found to be short of space
	since   time.Time // zero while it is not
	drained bool      // the whole spare is released
}

// watch releases the whole spare if the host is short of space, because writes to shared blocks need it then. It waits
// until the free space has stopped falling, because a program that is filling the disk would take the spare too.
func (s *separation) watch() error {
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(s.Fd()), &st); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	switch free := int64(st.Bavail) * st.Bsize; {
	case free >= directory.LeftToHost(&st):
		s.since = time.Time{}
	case s.since.IsZero() || free < s.free-2*separationStep:
		s.free = free
		s.since = time.Now()
	case time.Since(s.since) > 10*watchInterval && !s.drained:
		s.drained = true
		return releaseSpare(s.File, maxSpare)
	}
	return nil
}

// separateCopy gives a copy blocks of its own in exchange for its spare. It starts after a delay.
func separateCopy(f *os.File, delay time.Duration) error {
	s := &separation{File: f}
	for start := time.Now(); time.Since(start) < delay || !separating.TryLock(); time.Sleep(watchInterval) {
		if err := s.watch(); err != nil || isDeleted(f) {
			return err
		}
	}
	defer separating.Unlock()
	data, err := blockcopy.DataExtents(f)
	if err != nil {
		return err
	}
	s.like = previousSnapshot(f)
	defer s.like.Close()
	if err := s.run(data); err != nil {
		return err
	}
	return errors.Join(releaseSpare(f, maxSpare), f.Sync())
}

func isDeleted(f *os.File) bool {
	var st unix.Stat_t
	return unix.Fstat(int(f.Fd()), &st) == nil && st.Nlink == 0
}

// previousSnapshot opens the newest other copy of the same disk among the snapshots of a container, if f is one of
// them. It returns nil if there is none that has been separated.
func previousSnapshot(f *os.File) *os.File {
	snapshots := filepath.Dir(filepath.Dir(f.Name()))
	origin := blockcopy.OriginOf(f)
	self, err := f.Stat()
	if filepath.Base(snapshots) != runtime.SnapshotsDir || err != nil {
		return nil
	}
	for _, image := range blockcopy.ImagesBelow(snapshots) {
		if image.Origin != origin {
			continue
		}
		other, err := os.Open(image.Path)
		if err != nil {
			continue
		}
		if info, err := other.Stat(); err == nil && !os.SameFile(self, info) && spareOf(other) == 0 {
			return other
		}
		other.Close()
	}
	return nil
}

// run separates parts of the file. Each step first releases as much of the spare as it may need.
func (s *separation) run(parts runtime.Extents) error {
	ours := make([]byte, separationStep)
	theirs := make([]byte, separationStep)
	var done int64
	for _, step := range separationSteps(parts) {
		if isDeleted(s.File) {
			return nil
		}
		at := step.Start
		n := step.End - at
		done += n
		_, err := s.ReadAt(ours[:n], at) // otherwise the kernel reads the data while writes to the file wait
		if err := errors.Join(err, s.watch(), releaseSpare(s.File, done)); err != nil {
			return err
		}
		rest := runtime.Extents{step}
		if s.like != nil {
			read, _ := s.like.ReadAt(theirs[:n], at) // it may be shorter
			rest = rest.Without(shareEqual(s.like, s.File, at, theirs[:read], ours[:read]))
			dropCache(s.like, step.End)
		}
		for _, r := range rest {
			if err := s.unshare(r); err != nil {
				return err
			}
		}
		dropCache(s.File, step.End)
	}
	return nil
}

// separationSteps divides parts of a file into steps. After each one, XFS may search the file from its start for a
// shared extent, while writes wait. So the start comes last. Groups of steps ascend, to keep the new blocks in order.
func separationSteps(parts runtime.Extents) (steps []runtime.Extent) {
	for _, e := range parts {
		for at := e.Start; at < e.End; at += separationStep {
			steps = append(steps, runtime.Extent{Start: at, End: min(e.End, at+separationStep)})
		}
	}
	groups := slices.Collect(slices.Chunk(steps, 64))
	slices.Reverse(groups)
	return slices.Concat(groups...)
}

// dropCache removes the first bytes of an image from the page cache, which loop devices do not use.
func dropCache(f *os.File, bytes int64) { _ = unix.Fadvise(int(f.Fd()), 0, bytes, unix.FADV_DONTNEED) }

// unshare copies a part to new blocks. If another program has taken their space, it waits for the rest of the spare.
func (s *separation) unshare(e runtime.Extent) error {
	for start := time.Now(); ; time.Sleep(watchInterval) {
		const mode = unix.FALLOC_FL_UNSHARE_RANGE | unix.FALLOC_FL_KEEP_SIZE
		err := directory.Fallocate(s.File, mode, e.Start, e.End-e.Start)
		if !errors.Is(err, unix.ENOSPC) || s.drained || time.Since(start) > time.Minute {
			return err
		}
		if err := s.watch(); err != nil {
			return err
		}
	}
}

// shareEqual makes one file share the blocks of another where a and b, their data at an offset, are equal. It
// returns those parts. The kernel compares the data again, so a write in the meantime is not lost.
func shareEqual(from, to *os.File, offset int64, a, b []byte) runtime.Extents {
	var equal runtime.Extents
	for at := 0; at < len(a); at += shareUnit {
		if end := min(at+shareUnit, len(a)); bytes.Equal(a[at:end], b[at:end]) {
			equal = append(equal, runtime.Extent{Start: offset + int64(at), End: offset + int64(end)})
		}
	}
	return slices.DeleteFunc(equal.Merged(), func(e runtime.Extent) bool {
		request := unix.FileDedupeRange{
			Src_offset: uint64(e.Start), Src_length: uint64(e.End - e.Start),
			Info: []unix.FileDedupeRangeInfo{{Dest_fd: int64(to.Fd()), Dest_offset: uint64(e.Start)}},
		}
		err := unix.IoctlFileDedupeRange(int(from.Fd()), &request)
		return err != nil || request.Info[0].Status != unix.FILE_DEDUPE_RANGE_SAME
	})
}

// finishSeparations waits for the separations below the containers' directory, and repeats those that have failed or
// that a former agent has left.
func finishSeparations(dir string) (err error) {
	images := entry.Current(dir)
	snapshots, _ := filepath.Glob(filepath.Join(dir, "*", runtime.SavedDir, runtime.SnapshotsDir)) // a valid pattern
	for _, below := range snapshots {
		for _, image := range slices.Backward(blockcopy.ImagesBelow(below)) {
			images = append(images, image.Path)
		}
	}
	for _, image := range images {
		if blockcopy.FileSystem(image) != runtime.XFS {
			continue
		}
		f, gone := openForSeparation(image)
		if gone != nil {
			continue
		}
		if spareOf(f) > 0 {
			if failed := separateCopy(f, 0); failed != nil {
				err = errors.Join(err, fmt.Errorf("failed to give %s blocks of its own: %w", image, failed))
			}
		}
		f.Close()
	}
	return err
}
