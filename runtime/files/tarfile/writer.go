package tarfile

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strconv"
	"time"
)

// ErrShrunk is returned by WriteFile for a file that is shorter than its header says.
var ErrShrunk = errors.New("the file became shorter while it was read")

// Writer writes a tar archive. Entries without content are written with the embedded tar.Writer.
type Writer struct {
	*tar.Writer
	w io.Writer
}

// NewWriter returns a Writer that writes to w.
func NewWriter(w io.Writer) *Writer { return &Writer{tar.NewWriter(w), w} }

// WriteHeader is that of tar.Writer, but returns ErrXattr for an entry whose attributes are too large.
func (w *Writer) WriteHeader(h *tar.Header) error { return writeHeader(w.Writer, h, h.Name) }

func writeHeader(w *tar.Writer, h *tar.Header, name string) error {
	err := w.WriteHeader(h)
	if errors.Is(err, tar.ErrFieldTooLong) {
		return fmt.Errorf("entry %q: %w", name, errHeaderSize)
	}
	return err
}

// WriteFile writes the header h and the first h.Size bytes of the regular file f. A file with holes is written in GNU's
// sparse format 1.0, which GNU tar, bsdtar and archive/tar read. After an error the archive is incomplete.
func (w *Writer) WriteFile(h *tar.Header, f *os.File) error {
	extents, err := dataExtents(f, h.Size)
	if err != nil {
		return err
	}
	dense := len(extents) == 1 && extents[0].length == h.Size
	if h.Size > 0 && !dense {
		return w.writeSparse(*h, extents, func() error {
			if err := copyExtents(w.w, f, extents); err != nil {
				return err
			}
			info, err := f.Stat()
			if err == nil && info.Size() < h.Size { // a truncated end looks like a hole to lseek
				return ErrShrunk
			}
			return err
		})
	}
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	return copyExtents(w.Writer, f, extents)
}

// CopyEntry writes the current entry of r, which must be unread, with the header h. It keeps the entry's holes.
func (w *Writer) CopyEntry(h *tar.Header, r *Reader) error {
	h.Format = tar.FormatPAX
	h.AccessTime = time.Time{}
	h.ChangeTime = time.Time{}
	content := func(to io.Writer) error {
		_, err := io.CopyN(to, &r.content, r.content.N)
		return truncated(err)
	}
	if r.content.N != r.size {
		return w.writeSparse(*h, r.extents, func() error { return content(w.w) })
	}
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	return content(w.Writer)
}

// writeSparse writes a file with holes. writeData writes the data of its extents to w.w.
func (w *Writer) writeSparse(h tar.Header, extents []extent, writeData func() error) error {
	name := h.Name
	size := h.Size
	extents = append(slices.Clip(extents), extent{size, 0}) // GNU tar takes the file's size from the last extent
	text := fmt.Appendf(nil, "%d\n", len(extents))
	data := int64(0)
	for _, e := range extents {
		text = fmt.Appendf(text, "%d\n%d\n", e.offset, e.length)
		data = data + e.length
	}
	text = append(text, make([]byte, padding(int64(len(text))))...)

	// An archiver that does not know the format extracts the raw entry under this other name.
	h.Name = path.Join(path.Dir(name), "GNUSparseFile.0", path.Base(name))
	h.Size = int64(len(text)) + data
	h.Format = tar.FormatPAX
	headers, err := sparseHeaders(&h, name, size)
	if err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if _, err := w.w.Write(append(headers, text...)); err != nil {
		return err
	}
	if err := writeData(); err != nil {
		return err
	}
	_, err = w.w.Write(make([]byte, padding(data)))
	return err
}

// sparseHeaders encodes h and adds the PAX records of a sparse file, which archive/tar refuses to write.
func sparseHeaders(h *tar.Header, name string, size int64) ([]byte, error) {
	var encoded bytes.Buffer
	if err := writeHeader(tar.NewWriter(&encoded), h, name); err != nil {
		return nil, err
	}
	raw := encoded.Bytes()
	pax := block(raw)
	last := raw[len(raw)-blockSize:]
	var records []byte
	if pax[typeAt] == tar.TypeXHeader {
		n, err := pax.size()
		if err != nil {
			return nil, err
		}
		records = bytes.Clone(raw[blockSize : blockSize+n])
	}
	pax[typeAt] = tar.TypeXHeader
	records = appendRecord(records, sparsePrefix+"major", "1")
	records = appendRecord(records, sparsePrefix+"minor", "0")
	records = appendRecord(records, sparsePrefix+"name", name)
	records = appendRecord(records, sparsePrefix+"realsize", strconv.FormatInt(size, 10))
	return append(pax.appendWithBody(nil, records), last...), nil
}

func copyExtents(w io.Writer, f *os.File, extents []extent) error {
	for _, e := range extents {
		_, err := io.CopyN(w, io.NewSectionReader(f, e.offset, e.length), e.length)
		if err == io.EOF {
			return ErrShrunk
		}
		if err != nil {
			return err
		}
	}
	return nil
}
