package blockcopy

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Local connects a Sender and a Receiver of the same host.
type Local struct {
	From *Sender
	To   *Receiver
}

// Pass copies what has changed since the previous pass; see Sender.Send.
func (l Local) Pass(ctx context.Context, last bool) error {
	return l.transfer(ctx, func(w io.Writer) error { _, err := l.From.Send(ctx, w, last); return err })
}

// Follow copies until the receiver has the state of one instant; see Follower.Follow.
func (l Local) Follow(ctx context.Context, pause PauseFunc, budget time.Duration) (p Pass, err error) {
	f := &Follower{Sender: l.From, Pause: pause}
	err = l.transfer(ctx, func(w io.Writer) (err error) { p, err = f.Follow(ctx, w, budget); return err })
	return p, err
}

func (l Local) transfer(ctx context.Context, send func(io.Writer) error) error {
	if l.From.hasher == nil {
		if err := pipe(func(w io.Writer) error { return l.To.Checksums(ctx, w) }, l.From.Learn); err != nil {
			return err
		}
	}
	return pipe(send, func(r io.Reader) error { _, err := l.To.Receive(ctx, r); return err })
}

// Close closes both sides.
func (l Local) Close() error { return errors.Join(l.From.Close(), l.To.Close()) }

// pipe runs a writer and a reader concurrently. An error of either side ends the other one.
func pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := write(w)
		w.CloseWithError(err)
		written <- err
	}()
	err := read(r)
	r.Close()
	if writeErr := <-written; err == nil {
		return writeErr
	}
	return err
}

// File is a file as a runtime.DiskReader. Writes to it are not tracked: each pass reads all of its data.
type File struct {
	*os.File
	size  int64
	data  func() (runtime.Extents, error)
	stale bool
}

// NewFile returns a File with a size in bytes. Data returns the parts outside of which it reads as zeros.
func NewFile(f *os.File, size int64, data func() (runtime.Extents, error)) *File {
	return &File{File: f, size: size, data: data, stale: true}
}

// OpenFile opens a regular file as a File.
func OpenFile(name string) (runtime.DiskReader, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return NewFile(f, info.Size(), func() (runtime.Extents, error) { return DataExtents(f) }), nil
}

// Size implements runtime.DiskReader.
func (f *File) Size() int64 { return f.size }

// ReadExtents implements runtime.ExtentReader. It announces scattered reads, so that the disk works on them together.
func (f *File) ReadExtents(to []byte, extents runtime.Extents) error {
	if len(extents) > 2 { // otherwise the kernel's readahead is better
		for _, e := range extents {
			_ = unix.Fadvise(int(f.Fd()), e.Start, e.End-e.Start, unix.FADV_WILLNEED)
		}
	}
	for _, e := range extents {
		if _, err := f.ReadAt(to[:e.End-e.Start], e.Start); err != nil {
			return err
		}
		to = to[e.End-e.Start:]
	}
	return nil
}

// Flush implements runtime.DiskReader.
func (f *File) Flush() error {
	f.stale = true
	return nil
}

// Changes implements runtime.DiskReader.
func (f *File) Changes() (c runtime.Changes, err error) {
	c.All = f.stale
	f.stale = false
	if c.All {
		c.Extents, err = f.data()
	}
	return c, err
}
