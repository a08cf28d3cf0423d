package proc

import (
	"io/fs"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Targets of the links in /proc/PID/fd.
const (
	Deleted  = " (deleted)" // follows the path of a deleted file
	Inotify  = "anon_inode:inotify"
	Fanotify = "anon_inode:[fanotify]"
)

// Descriptor is an entry of /proc/PID/fd.
type Descriptor struct {
	FD     int
	Target string // of the link; "/" if the path is too long for the kernel to show
}

// IsSocket reports whether the open file is a socket.
func (d Descriptor) IsSocket() bool { return strings.HasPrefix(d.Target, "socket:") }

// IsPipe reports whether the open file is a pipe without a name.
func (d Descriptor) IsPipe() bool { return strings.HasPrefix(d.Target, "pipe:") }

// IsPidfd reports whether the descriptor refers to a process.
func (d Descriptor) IsPidfd() bool {
	return d.Target == "anon_inode:[pidfd]" || strings.HasPrefix(d.Target, "pidfd:")
}

// Descriptors lists the open files of a process in ascending order. It leaves out those that are closed meanwhile.
func Descriptors(pid int) (all []Descriptor, err error) {
	path := Path(pid, "fd")
	dir, err := open(path, unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	defer unix.Close(dir)

	names, err := listNames(dir, path)
	if err != nil {
		return nil, err
	}

	var buf [unix.PathMax]byte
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

// OwnLink returns the target of a descriptor of this process.
func OwnLink(fd int) string { return Link(os.Getpid(), "fd/"+strconv.Itoa(fd)) }

// Dup duplicates a descriptor of another process. The caller must close the copy.
func Dup(pid, n int) (fd int, err error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(process)
	return unix.PidfdGetfd(process, n, 0)
}
