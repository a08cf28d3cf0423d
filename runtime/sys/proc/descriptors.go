package proc

import (
	"io/fs"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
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

// SocketInode returns the inode number of a socket.
func (d Descriptor) SocketInode() (inode uint64, isSocket bool) {
	number, isSocket := strings.CutPrefix(d.Target, "socket:[")
	if isSocket {
		inode, _ = strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 64)
	}
	return inode, isSocket
}

// IsPipe reports whether the open file is a pipe without a name.
func (d Descriptor) IsPipe() bool { return strings.HasPrefix(d.Target, "pipe:") }

// IsPidfd reports whether the descriptor refers to a process.
func (d Descriptor) IsPidfd() bool {
	return d.Target == "anon_inode:[pidfd]" || strings.HasPrefix(d.Target, "pidfd:")
}

// Cost returns the bytes that d takes in a list.
func (d Descriptor) Cost() int { return 32 + len(d.Target) }

// Descriptors is DescriptorsWithin a budget of its own.
func Descriptors(pid int) ([]Descriptor, error) { return DescriptorsWithin(budget.New(), pid) }

// DescriptorsWithin returns what EachDescriptor finds, and charges it to b.
func DescriptorsWithin(b *budget.Budget, pid int) (all []Descriptor, err error) {
	err = EachDescriptor(pid, func(d Descriptor) error {
		all = append(all, d)
		return b.Spend("the open files", d.Cost())
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// EachDescriptor calls use for the open files of a process in ascending order, until use returns an error. It leaves
// out those that are closed meanwhile.
func EachDescriptor(pid int, use func(Descriptor) error) error {
	path := Path(pid, "fd")
	dir, err := open(path, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(dir)

	var buf [unix.PathMax]byte
	for name, err := range names(dir, path) {
		if err != nil {
			return err
		}
		d := Descriptor{Target: "/"}
		d.FD, _ = strconv.Atoi(name)
		switch size, err := unix.Readlinkat(dir, name, buf[:]); err {
		case nil:
			d.Target = string(buf[:size])
		case unix.ENAMETOOLONG:
		case unix.ENOENT:
			continue
		default:
			return &fs.PathError{Op: "readlink", Path: path + "/" + name, Err: err}
		}
		if err := use(d); err != nil {
			return err
		}
	}
	return nil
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
