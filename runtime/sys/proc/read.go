package proc

import (
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// bufferSize is enough for most files in /proc. A buffer of this size stays on the stack.
const bufferSize = 4096

// ReadFile is os.ReadFile for a file in /proc, with half of the system calls.
func ReadFile(path string) ([]byte, error) {
	var buf [bufferSize]byte
	b, err := appendFile(buf[:0], path)
	return append([]byte(nil), b...), err
}

// ReadText is ReadFile with a string as its result.
func ReadText(path string) (string, error) {
	var buf [bufferSize]byte
	b, err := appendFile(buf[:0], path)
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

// appendFile returns nil after an error.
func appendFile(b []byte, path string) ([]byte, error) {
	fd, err := open(path, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)

	for {
		b = slices.Grow(b, 1024)
		n, err := unix.Read(fd, b[len(b):cap(b)])
		switch {
		case err == unix.EINTR:
		case err != nil:
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		case n == 0:
			return b, nil
		default:
			b = b[:len(b)+n]
		}
	}
}

func open(path string, flags int) (fd int, err error) {
	fd, err = unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC|flags, 0)
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// listNames lists an open directory in the kernel's order. The path is for errors.
func listNames(dir int, path string) (names []string, err error) {
	var buf [2 * bufferSize]byte
	for {
		n, err := unix.ReadDirent(dir, buf[:])
		switch {
		case err == unix.EINTR:
		case err != nil:
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		case n == 0:
			return names, nil
		default:
			_, _, names = unix.ParseDirent(buf[:n], -1, names)
		}
	}
}

// listNumbers lists a directory in which every name is a number.
func listNumbers(path string) ([]int, error) {
	dir, err := open(path, unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	defer unix.Close(dir)

	names, err := listNames(dir, path)
	numbers := make([]int, len(names))
	for i, name := range names {
		numbers[i], _ = strconv.Atoi(name)
	}
	return numbers, err
}
