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
	maps   []receiverMap    // by image
	undo   *undoLog         // nil unless AllowUndo was called
	base   runtime.RawImage // of the file that is received, in a tree; not owned

	unchecked int64 // bytes that were written since the last call of NeedSpace
}

// NewReceiver returns a Receiver that owns the images. They have the order and the sizes of the sender's disks.
func NewReceiver(sizes []int64, images ...runtime.RawImage) *Receiver {
	r := &Receiver{images: images, sizes: sizes[:len(images)], maps: make([]receiverMap, len(images))}
	for i, image := range images {
		if image.Record != nil {
			r.maps[i] = receiverMap{record: image.Record, has: image.Record.Map()}
		}
	}
	return r
}

// Consider reads the output of Sender.Offer, and nothing beyond it.
func (r *Receiver) Consider(ctx context.Context, in io.Reader) error {
	for i := range r.maps {
		r.maps[i].offered = runtime.ChangeMap{}
		r.maps[i].sample = nil
		r.maps[i].unused = nil
	}
	_, err := r.Read(ctx, in, func(int, int64, []byte) error {
		return errors.New("the stream has data where a map of changed blocks is expected")
	})
	return err
}

// AssumeOffered follows Consider for an image that was cloned from the sender's disk after Sender.Offer. The image then
// has every region whose tag is still that of the offer.
func (r *Receiver) AssumeOffered(disk int) error {
	m := &r.maps[disk]
	if err := m.unseal(); err != nil {
		return err
	}
	m.has = m.offered
	m.sample = nil
	return nil
}

// Checksums describes the current contents of the images for Sender.Learn. It reads their data. Of the regions that
// have the same tag in the sender's offer, it reads only the sample.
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
		m := &r.maps[i]
		data = data.Without(m.unused)
		if same := m.has.Same(m.offered, r.sizes[i]); len(same) > 0 {
			data = append(data.Without(same), m.sample...)
			_ = writeMap(out, i, r.sizes[i], runtime.ChangeMap{}, m.has)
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
	pass, err := r.Read(ctx, in, r.writeWithinSpace)
	if err == nil {
		err = r.CheckSeals()
	}
	if err == nil {
		err = r.Adopt(pass)
	}
	return pass.Bytes, err
}

// spaceStep is the bytes that an image gets for each look at the space of its storage pool.
const spaceStep = 4 << 20

// writeWithinSpace is a Write that ends a copy before it takes the space that running containers need.
func (r *Receiver) writeWithinSpace(disk int, offset int64, data []byte) error {
	need := r.images[disk].NeedSpace
	r.unchecked += int64(len(data))
	if need != nil && r.unchecked >= spaceStep {
		r.unchecked = 0
		if err := need(spaceStep); err != nil {
			return err
		}
	}
	return r.Write(disk, offset, data)
}

// Received describes a pass that Read has read.
type Received struct {
	Bytes    int64 // of data
	Retagged bool  // it has changed a map
	maps     deltas
}

// Read calls write for each record of one pass that has data or zeros, after it has checked that the record lies on a
// disk. It reads nothing beyond the end of the pass.
func (r *Receiver) Read(ctx context.Context, in io.Reader, write WriteFunc) (Received, error) {
	pass, err := r.read(ctx, in, write)
	if err != nil {
		return pass, err
	}
	for i, delta := range pass.maps {
		pass.Retagged = pass.Retagged || len(delta) > 0
		if r.maps[i].offered, err = r.maps[i].offered.Apply(delta, r.sizes[i]); err != nil {
			return pass, err
		}
	}
	return pass, nil
}

// Replay writes a pass that was stored, and that may have been written before. The regions that it writes lose their
// tags. It calls written after each record.
func (r *Receiver) Replay(ctx context.Context, in io.Reader, written func(bytes int) error) error {
	_, err := r.read(ctx, in, func(disk int, offset int64, data []byte) error {
		if err := r.Write(disk, offset, data); err != nil {
			return err
		}
		return written(len(data))
	})
	return err
}

// Adopt gives the images the maps of the last pass that Read has read, if it has any. All of it must be written.
func (r *Receiver) Adopt(pass Received) error {
	for i, delta := range pass.maps {
		m := &r.maps[i]
		isCurrent := len(delta) == 0 && !m.unsealed && m.has.Delta(m.offered, r.sizes[i]) == nil
		if isCurrent {
			continue
		}
		if err := m.unseal(); err != nil {
			return err
		}
		m.has = m.offered
	}
	return nil
}

// Unseal must precede a change of an image that leaves its data as it is, such as an allocation.
func (r *Receiver) Unseal(disk int) error { return r.maps[disk].unseal() }

// Seal stores the maps of the images, so that the next copy can use them. More passes may follow.
func (r *Receiver) Seal() {
	for i := range r.images {
		r.maps[i].save()
	}
}

// CheckSeals fails if another program has changed an image since Seal.
func (r *Receiver) CheckSeals() error {
	for i := range r.maps {
		if m := &r.maps[i]; m.record != nil && !m.unsealed {
			if err := m.check(m.record.Map()); err != nil {
				return err
			}
		}
	}
	return nil
}

// WriteFunc writes data at an offset of the disk with an index.
type WriteFunc func(disk int, offset int64, data []byte) error

// Write is the WriteFunc of the images.
func (r *Receiver) Write(disk int, offset int64, data []byte) error {
	if err := r.maps[disk].touch(offset, len(data)); err != nil {
		return err
	}
	r.images[disk].Blank = false
	image := r.images[disk]
	r.undo.save(image, header{disk: disk, length: len(data), offset: offset})
	if _, err := image.WriteAt(data, offset); err != nil {
		return err
	}
	// Starting the writeback now shortens Sync, which reports its errors. Single blocks are cheaper together.
	if len(data) >= chunkSize {
		_ = unix.SyncFileRange(int(image.Fd()), offset, int64(len(data)), unix.SYNC_FILE_RANGE_WRITE)
	}
	return nil
}

func (r *Receiver) read(ctx context.Context, in io.Reader, write WriteFunc) (Received, error) {
	pass := Received{maps: deltas{}}
	for {
		h, err := readHeader(in, r.sizes)
		if err = errors.Join(err, ctx.Err()); err != nil || h.kind == kindEnd {
			return pass, err
		}
		err = withBuffer(h.length, func(data []byte) error {
			switch h.kind {
			case kindData:
				if err := readFull(in, data); err != nil {
					return err
				}
				pass.Bytes += int64(h.length)
			case kindZero:
				clear(data)
			case kindMap:
				return pass.maps.read(in, h, r.sizes)
			case kindUnused:
				return r.maps[h.disk].readUnused(in, h, r.sizes[h.disk])
			case kindSample:
				m := &r.maps[h.disk]
				if len(m.sample) >= maxSample {
					return fmt.Errorf("the stream asks for more than %d checksums of disk %d", maxSample, h.disk)
				}
				m.sample = append(m.sample, runtime.Extent{Start: h.offset, End: h.offset + int64(h.length)})
				return nil
			case kindBase:
				if r.base.File == nil {
					return errors.New("the stream refers to data that this host does not have")
				}
				return r.takeFromBase(h.offset, data)
			default:
				return fmt.Errorf("the stream has a record of the unknown type %d", h.kind)
			}
			return write(h.disk, h.offset, data)
		})
		if err != nil {
			return pass, err
		}
	}
}

// Release allows the images to be mounted. No pass may follow.
func (r *Receiver) Release() (err error) {
	for i, image := range r.images {
		if image.Release != nil {
			err = errors.Join(err, image.Release())
		}
		r.maps[i].seal()
	}
	return err
}

// Sync returns when everything that was received is on disk. It may run while the images are mounted.
func (r *Receiver) Sync() error {
	for i, image := range r.images {
		if err := image.Sync(); err != nil {
			r.maps[i].forget()
			return err
		}
		_ = unix.Fadvise(int(image.Fd()), 0, 0, unix.FADV_DONTNEED) // loop devices do not use this cache
	}
	return nil
}

// Close seals and closes the images (idempotent).
func (r *Receiver) Close() (err error) {
	for i := range r.images {
		if m := &r.maps[i]; m.has.IsZero() { // nothing is worth a sync
			m.seal()
		} else {
			m.save()
		}
	}
	if r.undo != nil {
		r.undo.file.Close()
		r.undo = nil
	}
	for _, image := range r.images {
		err = errors.Join(err, image.Close())
	}
	r.images = nil
	return err
}
