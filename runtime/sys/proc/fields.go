package proc

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Fields is the text of a file whose lines are "key: value".
type Fields string

// ReadFields reads such a file. The result is empty after an error.
func ReadFields(path string) (Fields, error) {
	text, err := ReadText(path)
	return Fields(text), err
}

// ReadStatus reads /proc/PID/status.
func ReadStatus(pid int) (Fields, error) { return ReadFields(Path(pid, "status")) }

// Status returns /proc/PID/status. It is empty if the process has exited.
func Status(pid int) Fields { return Fields(Read(pid, "status")) }

// ReadFDInfo reads the fdinfo file of a descriptor.
func ReadFDInfo(pid, fd int) (Fields, error) {
	return ReadFields(Path(pid, "fdinfo/"+strconv.Itoa(fd)))
}

// FDInfo returns the fdinfo file of a descriptor. It is empty if the descriptor is closed.
func FDInfo(pid, fd int) Fields {
	info, _ := ReadFDInfo(pid, fd)
	return info
}

// FDInfoHead returns the start of FDInfo. It has every field but the lists of locks, epoll entries and watches, whose
// length the process chooses.
func FDInfoHead(pid, fd int) Fields {
	head, _ := ReadHead(Path(pid, "fdinfo/"+strconv.Itoa(fd)), bufferSize)
	return Fields(head)
}

// Meminfo returns a size from /proc/meminfo, such as MemAvailable, in bytes.
func Meminfo(key string) (int64, error) {
	info, err := ReadFields("/proc/meminfo")
	if err != nil {
		return 0, err
	}
	if info.Int(key) < 0 {
		return 0, fmt.Errorf("/proc/meminfo has no %s line", key)
	}
	return info.Bytes(key), nil
}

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
func (f Fields) Word(key string) string {
	for word := range strings.FieldsSeq(f.Text(key)) {
		return word
	}
	return ""
}

// Int returns Word as a decimal number, or -1.
func (f Fields) Int(key string) int {
	n, err := strconv.Atoi(f.Word(key))
	if err != nil {
		return -1
	}
	return n
}

// Bytes returns a size that the file states in kB, or 0.
func (f Fields) Bytes(key string) int64 { return int64(max(0, f.Int(key))) << 10 }

// Flags returns, from an fdinfo file, the flags of the open file, or 0.
func (f Fields) Flags() int64 {
	flags, _ := strconv.ParseInt(f.Word("flags"), 8, 64)
	return flags
}

// InnerPID returns, from a status file, the thread's ID in its own PID namespace, or 0.
func (f Fields) InnerPID() (n int) {
	for id := range strings.FieldsSeq(f.Text("NSpid")) {
		n, _ = strconv.Atoi(id)
	}
	return n
}

// OuterPID returns, from a status file, the ID by which a checkpoint knows the thread: the one that its container's
// init sees, also in a nested PID namespace. Outside of containers it is InnerPID.
func (f Fields) OuterPID() int { return cmp.Or(f.GuestPID(), f.InnerPID()) }
