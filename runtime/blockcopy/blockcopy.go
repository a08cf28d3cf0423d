// Package blockcopy copies disk images while they are in use, to another file or over a stream. The receiver first
// sends checksums of what it already has. The sender then sends, in passes, only the chunks that differ. A copy by
// blocks keeps inode numbers, holes, ACLs and extended attributes, because it does not interpret the file system.
//
// The one rule for callers: a copy is consistent only after a last pass, during which no process writes to the disks.
package blockcopy

import (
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
)

const (
	chunkSize = 32 << 10 // bytes that are compared as one; a checksum takes 1/2048 of that in memory
	batchSize = 1 << 20  // most bytes that are read, or sent in a record, at once
	alignment = 4096     // of buffers, for direct I/O
)

// A stream is a sequence of records. Each record starts with a header.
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
	h = header{b[0], int(binary.BigEndian.Uint16(b[1:])), int(binary.BigEndian.Uint32(b[3:])), int64(binary.BigEndian.Uint64(b[7:]))}
	if h.kind != kindEnd && (h.disk >= len(sizes) || h.length > batchSize || h.offset < 0 || h.offset > sizes[h.disk]-int64(h.length)) {
		return h, fmt.Errorf("the stream addresses %d bytes at offset %d of disk %d, which is out of range", h.length, h.offset, h.disk)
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
	return len(b) == 0 || b[0] == 0 && string(b[1:]) == string(b[:len(b)-1])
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

// batches calls visit for the whole chunks that cover the extents, at most batchSize bytes at a time. Only the last
// chunk of a disk may be shorter.
func batches(extents runtime.Extents, size int64, visit func(offset int64, length int) error) error {
	whole := make(runtime.Extents, len(extents))
	for i, e := range extents {
		whole[i] = runtime.Extent{Start: e.Start / chunkSize * chunkSize, End: min((e.End+chunkSize-1)/chunkSize*chunkSize, size)}
	}
	for _, e := range whole.Merged() {
		for at := e.Start; at < e.End; at += batchSize {
			if err := visit(at, int(min(batchSize, e.End-at))); err != nil {
				return err
			}
		}
	}
	return nil
}

// DataExtents returns the parts of a file that are not holes. It changes the file's offset.
func DataExtents(f *os.File) (data runtime.Extents, err error) {
	for at := int64(0); ; {
		start, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return data, nil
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
