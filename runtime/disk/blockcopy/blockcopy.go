// Package blockcopy copies disk images while they are in use, to another file or over a stream. The receiver first
// sends checksums of what it already has, unless change maps prove it equal. The sender then sends, in passes, only
// the chunks that differ. A copy by blocks keeps inode numbers, holes, ACLs and extended attributes, because it does
// not interpret the file system.
//
// The one rule for callers: a copy is consistent only after a last pass, during which no process writes to the disks.
package blockcopy

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

const (
	chunkSize = 32 << 10 // bytes that are compared as one; a checksum takes 1/2048 of that in memory
	batchSize = 1 << 20  // most bytes that are read, or sent in a record, at once
	alignment = 4096     // of buffers, for direct I/O; also the block size of the images
)

// header starts each record. A stream is a sequence of records.
type header struct {
	kind   byte
	disk   int
	length int
	offset int64
}

const (
	kindData     = 1 // length bytes follow
	kindZero     = 2 // length bytes are zero
	kindChecksum = 3 // the checksum of the chunk at offset follows
	kindEnd      = 4 // ends a pass, or the checksums
	kindBase     = 5 // length bytes are those of the base at the same offset; only in a tree
	kindMap      = 6 // length bytes of a runtime.ChangeMap.Delta follow; the records of a disk are joined
	kindSample   = 7 // asks for the checksum of the chunk at offset; only in an offer
	kindUnused   = 8 // no checksums are wanted from offset up to the 64-bit offset that follows; only in an offer
	headerSize   = 1 + 2 + 4 + 8
)

func (h header) write(w io.Writer, body []byte) error {
	b := binary.BigEndian.AppendUint16([]byte{h.kind}, uint16(h.disk))
	b = binary.BigEndian.AppendUint32(b, uint32(h.length))
	if _, err := w.Write(binary.BigEndian.AppendUint64(b, uint64(h.offset))); err != nil || len(body) == 0 {
		return err
	}
	_, err := w.Write(body)
	return err
}

// readHeader reads a header and checks that its range lies on one of the disks with the given sizes.
func readHeader(r io.Reader, sizes []int64) (h header, err error) {
	var b [headerSize]byte
	if err := readFull(r, b[:]); err != nil {
		return h, err
	}
	h = header{
		b[0], int(binary.BigEndian.Uint16(b[1:])), int(binary.BigEndian.Uint32(b[3:])),
		int64(binary.BigEndian.Uint64(b[7:])),
	}
	if h.kind != kindEnd && !h.inRange(sizes) {
		return h, fmt.Errorf("the stream addresses %d bytes at offset %d of disk %d, which is out of range", h.length,
			h.offset, h.disk)
	}
	return h, nil
}

// readFull treats every end of the stream as unexpected: a complete stream has an end record.
func readFull(r io.Reader, b []byte) error {
	_, err := io.ReadFull(r, b)
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// checksum identifies the contents of a chunk. The zero value stands for a chunk of zeros.
type checksum [16]byte

// unknownSum matches no data.
var unknownSum = checksum{1}

// hasher computes checksums with GMAC (NIST SP 800-38D) under a random key. A container controls the contents of its
// files. With a hash that it could predict, it could make its own data pass for a block of file system metadata.
type hasher struct {
	mac   cipher.AEAD
	nonce [12]byte // constant: only the two hosts see the checksums, and both know the key
}

const keySize = 16

func newHasher(key [keySize]byte) (*hasher, error) {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	mac, err := cipher.NewGCM(block)
	return &hasher{mac: mac}, err
}

func (h *hasher) sum(chunk []byte) (sum checksum) {
	if !isZero(chunk) {
		h.mac.Seal(sum[:0], h.nonce[:], nil, chunk)
	}
	return sum
}

func isZero(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	return b[0] == 0 && string(b[1:]) == string(b[:len(b)-1])
}

// buffers is shared because a replicated container has a Sender and a Receiver that are idle most of the time.
var buffers = sync.Pool{New: func() any {
	b := make([]byte, batchSize+alignment)
	skip := -uintptr(unsafe.Pointer(&b[0])) % alignment
	return (*[batchSize]byte)(b[skip:])
}}

// withBuffer calls do with an aligned buffer of at most batchSize bytes.
func withBuffer(length int, do func([]byte) error) error {
	b := buffers.Get().(*[batchSize]byte)
	defer buffers.Put(b)
	return do(b[:length])
}

// batches covers the extents of a disk with whole units of a size that divides batchSize, and calls visit for at most
// batchSize bytes of them at a time. Only the last unit of the disk may be shorter.
func batches(extents runtime.Extents, unit, size int64, visit func(batch runtime.Extents) error) error {
	whole := make(runtime.Extents, len(extents))
	for i, e := range extents {
		whole[i] = runtime.Extent{Start: e.Start / unit * unit, End: min((e.End+unit-1)/unit*unit, size)}
	}
	var batch runtime.Extents
	var filled int64
	for _, e := range whole.Merged() {
		for e.Start < e.End {
			n := min(e.End-e.Start, batchSize-filled)
			batch = append(batch, runtime.Extent{Start: e.Start, End: e.Start + n})
			filled = filled + n
			e.Start = e.Start + n
			if filled == batchSize {
				if err := visit(batch); err != nil {
					return err
				}
				batch = batch[:0]
				filled = 0
			}
		}
	}
	if len(batch) == 0 {
		return nil
	}
	return visit(batch)
}

// readBatch calls use with the data of each extent of a batch.
func readBatch(
	ctx context.Context, from io.ReaderAt, batch runtime.Extents, use func(offset int64, data []byte) error,
) error {
	defer takeTurn(ctx)()
	stall.Advance(ctx)
	return withBuffer(batchSize, func(buffer []byte) (err error) {
		together, ok := from.(runtime.ExtentReader)
		if ok {
			err = together.ReadExtents(buffer, batch)
		}
		for _, e := range batch {
			data := buffer[:e.End-e.Start]
			buffer = buffer[len(data):]
			if !ok {
				_, err = from.ReadAt(data, e.Start)
			}
			if err != nil {
				return fmt.Errorf("failed to read a disk image: %w", err)
			}
			if err := use(e.Start, data); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
}

// DataExtents returns the parts of a file that are not holes. It changes the file's offset.
func DataExtents(f *os.File) (data runtime.Extents, err error) {
	for at := int64(0); ; {
		start, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return data, nil
		}
		if errors.Is(err, unix.EINVAL) && at == 0 { // a block device does not tell
			at, err = f.Seek(0, io.SeekEnd)
			return runtime.Extents{{End: at}}, err
		}
		if err == nil {
			at, err = f.Seek(start, unix.SEEK_HOLE)
		}
		if err != nil {
			return nil, err
		}
		data = append(data, runtime.Extent{Start: start, End: at})
	}
}

// inRange reports whether the record lies within one of the disks, and is no larger than a batch.
func (h header) inRange(sizes []int64) bool {
	if h.disk >= len(sizes) || h.length > batchSize {
		return false
	}
	return 0 <= h.offset && h.offset <= sizes[h.disk]-int64(h.length)
}
