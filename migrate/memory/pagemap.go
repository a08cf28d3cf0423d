package memory

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"os"
)

// Magic numbers at the beginning of a pagemap image.
const (
	magicImage   = 0x54564319
	magicPagemap = 0x56084025
)

// pagemap writes the CRIU pagemap image of one space. It lists runs of pages in the order in which the pages file holds
// them.
type pagemap struct {
	f   *os.File
	w   *bufio.Writer
	run struct {
		page, n uint64
		flags   byte
	}
}

// createPagemap creates a pagemap for the pages file with the given number.
func createPagemap(dir *os.Root, name string, pages uint32) (*pagemap, error) {
	f, err := dir.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("failed to write a pagemap: %w", err)
	}
	m := &pagemap{f: f, w: bufio.NewWriter(f)}
	m.uint32(magicImage)
	m.uint32(magicPagemap)
	m.message(field(nil, 1, uint64(pages)))
	return m, nil
}

// add lists pages. It merges consecutive pages with the same flags.
func (m *pagemap) add(page, n uint64, flags byte) {
	if m.run.n > 0 && m.run.flags == flags && m.run.page+m.run.n == page {
		m.run.n += n
		return
	}
	m.flush()
	m.run.page, m.run.n, m.run.flags = page, n, flags
}

// skipSlot lists an unused slot as page. The next entry must list page again, so that CRIU overwrites it.
func (m *pagemap) skipSlot(page uint64) {
	m.flush()
	m.run.page, m.run.n, m.run.flags = page, 1, pePresent
	m.flush()
	m.run.n = 0
}

func (m *pagemap) flush() {
	if m.run.n == 0 {
		return
	}
	b := field(nil, 1, m.run.page*PageSize)
	b = field(b, 2, 0) // the page count of older CRIU versions, a required field
	b = field(b, 4, uint64(m.run.flags))
	m.message(field(b, 5, m.run.n))
}

func (m *pagemap) close() error {
	m.flush()
	err := m.w.Flush()
	if cerr := m.f.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("failed to write a pagemap: %w", err)
	}
	return nil
}

func (m *pagemap) message(b []byte) {
	m.uint32(uint32(len(b)))
	_, _ = m.w.Write(b) // close returns the writer's error
}

func (m *pagemap) uint32(v uint32) {
	_, _ = m.w.Write(binary.LittleEndian.AppendUint32(nil, v))
}

// field appends a varint field to a protobuf message.
func field(b []byte, number int, v uint64) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(number)<<3), v)
}
