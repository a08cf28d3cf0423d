package migrate

import (
	"context"
	"io"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// Copier opens the disks of a container for a migration: its private layer, and then the named volumes.
type Copier interface {
	Read(s runtime.Spec, volumes []string) (DiskSender, error)
	// Write opens the disks with the given sizes in bytes. It keeps their current contents.
	Write(s runtime.Spec, volumes []string, sizes []int64) (DiskReceiver, error)
}

// DiskSender is the source's side of one copy; see blockcopy.Sender.
type DiskSender interface {
	Sizes() []int64
	Offer(w io.Writer, compareAll bool) error
	SkipHistory(disk int) error
	Learn(checksums io.Reader) error
	Send(ctx context.Context, w io.Writer, last bool) (bytes int64, err error)
	SendTree(ctx context.Context, w io.Writer, dir string, skip ...string) error
	io.Closer
}

// DiskReceiver is the target's side of one copy; see blockcopy.Receiver.
type DiskReceiver interface {
	Consider(ctx context.Context, offer io.Reader) error
	AssumeOffered(disk int) error
	Checksums(ctx context.Context, w io.Writer) error
	Receive(ctx context.Context, r io.Reader) (bytes int64, err error)
	ReceiveTree(ctx context.Context, r io.Reader, dir string) error
	AllowUndo(dir string) error
	Undo() error
	Release() error
	Sync() error
	io.Closer
}

// DiskHost gives access to the disk images of a host; runtime/engine implements it.
type DiskHost interface {
	ReadDisks(s runtime.Spec, volumes []string, withMemory bool) ([]runtime.DiskReader, error)
	WriteDisks(s runtime.Spec, volumes []string, sizes []int64) ([]runtime.RawImage, error)
}

// BlockCopier implements Copier with package blockcopy.
type BlockCopier struct{ Host DiskHost }

// Read implements Copier. It includes /run and /dev/shm, which a stopped container needs too if it is suspended.
func (b BlockCopier) Read(s runtime.Spec, volumes []string) (DiskSender, error) {
	disks, err := b.Host.ReadDisks(s, volumes, true)
	if err != nil {
		return nil, err
	}
	return blockcopy.NewSender(disks...), nil
}

// Write implements Copier.
func (b BlockCopier) Write(s runtime.Spec, volumes []string, sizes []int64) (DiskReceiver, error) {
	images, err := b.Host.WriteDisks(s, volumes, sizes)
	if err != nil {
		return nil, err
	}
	return blockcopy.NewReceiver(sizes, images...), nil
}
