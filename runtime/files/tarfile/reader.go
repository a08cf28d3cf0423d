package tarfile

import (
	"archive/tar"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
)

const (
	maxHeaders = 4 << 20 // bytes of PAX records and long names of one entry, sparse maps included
	pageSize   = 4096    // the smallest hole on common file systems
	bufferSize = 256 << 10
)

// Reader reads a tar archive. It reports sparse files of every GNU format as tar.TypeReg with their full size.
type Reader struct {
	// PunchZeros makes Extract leave a hole for every 4 KiB of zeros too. It restores the holes of archives that were
	// written without support for sparse files.
	PunchZeros bool

	r        io.Reader
	content  io.LimitedReader // the unread bytes of the current entry
	padding  int64
	size     int64
	extents  []extent
	buffer   []byte
	complete bool
}

// NewReader returns a Reader that reads from r.
func NewReader(r io.Reader) *Reader { return &Reader{r: r} }

// Next advances to the next entry. It returns io.EOF at the end, io.ErrUnexpectedEOF if the archive is truncated, and
// tar.ErrHeader if it is damaged. The Reader must not be used after an error.
func (r *Reader) Next() (*tar.Header, error) {
	for _, unread := range []int64{r.content.N, r.padding} {
		if _, err := io.CopyN(io.Discard, r.r, unread); err != nil {
			return nil, truncated(err)
		}
	}
	var sparse sparseMap
	headers, err := r.readHeaders(&sparse)
	if err != nil {
		return nil, err
	}
	h, err := tar.NewReader(io.MultiReader(bytes.NewReader(headers), r.r)).Next()
	if errors.Is(err, tar.ErrFieldTooLong) { // only the short name in the last block is known
		name, _, _ := bytes.Cut(headers[len(headers)-blockSize:][:100], []byte{0})
		return nil, fmt.Errorf("entry %q: %w", name, errHeaderSize)
	}
	if err != nil {
		return nil, err
	}
	switch h.Typeflag {
	case tar.TypeLink, tar.TypeSymlink, tar.TypeChar, tar.TypeBlock, tar.TypeDir, tar.TypeFifo:
		h.Size = 0 // these have no content, whatever their size field says
	}
	r.content = io.LimitedReader{R: r.r, N: h.Size}
	r.padding = padding(h.Size)
	r.size = h.Size
	r.extents = []extent{{0, h.Size}}
	if !sparse.present {
		return h, nil
	}
	h.Name = cmp.Or(sparse.name, h.Name)
	h.Size = sparse.size
	r.size = sparse.size
	if h.Typeflag != tar.TypeReg {
		return nil, tar.ErrHeader
	}
	switch sparse.version {
	case "", "0.0", "0.1":
	case "1.0":
		if err := sparse.readLeading(&r.content); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("%q has the unknown sparse format %.20q", h.Name, sparse.version)
	}
	if r.extents, err = sparse.extents(r.content.N); err != nil {
		return nil, err
	}
	return h, nil
}

// readHeaders reads the header blocks of one entry. It moves the description of holes into sparse, so that archive/tar
// sees an ordinary file.
func (r *Reader) readHeaders(sparse *sparseMap) ([]byte, error) {
	var headers []byte
	for budget := int64(maxHeaders); ; {
		var b block
		if _, err := io.ReadFull(r.r, b[:]); err != nil {
			if headers != nil {
				err = truncated(err)
			}
			return nil, err
		}
		if !b.valid() { // the end of the archive, or damage: archive/tar tells them apart
			r.complete = headers == nil
			return append(headers, b[:]...), nil
		}
		switch b[typeAt] {
		case tar.TypeXHeader, tar.TypeGNULongName, tar.TypeGNULongLink:
		case tar.TypeGNUSparse:
			err := sparse.readOldGNU(&b, r.r)
			b[typeAt] = tar.TypeReg
			b.updateChecksum()
			return append(headers, b[:]...), err
		default:
			return append(headers, b[:]...), nil
		}
		size, err := b.size()
		if err != nil {
			return nil, err
		}
		if size > budget-blockSize {
			return nil, fmt.Errorf("the headers of an entry exceed %d MiB: %w", maxHeaders>>20, tar.ErrFieldTooLong)
		}
		budget -= size + blockSize
		body := make([]byte, size+padding(size))
		if err := readFull(r.r, body); err != nil {
			return nil, err
		}
		body = body[:size]
		if b[typeAt] == tar.TypeXHeader {
			if body, err = sparse.takeRecords(string(body)); err != nil {
				return nil, err
			}
		}
		headers = b.appendWithBody(headers, body)
	}
}

// Complete reports, after Next has returned io.EOF, whether the archive had its end marker. Otherwise it was truncated
// between two entries.
func (r *Reader) Complete() bool { return r.complete }

// CountData reads the current entry and returns the bytes of disk space that Extract with PunchZeros would use for it.
func (r *Reader) CountData() (size int64, err error) {
	if r.buffer == nil {
		r.buffer = make([]byte, bufferSize)
	}
	for r.content.N > 0 {
		chunk := r.buffer[:min(r.content.N, bufferSize)]
		if err := readFull(&r.content, chunk); err != nil {
			return 0, err
		}
		for len(chunk) > 0 {
			n, hole := leadingRun(chunk, 0)
			chunk = chunk[n:]
			if !hole {
				size += int64(n+pageSize-1) / pageSize * pageSize
			}
		}
	}
	return size, nil
}

// DataSize returns about how many bytes of disk space the current entry needs. Holes do not count. It must be called
// before the entry is read.
func (r *Reader) DataSize() int64 {
	partialPages := int64(max(len(r.extents)-1, 0)) * pageSize
	return r.content.N + min(partialPages, r.size-r.content.N)
}

// Bytes returns the first bytes of the current entry, at most limit.
func (r *Reader) Bytes(limit int64) ([]byte, error) {
	data := make([]byte, min(r.size, limit))
	for _, e := range r.extents {
		end := min(e.offset+e.length, int64(len(data)))
		if err := readFull(&r.content, data[min(e.offset, end):end]); err != nil {
			return nil, err
		}
	}
	return data, nil
}

// Data returns the stored bytes of the current entry, without its holes.
func (r *Reader) Data() io.Reader { return &r.content }

// Extract writes the current entry into the empty file f and leaves its holes unallocated.
func (r *Reader) Extract(f *os.File) error {
	if r.buffer == nil {
		r.buffer = make([]byte, bufferSize)
	}
	var written int64 // the end of the last write
	for _, e := range r.extents {
		end := e.offset + e.length
		for at := e.offset; at < end; {
			chunk := r.buffer[:min(end-at, bufferSize-at%pageSize)]
			if err := readFull(&r.content, chunk); err != nil {
				return err
			}
			for len(chunk) > 0 {
				n := len(chunk)
				hole := false
				if r.PunchZeros {
					n, hole = leadingRun(chunk, at)
				}
				if !hole {
					if _, err := f.WriteAt(chunk[:n], at); err != nil {
						return err
					}
					written = at + int64(n)
				}
				chunk = chunk[n:]
				at = at + int64(n)
			}
		}
	}
	if written == r.size {
		return nil
	}
	return f.Truncate(r.size)
}

// leadingRun returns the length of the first pages of data that are all zero or all not zero. The data starts at offset
// in its file.
func leadingRun(data []byte, offset int64) (n int, zero bool) {
	var zeros [pageSize]byte
	for n < len(data) {
		page := data[n:min(len(data), n+pageSize-int((offset+int64(n))%pageSize))]
		isZero := bytes.Equal(page, zeros[:len(page)])
		if n > 0 && isZero != zero {
			break
		}
		n = n + len(page)
		zero = isZero
	}
	return n, zero
}

func readFull(r io.Reader, p []byte) error {
	_, err := io.ReadFull(r, p)
	return truncated(err)
}

// truncated turns io.EOF into io.ErrUnexpectedEOF, for places where the archive must continue.
func truncated(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
