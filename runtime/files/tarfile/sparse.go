package tarfile

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// maxExtents bounds the memory for the map of one sparse file.
const maxExtents = 1 << 18

var errTooManyExtents = fmt.Errorf("a sparse file has more than %d holes", maxExtents)

// extent is a range of a file that holds data, in bytes.
type extent struct{ offset, length int64 }

// dataExtents returns the ranges of the first size bytes of f that are not holes.
func dataExtents(f *os.File, size int64) ([]extent, error) {
	var extents []extent
	for end := int64(0); end < size; {
		start, err := f.Seek(end, unix.SEEK_DATA)
		if err == nil {
			end, err = f.Seek(start, unix.SEEK_HOLE)
		}
		switch {
		case errors.Is(err, unix.ENXIO), err == nil && start >= size: // the rest is a hole
			return extents, nil
		case errors.Is(err, unix.EINVAL), err == nil && end <= start: // the file system does not report holes
			return []extent{{0, size}}, nil
		case err != nil:
			return nil, err
		case len(extents) == maxExtents-1: // the writer may add an empty one
			return nil, errTooManyExtents
		}
		extents = append(extents, extent{start, min(end, size) - start})
	}
	return extents, nil
}

// CopyData writes the first size bytes of a file into an empty one, and leaves their holes unallocated.
func CopyData(to, from *os.File, size int64) error {
	extents, err := dataExtents(from, size)
	for i := 0; err == nil && i < len(extents); i++ {
		e := extents[i]
		_, err = io.Copy(io.NewOffsetWriter(to, e.offset), io.NewSectionReader(from, e.offset, e.length))
	}
	return errors.Join(err, to.Truncate(size))
}

// sparseMap collects what an entry's headers say about its holes. GNU tar has four formats. The old GNU format has the
// map in the header and in blocks after it. PAX 0.0 and 0.1 have it in PAX records. PAX 1.0 has it before the data.
type sparseMap struct {
	present bool
	name    string
	size    int64
	version string  // "MAJOR.MINOR" if the records state it
	numbers []int64 // offset and length of each extent, alternating
}

const sparsePrefix = "GNU.sparse."

func (m *sparseMap) add(n int64, err error) error {
	if err == nil && len(m.numbers) == 2*maxExtents {
		return errTooManyExtents
	}
	m.numbers = append(m.numbers, n)
	return err
}

// takeRecords consumes the sparse records in the body of a PAX header and returns the other records.
func (m *sparseMap) takeRecords(body string) ([]byte, error) {
	var others []byte
	var major, minor string
	for body != "" {
		key, value, rest, err := cutRecord(body)
		if err != nil {
			return nil, err
		}
		key, sparse := strings.CutPrefix(key, sparsePrefix)
		m.present = m.present || sparse
		switch {
		case !sparse:
			others = append(others, body[:len(body)-len(rest)]...)
		case key == "major":
			major = value
		case key == "minor":
			minor = value
		case key == "name":
			m.name = value
		case key == "size", key == "realsize":
			m.size, err = parseInt(value, 10)
		case key == "offset", key == "numbytes", key == "map" && value != "":
			for number := range strings.SplitSeq(value, ",") {
				if err = m.add(parseInt(number, 10)); err != nil {
					break
				}
			}
		}
		if err != nil {
			return nil, err
		}
		body = rest
	}
	if major != "" {
		m.version = major + "." + minor
	}
	return others, nil
}

// readOldGNU reads the map of an entry of type 'S' from its header and from the extension blocks that follow in r.
func (m *sparseMap) readOldGNU(header *block, r io.Reader) (err error) {
	const (
		mapAt, mapEnd, realSizeAt = 386, 482, 483 // in the header
		extensionEnd              = 504
		entrySize                 = 2 * numberSize
	)
	m.present = true
	if m.size, err = parseNumber(header[realSizeAt : realSizeAt+numberSize]); err != nil {
		return err
	}
	var next block
	entries := header[mapAt:mapEnd]
	more := header[mapEnd]
	for {
		for ; len(entries) > 0 && entries[0] != 0; entries = entries[entrySize:] {
			for _, field := range [][]byte{entries[:numberSize], entries[numberSize:entrySize]} {
				if err := m.add(parseNumber(field)); err != nil {
					return err
				}
			}
		}
		if more == 0 {
			return nil
		}
		if err := readFull(r, next[:]); err != nil {
			return err
		}
		entries = next[:extensionEnd]
		more = next[extensionEnd]
	}
}

// readLeading reads a map of format 1.0 from the start of an entry's content: the number of extents, then their offsets
// and lengths, one decimal number per line, padded to a block.
func (m *sparseMap) readLeading(r io.Reader) error {
	const maxDigits = 20
	var text string
	next := func() (int64, error) {
		for !strings.Contains(text, "\n") {
			if len(text) > maxDigits {
				return 0, tar.ErrHeader
			}
			var b block
			if err := readFull(r, b[:]); err != nil {
				return 0, err
			}
			text += string(b[:])
		}
		line, rest, _ := strings.Cut(text, "\n")
		text = rest
		return parseInt(line, 10)
	}
	count, err := next()
	if count > maxExtents {
		return errTooManyExtents
	}
	for i := int64(0); i < 2*count && err == nil; i++ {
		err = m.add(next())
	}
	return err
}

// extents checks that the map is ordered, lies within the file and accounts for exactly the stored bytes.
func (m *sparseMap) extents(stored int64) ([]extent, error) {
	if len(m.numbers)%2 != 0 {
		return nil, tar.ErrHeader
	}
	var extents []extent
	var end int64
	for i := 0; i < len(m.numbers); i += 2 {
		e := extent{m.numbers[i], m.numbers[i+1]}
		if e.length == 0 {
			continue
		}
		if e.offset < end || e.length > m.size-e.offset {
			return nil, tar.ErrHeader
		}
		end = e.offset + e.length
		stored = stored - e.length
		extents = append(extents, e)
	}
	if stored != 0 {
		return nil, tar.ErrHeader
	}
	return extents, nil
}
