package runtime

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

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

// ProcessStat is the content of /proc/PID/stat.
type ProcessStat struct {
	State   string   // as in ps: R, S, D, T, Z
	Started uint64   // clock ticks since boot
	Fields  []string // at least 20, starting with the third one, the state
}

// ReadStat reads /proc/PID/stat. The result is zero after an error.
func ReadStat(pid int) (ProcessStat, error) {
	b, err := ReadProc(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return ProcessStat{}, err
	}
	// The command name in the second field may itself contain ")".
	f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	if len(f) >= 20 {
		if started, err := strconv.ParseUint(f[19], 10, 64); err == nil {
			return ProcessStat{f[0], started, f}, nil
		}
	}
	return ProcessStat{}, fmt.Errorf("failed to parse the state of process %d", pid)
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

// OwnProcs returns the cgroup.procs file that lists this process in the hierarchy that is mounted on top.
func OwnProcs(top string) (string, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(own)) {
		_, path, _ := strings.Cut(strings.TrimSpace(line), ":/")
		file := filepath.Join(top, path, "cgroup.procs")
		if pids, _ := os.ReadFile(file); slices.Contains(strings.Fields(string(pids)), strconv.Itoa(os.Getpid())) {
			return file, nil
		}
	}
	return "", fmt.Errorf("the agent's own cgroup is not below %s", top)
}
