package local

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

// bootLog reads the file to which a container's init writes, followed by the messages of systemd in its journal.
type bootLog struct {
	file    *os.File
	journal func(cursor uint64) (text []byte, next uint64)
	cursor  uint64
	pending []byte // lines of the journal that seekTail has read
}

// offset returns the position for seek: a byte of the file and, after a dot, the cursor of a journal.
func (l *bootLog) offset() string {
	at, _ := l.file.Seek(0, io.SeekCurrent) // it is a regular file
	return strings.TrimSuffix(fmt.Sprintf("%d.%d", at, l.cursor), ".0")
}

// seek moves to a result of offset. It does nothing if that is empty.
func (l *bootLog) seek(offset string) error {
	if offset == "" {
		return nil
	}
	inFile, inJournal, _ := strings.Cut(offset, ".")
	at, err := strconv.ParseUint(inFile, 10, 63)
	if err == nil {
		l.cursor, err = strconv.ParseUint(cmp.Or(inJournal, "0"), 10, 64)
	}
	if err == nil {
		_, err = l.file.Seek(int64(at), io.SeekStart)
	}
	if err != nil {
		return api.Errorf(api.CodeUsage, "use a number of bytes", "invalid offset %q", offset)
	}
	l.pending = nil
	return nil
}

// seekTail moves to the start of the last lines. It does nothing if lines is empty.
func (l *bootLog) seekTail(lines string) error {
	if lines == "" {
		return nil
	}
	n, err := strconv.Atoi(lines)
	if err != nil || n < 0 {
		return api.Errorf(api.CodeUsage, "use a number of lines", "invalid tail %q", lines)
	}
	l.pending, l.cursor = l.journal(0)
	l.pending = l.pending[tailStart(l.pending, n):]
	n -= bytes.Count(l.pending, []byte("\n"))

	st, err := l.file.Stat()
	if err != nil {
		return err
	}
	from := max(st.Size()-runtime.MaxBootLog, 0)
	text, err := io.ReadAll(io.NewSectionReader(l.file, from, st.Size()-from))
	if err != nil {
		return err
	}
	_, err = l.file.Seek(from+int64(tailStart(text, n)), io.SeekStart)
	return err
}

// tailStart returns where the last n lines of a text start.
func tailStart(text []byte, n int) int {
	start := len(text)
	for ; n > 0 && start > 0; n-- {
		start = bytes.LastIndexByte(text[:start-1], '\n') + 1
	}
	return start
}

// copyTo copies the log from its position to its current end.
func (l *bootLog) copyTo(w io.Writer) error {
	if err := copyLog(w, l.file); err != nil {
		return err
	}
	text, next := l.journal(l.cursor)
	_, err := w.Write(append(l.pending, text...))
	l.pending = nil
	l.cursor = next
	return err
}

// copyLog copies a boot log from its offset to its current end, but at most the last runtime.MaxBootLog bytes.
func copyLog(w io.Writer, f *os.File) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	from, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	if from > st.Size() { // the container has truncated it
		from = 0
	}
	buf := make([]byte, 32<<10)
	for end := st.Size(); err == nil; {
		from = max(from, st.Size()-runtime.MaxBootLog)
		if from >= end {
			_, err = f.Seek(from, io.SeekStart)
			break
		}
		var n int
		if n, err = f.ReadAt(buf[:min(int64(len(buf)), end-from)], from); err == io.EOF {
			end = from + int64(n)
		} else if err != nil {
			break
		}
		if _, err = w.Write(buf[:n]); err == nil {
			from += int64(n)
			st, err = f.Stat() // the log may have been trimmed while a slow client was reading
		}
	}
	return err
}

// priorityFilter removes syslog priorities such as <30> from the start of lines.
type priorityFilter struct {
	w       io.Writer
	inLine  bool   // the beginning of the current line was handled
	pending []byte // the beginning of a line that may be a priority
}

// Write buffers a possible priority prefix until a later call completes it.
func (l *priorityFilter) Write(p []byte) (int, error) {
	var out bytes.Buffer
	for _, b := range p {
		if !l.inLine {
			l.pending = append(l.pending, b)
			switch {
			case isPriority(l.pending):
				l.pending = nil
				l.inLine = true
				continue
			case isPriorityPrefix(l.pending):
				continue
			}
			out.Write(l.pending)
			l.pending = nil
		} else {
			out.WriteByte(b)
		}
		l.inLine = b != '\n'
	}
	if _, err := l.w.Write(out.Bytes()); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (l *priorityFilter) flush() error {
	_, err := l.w.Write(l.pending)
	l.pending = nil
	return err
}

func isPriority(b []byte) bool {
	prefix, closed := bytes.CutSuffix(b, []byte(">"))
	return closed && len(prefix) > 1 && isPriorityPrefix(prefix)
}

// isPriorityPrefix reports whether b is "<" and up to three digits.
func isPriorityPrefix(b []byte) bool {
	return len(b) <= 4 && string(bytes.TrimRight(b, "0123456789")) == "<"
}
