package runtime

import (
	"io/fs"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// ReadProc is os.ReadFile for a file in /proc, with half of the system calls. That counts for files that are read for
// every thread of a frozen container.
func ReadProc(path string) ([]byte, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)
	var first [4096]byte
	for b := first[:0]; ; {
		b = slices.Grow(b, 1024)
		n, err := unix.Read(fd, b[len(b):cap(b)])
		switch {
		case err == unix.EINTR:
		case err != nil:
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		case n == 0:
			return slices.Clone(b), nil
		default:
			b = b[:len(b)+n]
		}
	}
}

// Descriptor is an entry of /proc/PID/fd.
type Descriptor struct {
	FD     int
	Target string // of the link; "/" if the path is too long for the kernel to show
}

// Descriptors lists the open files of a process in ascending order. It leaves out those that are closed meanwhile.
func Descriptors(pid int) (all []Descriptor, err error) {
	path := "/proc/" + strconv.Itoa(pid) + "/fd"
	dir, err := unix.Open(path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(dir)
	var buf [unix.PathMax]byte
	var names []string
	for {
		n, err := unix.ReadDirent(dir, buf[:])
		if err != nil && err != unix.EINTR {
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		}
		if n == 0 {
			break
		}
		_, _, names = unix.ParseDirent(buf[:max(n, 0)], -1, names)
	}
	for _, name := range names {
		fd, _ := strconv.Atoi(name)
		switch size, err := unix.Readlinkat(dir, name, buf[:]); err {
		case nil:
			all = append(all, Descriptor{fd, string(buf[:size])})
		case unix.ENAMETOOLONG:
			all = append(all, Descriptor{fd, "/"})
		case unix.ENOENT:
		default:
			return nil, &fs.PathError{Op: "readlink", Path: path + "/" + name, Err: err}
		}
	}
	return all, nil
}
