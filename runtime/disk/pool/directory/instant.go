package directory

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// No file system lets one host cut another one off from an image. But writes to an image wait during FICLONE, so clones
// that run at the same time have the state of one instant. An attempt starts all clones, and waits until each has
// begun. It succeeds if each image is then either unchanged since before the attempt, or still locked by its clone.

const (
	// clockTick is more than the resolution of a file's times, so a write that begins later changes them.
	clockTick = 20 * time.Millisecond
	// maxPadding is the bytes of padding in a clone. XFS takes about 100 ms to replace them.
	maxPadding = 32 * mib
)

// CloneAtOneInstant fills empty files with clones of images, as those were at one instant during the call. Originals
// has the path of each image by the path of its clone. Another host may write to the images, and its writes wait for
// the whole of each clone. The call repeats its attempts until ctx is done, and then returns the cause of that.
func CloneAtOneInstant(ctx context.Context, originals map[string]string) (err error) {
	var pairs []*clonePair
	for to, from := range originals {
		p := &clonePair{}
		if p.from, err = os.Open(from); err != nil {
			return err
		}
		defer p.from.Close()
		if p.to, err = os.OpenFile(to, os.O_RDWR, 0); err != nil {
			return err
		}
		defer p.to.Close()
		pairs = append(pairs, p)
	}
	for padded := false; ; padded = true {
		for _, p := range pairs {
			if err := p.prepare(padded); err != nil {
				return err
			}
		}
		if wait.Sleep(ctx, clockTick) != nil {
			return context.Cause(ctx)
		}
		needsPadding := !padded && len(pairs) > 1 && slices.ContainsFunc(pairs, (*clonePair).wasWritten)
		if needsPadding {
			continue
		}
		if proved, err := cloneTogether(pairs); proved || err != nil {
			return err
		}
	}
}

// cloneTogether makes one attempt, and reports whether the clones are of one instant.
func cloneTogether(pairs []*clonePair) (proved bool, _ error) {
	var all errgroup.Group
	for _, p := range pairs {
		all.Go(p.clone)
	}
	for _, p := range pairs {
		for !p.hasBegun() {
			time.Sleep(time.Millisecond)
		}
	}
	proved = len(pairs) == 1 || !slices.ContainsFunc(pairs, (*clonePair).mayDiffer)
	return proved, all.Wait()
}

// clonePair is an image and its clone.
type clonePair struct {
	from, to             *os.File
	fromBefore, toBefore version // before the attempt
	returned             atomic.Bool
}

// prepare empties the clone, and notes the versions of both files.
func (p *clonePair) prepare(padded bool) (err error) {
	p.returned.Store(false)
	if err := p.to.Truncate(0); err != nil {
		return err
	}
	if p.fromBefore, err = versionOf(p.from); err != nil {
		return err
	}
	if padded {
		if err := pad(p.to, min(maxPadding, p.fromBefore.size/2)); err != nil {
			return err
		}
	}
	if p.fromBefore, err = versionOf(p.from); err != nil {
		return err
	}
	p.toBefore, err = versionOf(p.to)
	return err
}

// pad gives each of the first blocks of a file an extent of its own. FICLONE must remove these, so even the clone of an
// image with few extents lasts until the other clones have begun.
func pad(f *os.File, size int64) error {
	const block = 4096
	if err := f.Truncate(size); err != nil {
		return err
	}
	if _, err := f.WriteAt(make([]byte, block), 0); err != nil {
		return err
	}
	for n := uint64(block); 2*n <= uint64(size); n *= 2 {
		double := unix.FileCloneRange{Src_fd: int64(f.Fd()), Src_length: n, Dest_offset: n}
		_ = unix.IoctlFileCloneRange(int(f.Fd()), &double) // less padding only makes a success less likely
	}
	return f.Sync()
}

func (p *clonePair) clone() error {
	var err error = unix.EINTR
	for errors.Is(err, unix.EINTR) {
		err = unix.IoctlFileClone(int(p.to.Fd()), int(p.from.Fd()))
	}
	p.returned.Store(true)
	if err != nil {
		return os.NewSyscallError("FICLONE", err)
	}
	return p.to.Sync()
}

// hasBegun reports whether the clone has got the lock of the image. The kernel changes the clone's times only then.
func (p *clonePair) hasBegun() bool {
	to, err := versionOf(p.to)
	return p.returned.Load() || err == nil && to.changed != p.toBefore.changed
}

func (p *clonePair) wasWritten() bool {
	from, err := versionOf(p.from)
	return err != nil || from != p.fromBefore
}

// mayDiffer reports whether the image may have changed since its clone has begun. A clone that lacks its full size
// still holds the lock. The times guard against an NFS client that shows an old size.
func (p *clonePair) mayDiffer() bool {
	from, err := versionOf(p.from)
	if err != nil || from == p.fromBefore {
		return err != nil
	}
	to, err := versionOf(p.to)
	isLocked := err == nil && to.size < from.size && from.changed <= to.changed && !p.returned.Load()
	return !isLocked
}

// version changes with every write to a file.
type version struct {
	size    int64 // bytes
	changed int64 // the status change time, in Unix nanoseconds
}

// versionOf asks the server of a file.
func versionOf(f *os.File) (version, error) {
	const flags = unix.AT_EMPTY_PATH | unix.AT_STATX_FORCE_SYNC
	var st unix.Statx_t
	if err := unix.Statx(int(f.Fd()), "", flags, unix.STATX_CTIME|unix.STATX_SIZE, &st); err != nil {
		return version{}, &os.PathError{Op: "stat", Path: f.Name(), Err: err}
	}
	return version{int64(st.Size), st.Ctime.Sec*1e9 + int64(st.Ctime.Nsec)}, nil
}
