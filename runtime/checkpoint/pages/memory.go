package pages

import (
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"sort"
)

// Memory is the private memory of one process in a checkpoint that is not packed yet. Its offsets are addresses.
type Memory struct {
	file *os.File
	runs []Run
}

// OpenMemory opens the memory of the process with a PID of the container. It returns fs.ErrNotExist for a zombie.
func OpenMemory(images string, pid int) (*Memory, error) {
	m, err := readMap(filepath.Join(images, fmt.Sprintf("pagemap-%d.img", pid)))
	if err != nil {
		return nil, err
	}
	runs, err := m.runs()
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(PlainPath(images, m.File), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	return &Memory{file, runs}, nil
}

// Close closes the pages file.
func (m *Memory) Close() error { return m.file.Close() }

// Saved yields the start and the end of each range of addresses that the checkpoint has, in ascending order.
func (m *Memory) Saved() iter.Seq2[int64, int64] {
	return func(yield func(int64, int64) bool) {
		for _, r := range m.runs {
			if !yield(int64(r.Address), r.end()) {
				return
			}
		}
	}
}

func (r Run) end() int64 { return int64(r.Address) + size(r.Count) }

// ReadAt implements io.ReaderAt. Pages that the checkpoint lacks read as zeros.
func (m *Memory) ReadAt(data []byte, address int64) (int, error) {
	clear(data)
	if _, err := m.transfer(m.file.ReadAt, data, address); err != nil {
		return 0, err
	}
	return len(data), nil
}

// WriteAt implements io.WriterAt. It fails for pages that the checkpoint lacks.
func (m *Memory) WriteAt(data []byte, address int64) (int, error) {
	n, err := m.transfer(m.file.WriteAt, data, address)
	if err == nil && n < len(data) {
		err = fmt.Errorf("the checkpoint has no page at %#x", address)
	}
	return n, err
}

// transfer calls do for each part of data that has a place in the pages file.
func (m *Memory) transfer(do func([]byte, int64) (int, error), data []byte, address int64) (total int, _ error) {
	first := sort.Search(len(m.runs), func(i int) bool { return m.runs[i].end() > address })
	for _, r := range m.runs[first:] {
		start := max(address, int64(r.Address))
		end := min(address+int64(len(data)), r.end())
		if start >= end {
			break
		}
		n, err := do(data[start-address:end-address], size(r.Slot)+start-int64(r.Address))
		total += n
		if err != nil {
			return total, err
		}
	}
	return total, nil
}
