package proc

import (
	"bufio"
	"io"
	"io/fs"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// bufferSize is enough for most files in /proc. A buffer of this size stays on the stack.
const bufferSize = 4096

// Limits in bytes, beyond which a read fails with budget.ErrExceeded.
const (
	MaxFile = 8 << 20  // of a file that is read whole; use Lines for one that a large workload makes larger
	MaxLine = 64 << 10 // of a line of Lines
)

// ReadFile is os.ReadFile for a file in /proc of at most MaxFile bytes, with half of the system calls.
func ReadFile(path string) ([]byte, error) {
	var buf [bufferSize]byte
	b, err := appendFile(buf[:0], path, MaxFile)
	return append([]byte(nil), b...), err
}

// ReadText is ReadFile with a string as its result.
func ReadText(path string) (string, error) {
	var buf [bufferSize]byte
	b, err := appendFile(buf[:0], path, MaxFile)
	return string(b), err
}

// ReadNumber reads a file that contains one number in the given base.
func ReadNumber(path string, base int) (uint64, error) {
	text, err := ReadText(path)
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(text), base, 64)
}

// ReadHead returns the first bytes of a file, at most limit.
func ReadHead(path string, limit int) (string, error) {
	var buf [bufferSize]byte
	b, err := appendHead(buf[:0], path, limit)
	return string(b), err
}

// Lines calls use for each line of a file, until use returns an error. The line ends with its newline, and is valid
// only during the call.
func Lines(path string, use func(line []byte) error) error {
	fd, err := open(path, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	lines := lineReaders.Get().(*bufio.Reader)
	defer lineReaders.Put(lines)
	lines.Reset(rawFile(fd))
	for {
		line, err := lines.ReadSlice('\n')
		switch {
		case err == bufio.ErrBufferFull:
			return budget.Exceeded("the lines of "+path, MaxLine)
		case err == io.EOF && len(line) == 0:
			return nil
		case err != nil && err != io.EOF:
			return &fs.PathError{Op: "read", Path: path, Err: err}
		}
		if err := use(line); err != nil {
			return err
		}
	}
}

var lineReaders = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, MaxLine) }}

// rawFile reads a descriptor without the system calls that an os.File needs for its set-up.
type rawFile int

func (f rawFile) Read(b []byte) (int, error) {
	for {
		n, err := unix.Read(int(f), b)
		switch {
		case err == unix.EINTR:
		case err != nil:
			return 0, err
		case n == 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
}

// appendFile fails for a file of more than limit bytes. It returns nil after an error.
func appendFile(b []byte, path string, limit int) ([]byte, error) {
	b, err := appendHead(b, path, limit+1)
	if len(b) > limit {
		return nil, budget.Exceeded("the contents of "+path, int64(limit))
	}
	return b, err
}

// appendHead reads until b has limit bytes or the file ends. It returns nil after an error.
func appendHead(b []byte, path string, limit int) ([]byte, error) {
	fd, err := open(path, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)

	for len(b) < limit {
		b = slices.Grow(b, min(1024, limit-len(b)))
		n, err := rawFile(fd).Read(b[len(b):min(cap(b), limit)])
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		}
		b = b[:len(b)+n]
	}
	return b, nil
}

func open(path string, flags int) (fd int, err error) {
	fd, err = unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC|flags, 0)
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// names yields the entries of an open directory in the kernel's order, or an error at the end. The path is for errors.
func names(dir int, path string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var buf [2 * bufferSize]byte
		var batch []string
		for {
			n, err := unix.ReadDirent(dir, buf[:])
			switch {
			case err == unix.EINTR:
				continue
			case err != nil:
				yield("", &fs.PathError{Op: "read", Path: path, Err: err})
				return
			case n == 0:
				return
			}
			_, _, batch = unix.ParseDirent(buf[:n], -1, batch[:0])
			for _, name := range batch {
				if !yield(name, nil) {
					return
				}
			}
		}
	}
}

// listNumbers lists a directory in which every name is a number.
func listNumbers(path string) (numbers []int, err error) {
	dir, err := open(path, unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	defer unix.Close(dir)

	for name, err := range names(dir, path) {
		if err != nil {
			return nil, err
		}
		n, _ := strconv.Atoi(name)
		numbers = append(numbers, n)
	}
	return numbers, nil
}
