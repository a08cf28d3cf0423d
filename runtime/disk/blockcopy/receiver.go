package blockcopy

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Receiver writes the passes of a Sender to a set of images. It writes nothing beyond the size that each image has.
type Receiver struct {
	images []runtime.RawImage
	sizes  []int64
	base   runtime.RawImage // of the file that is received, in a tree; not owned
}

// NewReceiver returns a Receiver that owns the images. They have the order and the sizes of the sender's disks.
func NewReceiver(sizes []int64, images ...runtime.RawImage) *Receiver {
	return &Receiver{images: images, sizes: sizes[:len(images)]}
}

// Checksums describes the current contents of the images for Sender.Learn. It reads all of their data.
func (r *Receiver) Checksums(ctx context.Context, w io.Writer) error {
	var key [keySize]byte
	rand.Read(key[:])
	hasher, err := newHasher(key)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(w) // Flush returns its first error
	out.Write(key[:])
	for i, image := range r.images {
		data, err := dataOf(image)
		if err != nil {
			return err
		}
		err = batches(data, chunkSize, r.sizes[i], func(batch runtime.Extents) error {
			return readBatch(ctx, &File{File: image.File}, batch, func(offset int64, data []byte) error {
				for at := 0; at < len(data); at += chunkSize {
					if sum := hasher.sum(data[at:min(at+chunkSize, len(data))]); sum != (checksum{}) {
						if err := (header{kind: kindChecksum, disk: i, offset: offset + int64(at)}).write(out,
							sum[:]); err != nil {
							return err
						}
					}
				}
				return nil
			})
		})
		if err != nil {
			return err
		}
	}
	if err := (header{kind: kindEnd}).write(out, nil); err != nil {
		return err
	}
	return out.Flush()
}

// dataOf returns the parts of an image that may have data, before the first pass.
func dataOf(image runtime.RawImage) (runtime.Extents, error) {
	switch {
	case image.Blank:
		return nil, nil
	case image.Data != nil:
		return image.Data()
	}
	return DataExtents(image.File)
}

// Receive applies one pass and returns the number of data bytes in it. It reads nothing beyond the end of the pass.
func (r *Receiver) Receive(ctx context.Context, in io.Reader) (received int64, err error) {
	if r.base.File != nil {
		return readPass(ctx, in, r.sizes, r.write, r.takeFromBase)
	}
	return ReadPass(ctx, in, r.sizes, r.write)
}

func (r *Receiver) write(disk int, offset int64, data []byte) error {
	r.images[disk].Blank = false
	image := r.images[disk]
	if _, err := image.WriteAt(data, offset); err != nil {
		return err
	}
	// Starting the writeback now shortens Sync, which reports its errors. Single blocks are cheaper together.
	if len(data) >= chunkSize {
		_ = unix.SyncFileRange(int(image.Fd()), offset, int64(len(data)), unix.SYNC_FILE_RANGE_WRITE)
	}
	return nil
}

// ReadPass calls write for each record of one pass, after it has checked that the record lies on a disk with one of the
// given sizes. It returns the number of data bytes in the pass, and reads nothing beyond its end.
func ReadPass(
	ctx context.Context, in io.Reader, sizes []int64, write func(disk int, offset int64, data []byte) error,
) (received int64, err error) {
	return readPass(ctx, in, sizes, write, func(int64, []byte) error {
		return errors.New("the stream refers to data that this host does not have")
	})
}

// readPass is ReadPass, and calls fromBase for a record of kindBase with a buffer of its length.
func readPass(
	ctx context.Context, in io.Reader, sizes []int64, write func(disk int, offset int64, data []byte) error,
	fromBase func(offset int64, buffer []byte) error,
) (received int64, err error) {
	for {
		h, err := readHeader(in, sizes)
		if err = errors.Join(err, ctx.Err()); err != nil || h.kind == kindEnd {
			return received, err
		}
		err = withBuffer(h.length, func(data []byte) error {
			switch h.kind {
			case kindData:
				if err := readFull(in, data); err != nil {
					return err
				}
				received += int64(h.length)
			case kindZero:
				clear(data)
			case kindBase:
				return fromBase(h.offset, data)
			default:
				return fmt.Errorf("the stream has a record of the unknown type %d", h.kind)
			}
			return write(h.disk, h.offset, data)
		})
		if err != nil {
			return received, err
		}
	}
}

// Release allows the images to be mounted. No pass may follow.
func (r *Receiver) Release() (err error) {
	for _, image := range r.images {
		if image.Release != nil {
			err = errors.Join(err, image.Release())
		}
	}
	return err
}

// Sync returns when everything that was received is on disk. It may run while the images are mounted.
func (r *Receiver) Sync() error {
	for _, image := range r.images {
		if err := image.Sync(); err != nil {
			return err
		}
		_ = unix.Fadvise(int(image.Fd()), 0, 0, unix.FADV_DONTNEED) // loop devices do not use this cache
	}
	return nil
}

// Close closes the images (idempotent).
func (r *Receiver) Close() (err error) {
	for _, image := range r.images {
		err = errors.Join(err, image.Close())
	}
	r.images = nil
	return err
}
