package proc

import (
	"encoding/binary"
	"os"

	"golang.org/x/sys/unix"
)

// windowPages is the number of pages in one page table.
const windowPages = 512

// PageWindow reads an open /proc/PID/pagemap in aligned pieces, and keeps the last piece. Neighboring mappings then
// share one system call. An entry can be as old as the first call for its piece.
type PageWindow struct {
	File *os.File

	first, count uint64 // the pages that bytes describes
	bytes        [windowPages * 8]byte
}

// Entry returns the entry of the page with this number. It fails with ESRCH if the process has exited or called exec.
func (w *PageWindow) Entry(page uint64) (uint64, error) {
	if page-w.first >= w.count {
		if err := w.fill(page); err != nil {
			return 0, err
		}
	}
	return binary.NativeEndian.Uint64(w.bytes[(page-w.first)*8:]), nil
}

func (w *PageWindow) fill(page uint64) error {
	w.first = page - page%windowPages
	n, err := unix.Pread(int(w.File.Fd()), w.bytes[:], int64(w.first*8))
	w.count = uint64(max(n, 0) / 8)
	if err == nil && page-w.first >= w.count {
		return unix.ESRCH
	}
	return err
}
