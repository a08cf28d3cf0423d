// Package proc reads what the kernel shows about a container's processes: their files in /proc, their descriptors and
// their mounts. It changes nothing.
//
// The one rule for callers: a process can exit at any moment, and its files then read as empty.
package proc

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Targets of the links in /proc/PID/fd.
const (
	Deleted  = " (deleted)" // follows the path of a deleted file
	Inotify  = "anon_inode:inotify"
	Fanotify = "anon_inode:[fanotify]"
)

// Path returns the path of a file of a process or thread.
func Path(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// Read returns a file of a process or thread.
func Read(pid int, name string) string { return string(ReadFields(Path(pid, name))) }

// Link returns the target of a link of a process or thread.
func Link(pid int, name string) string {
	target, _ := os.Readlink(Path(pid, name))
	return target
}

// OwnLink returns the target of a descriptor of this process.
func OwnLink(fd int) string { return Link(os.Getpid(), "fd/"+strconv.Itoa(fd)) }

// Stat returns the fields of /proc/PID/stat, starting with the third one, the state.
func Stat(pid int) []string {
	text := Read(pid, "stat")
	return strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
}

// Dup duplicates a descriptor of another process. The caller must close the copy.
func Dup(pid, n int) (fd int, err error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(process)
	return unix.PidfdGetfd(process, n, 0)
}

// Fields is the text of a file whose lines are "key: value".
type Fields string

// ReadFields reads such a file. The result is empty after an error.
func ReadFields(path string) Fields {
	b, _ := runtime.ReadProc(path)
	return Fields(b)
}

// Status returns /proc/PID/status.
func Status(pid int) Fields { return ReadFields(Path(pid, "status")) }

// FDInfo returns the fdinfo file of a descriptor. It is empty if the descriptor is closed.
func FDInfo(pid, fd int) Fields { return ReadFields(Path(pid, "fdinfo/"+strconv.Itoa(fd))) }

// All returns the words of each line with this key.
func (f Fields) All(key string) (out [][]string) {
	for line := range strings.Lines(string(f)) {
		if value, ok := strings.CutPrefix(line, key+":"); ok {
			out = append(out, strings.Fields(value))
		}
	}
	return out
}

// Text returns the value of the first line with this key, or "".
func (f Fields) Text(key string) string {
	key += ":"
	for line := range strings.Lines(string(f)) {
		if value, ok := strings.CutPrefix(line, key); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// Words returns the words of Text.
func (f Fields) Words(key string) []string { return strings.Fields(f.Text(key)) }

// Word returns the first of Words, or "".
func (f Fields) Word(key string) string { return append(f.Words(key), "")[0] }

// Int returns Word as a decimal number, or -1.
func (f Fields) Int(key string) int {
	n, err := strconv.Atoi(f.Word(key))
	if err != nil {
		return -1
	}
	return n
}

// Flags returns, from an fdinfo file, the flags of the open file, or 0.
func (f Fields) Flags() int64 {
	flags, _ := strconv.ParseInt(f.Word("flags"), 8, 64)
	return flags
}

// InnerPID returns, from a status file, the thread's ID in its own PID namespace, or 0.
func (f Fields) InnerPID() (n int) {
	for _, id := range f.Words("NSpid") {
		n, _ = strconv.Atoi(id)
	}
	return n
}
