package standby

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

const (
	bufferSize = 128 << 10
	// A sync leaves hostReserve bytes to the host, or a fortieth of a small disk. It checks that every checkEvery
	// bytes.
	hostReserve = 512 << 20
	checkEvery  = 4 << 20
	// A large sync is written to disk every syncEvery bytes. One fsync of gigabytes would stall the host's other
	// writes.
	syncEvery = 32 << 20
	// A journal holds a block again each time it is rewritten during the sync. It may take twice the size of the disks,
	// and journalSlack bytes more.
	journalSlack = 1 << 30
)

// images holds the open images of a copy.
type images struct {
	*blockcopy.Receiver
	files []runtime.RawImage
	sizes []int64
}

// openImages creates and grows images. It shrinks none, because the last sync may need the end. An image that lies
// in another pool than the given one loses its contents.
func (c Copy) openImages(disks []DiskInfo, pools map[string]string) (*images, error) {
	var files []runtime.RawImage
	var sizes []int64
	for _, d := range disks {
		size := d.Size
		if info, err := c.Disks.StatImage(c.Image(d.Volume)); err == nil && info.Size > size {
			size = info.Size >> 20 << 20
		}
		f, err := c.Disks.WriteImage(c.Image(d.Volume), pools[d.Volume], size, d.Limit)
		if err != nil {
			return nil, errors.Join(err, blockcopy.NewReceiver(sizes, files...).Close())
		}
		files = append(files, f)
		sizes = append(sizes, d.Size)
	}
	return &images{blockcopy.NewReceiver(sizes, files...), files, sizes}, nil
}

// finish shrinks the images to their sizes and writes them to disk.
func (m *images) finish() error {
	for i, f := range m.files {
		if f.Size <= m.sizes[i] {
			continue
		}
		if err := m.Unseal(i); err != nil {
			return err
		}
		if err := f.Resize(m.sizes[i]); err != nil {
			return err
		}
		m.files[i].Size = m.sizes[i]
	}
	return m.Sync()
}

// Writer adds syncs to a copy. For each, call Receive, Commit and Apply. After an error it must be closed.
type Writer struct {
	copy     Copy
	disks    []DiskInfo
	images   *images
	thin     []bool // by disk: its space is not reserved
	complete bool   // otherwise a sync goes directly into the images
	resized  bool
	journal  *journal
	buffer   *bufio.Writer
	changed  bool // the received sync is not empty
	received blockcopy.Received
}

// Open returns a Writer for a copy that has a label. The layer is the first disk. A complete copy must have the same
// volumes. A new image starts as a copy of the file that seed opens for its volume, unless that is nil.
func (c Copy) Open(ctx context.Context, disks []DiskInfo, seed func(volume string) *os.File) (*Writer, error) {
	s, st, err := c.recover()
	if err == nil && st.Complete &&
		!slices.EqualFunc(s.Disks, disks, func(a, b DiskInfo) bool { return a.Volume == b.Volume }) {
		err = errors.New("the sync has other volumes than the copy")
	}
	if slices.ContainsFunc(disks, c.isMisplaced) {
		st.Complete = false
	}
	if err == nil && !st.Complete {
		err = c.Invalidate()
		if err == nil {
			err = c.removeExcept(disks)
		}
	}
	if err == nil {
		err = ignoreMissing(os.Remove(c.path(partialFile)))
	}
	if err != nil {
		return nil, err
	}
	w := &Writer{
		copy: c, disks: disks, complete: st.Complete, resized: !slices.Equal(s.Disks, disks),
		journal: &journal{copy: c, disks: disks},
	}
	w.buffer = bufio.NewWriterSize(w.journal, bufferSize)
	pools := c.Pools
	if st.Complete {
		pools = nil
	}
	if w.images, err = c.openImages(disks, pools); err != nil {
		return nil, err
	}
	for i, f := range w.images.files {
		var info unix.Stat_t
		err := unix.Fstat(int(f.Fd()), &info)
		w.thin = append(w.thin, info.Blocks*512 < info.Size)
		if err == nil && !st.Complete {
			err = seedImage(ctx, f.File, func() *os.File { return seed(disks[i].Volume) })
		}
		if err != nil {
			return nil, errors.Join(err, w.Close())
		}
	}
	if st.Complete {
		if err := w.protect(s, st); err != nil {
			return nil, errors.Join(err, w.Close())
		}
	}
	return w, nil
}

// protect renews the marks and seals of a complete copy, so that the next change by another program shows.
func (w *Writer) protect(s state, st Status) error {
	if st.Unproven || st.Altered {
		s.Final = "" // the new seals must not spare the comparison
		if err := w.copy.saveState(s, st.SyncedAt); err != nil {
			return err
		}
		if err := w.reseal(); err != nil {
			return err
		}
	}
	return w.copy.mark(w.disks)
}

// reseal seals each image, also one that has not been written.
func (w *Writer) reseal() error {
	for i := range w.disks {
		if err := w.images.Unseal(i); err != nil {
			return err
		}
	}
	w.images.Seal()
	return nil
}

// load fails if another program has changed an image since the Writer has sealed it.
func (w *Writer) load() (state, Status, error) {
	s, st, err := w.copy.loadForWriting()
	if err == nil && st.justAltered {
		err = blockcopy.ErrChanged
	}
	return s, st, err
}

// isMisplaced reports whether an image lies in another storage pool than it should.
func (c Copy) isMisplaced(d DiskInfo) bool {
	info, err := c.Disks.StatImage(c.Image(d.Volume))
	return err == nil && c.Pools[d.Volume] != "" && info.Pool != c.Pools[d.Volume]
}

// checkSpace returns ENOSPC if the file system of a path has only the host's reserve left.
func checkSpace(path string) error {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	if int64(st.Bavail)*st.Bsize < min(hostReserve, int64(st.Blocks)*st.Bsize/40)+checkEvery {
		return unix.ENOSPC
	}
	return nil
}

// Consider reads the change maps that blockcopy.Sender.Offer has written.
func (w *Writer) Consider(ctx context.Context, in io.Reader) error { return w.images.Consider(ctx, in) }

// Checksums describes the images for blockcopy.Sender.Learn.
func (w *Writer) Checksums(ctx context.Context, out io.Writer) error {
	if err := w.images.Checksums(ctx, out); err != nil {
		return err
	}
	return w.images.Sync() // frees the page cache
}

// Receive reads one sync, which is one pass of package blockcopy. It does not change a complete copy.
func (w *Writer) Receive(ctx context.Context, in io.Reader) error {
	w.changed = w.resized
	if w.complete {
		w.buffer.Reset(w.journal)
		in = io.TeeReader(in, w.buffer)
	}
	var total, checked, synced int64
	limit := int64(journalSlack)
	for _, d := range w.disks {
		limit += 2 * d.Size
	}
	received, err := w.images.Read(ctx, in, func(disk int, offset int64, data []byte) (err error) {
		image := w.images.files[disk].File
		w.changed = true
		if total == 0 { // an allocation ends the seal
			if _, _, err := w.load(); err != nil {
				return err
			}
		}
		if total += max(int64(len(data)), 4096); w.complete && total > limit {
			return errors.New(
				"the sync is larger than twice the disks, because they are rewritten faster than they are copied",
			)
		}
		if total-checked >= checkEvery {
			checked = total
			if w.complete {
				err = checkSpace(w.copy.Dir) // for the journal
			}
			if err == nil && w.thin[disk] {
				err = checkSpace(image.Name())
			}
		}
		if err == nil && total-synced >= syncEvery {
			synced = total
			err = w.writeBehind()
		}
		switch {
		case err != nil:
		case !w.complete:
			err = w.images.Write(disk, offset, data)
		case w.thin[disk] && len(data) > 0: // a committed sync must not fail for lack of space
			if err = w.images.Unseal(disk); err == nil {
				err = allocate(image, offset, len(data))
			}
		}
		return errors.Join(err, w.copy.step("record received"))
	})
	w.received = received
	w.changed = w.changed || received.Retagged
	return err
}

// writeBehind writes what has been received of a sync to disk.
func (w *Writer) writeBehind() error {
	if w.journal.file != nil {
		return w.journal.file.Sync()
	}
	return w.images.Sync()
}

func allocate(image *os.File, offset int64, length int) error {
	for {
		err := unix.Fallocate(int(image.Fd()), 0, offset, int64(length))
		if errors.Is(err, errors.ErrUnsupported) { // the journal stays until it has been applied
			return nil
		}
		if !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("fallocate", err)
		}
	}
}

// Commit durably makes the received sync the content of the copy. The sync shows the disks at the given time. Final is
// stored for Status.
func (w *Writer) Commit(at time.Time, final string) error {
	c := w.copy
	if err := w.checkImages(); err != nil {
		return err
	}
	s, st, err := w.load()
	if err == nil {
		err = w.images.CheckSeals()
	}
	if err != nil {
		return err
	}
	switch {
	case !w.complete:
		s = state{Disks: w.disks}
		err = w.images.finish()
		if err == nil {
			err = w.reseal()
		}
		if err == nil {
			err = c.mark(w.disks)
		}
		if err == nil {
			err = c.step("first sync written")
		}
	case !st.Complete:
		err = fmt.Errorf("files in %s were deleted or damaged", c.Dir)
	case w.changed:
		if err = w.buffer.Flush(); err == nil {
			err = w.journal.commit()
		}
	}
	if err != nil {
		return err
	}
	w.complete = true
	w.resized = false
	s.Final = final
	s.Altered = false
	return c.saveState(s, at)
}

// checkImages fails if an open image is no longer the file in the directory.
func (w *Writer) checkImages() error {
	for i, f := range w.images.files {
		open, err := f.Stat()
		if err != nil {
			return err
		}
		image := w.copy.Image(w.disks[i].Volume)
		now, err := os.Stat(image)
		same := err == nil && os.SameFile(open, now)
		if !same || now.Mode().IsRegular() && now.Size() < w.disks[i].Size {
			return errors.Join(fmt.Errorf("%s was deleted or replaced", image), w.copy.Invalidate())
		}
	}
	return nil
}

func (c Copy) saveState(s state, at time.Time) error {
	if err := c.writeJSON(stateFile, s); err != nil {
		return err
	}
	return c.Confirm(at)
}

// Confirm records that a complete copy is still equal to the disks at the given time.
func (c Copy) Confirm(at time.Time) error { return os.Chtimes(c.path(stateFile), at, at) }

// Apply writes the committed sync into the images.
func (w *Writer) Apply() error {
	if w.changed {
		s, st, err := w.load()
		if err != nil || !st.Complete {
			return err // the next Commit reports the damage
		}
		if err := w.copy.replay(s, st, w.images); err != nil {
			return err
		}
	}
	if err := w.images.Adopt(w.received); err != nil {
		return err
	}
	w.images.Seal()
	return nil
}

// Close discards a sync that was not committed.
func (w *Writer) Close() error { return errors.Join(w.journal.close(), w.images.Close()) }
