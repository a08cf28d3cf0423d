package compression

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"weak"

	"github.com/klauspost/compress/zstd"
)

// ErrInvalid marks a stream that no Writer has produced.
var ErrInvalid = errors.New("the stream has an invalid block")

func newDecoder() *zstd.Decoder {
	// The options are valid. A decoder without a reader starts no goroutine, so it need not be closed.
	d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBlock),
		zstd.WithDecodeAllCapLimit(true))
	return d
}

// Reader reads the stream of a Writer, and does not trust it. It reads nothing beyond the block that it returns, and
// holds at most one block. It is not safe for concurrent use.
type Reader struct {
	from  io.Reader
	plain int     // bytes of an uncompressed block that are still to be read
	buf   *buffer // nil unless data is in it
	data  []byte  // the rest of a decompressed block
	err   error

	decoder weak.Pointer[zstd.Decoder]
}

// NewReader returns a new Reader.
func NewReader(link io.Reader) *Reader { return &Reader{from: link} }

// Read implements io.Reader. It returns io.EOF only between two blocks.
func (r *Reader) Read(p []byte) (n int, err error) {
	betweenBlocks := r.plain == 0 && r.buf == nil
	if betweenBlocks && r.err == nil {
		r.err = r.next()
	}
	if r.err != nil {
		return 0, r.err
	}
	if r.plain > 0 {
		n, err = r.from.Read(p[:min(len(p), r.plain)])
		r.plain -= n
		if r.plain > 0 {
			err = unexpected(err)
		}
		return n, err
	}
	n = copy(p, r.data)
	r.data = r.data[n:]
	if len(r.data) == 0 {
		buffers.Put(r.buf)
		r.buf = nil
		r.data = nil
	}
	return n, nil
}

// next starts the next block.
func (r *Reader) next() error {
	var header [headerSize]byte
	if _, err := io.ReadFull(r.from, header[:]); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(header[:])
	body := binary.BigEndian.Uint32(header[4:])
	if body == 0 || body > size || size > maxBlock {
		return fmt.Errorf("%w: %d bytes with a body of %d", ErrInvalid, size, body)
	}
	if body == size {
		r.plain = int(size)
		return nil
	}
	return r.decompress(int(size), int(body))
}

func (r *Reader) decompress(size, body int) error {
	in := buffers.Get().(*buffer)
	defer buffers.Put(in)
	if _, err := io.ReadFull(r.from, in[:body]); err != nil {
		return unexpected(err)
	}
	decoder := reuse(&r.decoder, newDecoder)
	out := buffers.Get().(*buffer)
	data, err := decoder.DecodeAll(in[:body], out[:0])
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if len(data) != size {
		return fmt.Errorf("%w: it has %d bytes instead of %d", ErrInvalid, len(data), size)
	}
	r.buf = out
	r.data = data
	return nil
}

func unexpected(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
