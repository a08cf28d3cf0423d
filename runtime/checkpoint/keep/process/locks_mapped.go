package process

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// mappedLock is a flock whose descriptor was closed, and that a shared mapping of the file keeps alive. OpenJDK 21
// holds one on its file in /tmp/hsperfdata_USER. CRIU finds a lock only through a descriptor.
type mappedLock struct {
	Address uint64 `json:"address"` // where the mapping starts
	Write   bool   `json:"write,omitempty"`

	file string // as in lockLine; only on the source
}

// fileMapping is one mapping of a file by a process.
type fileMapping struct {
	task *task
	*proc.Mapping
}

// keepable reports whether a restore can attach a lock to the mappings of its file again. With several mappings, the
// kernel does not tell which of them keep the lock.
func keepable(l lockLine, mappings []fileMapping) bool {
	if l.Kind != "FLOCK" || len(mappings) != 1 {
		return false
	}
	m := mappings[0]
	isMemfd := strings.HasPrefix(m.Name, "/memfd:") // its seals may forbid a new mapping
	return l.pid == m.task.pid && m.Shared() && !isMemfd
}

// restore opens the mapped file again, locks it, and replaces the mapping with one of that descriptor. Everything but
// the lock comes from the restored mapping, so an image cannot give the process more access to the file.
func (l mappedLock) restore(r *remote) error {
	m, err := readMapping(r.task, l.Address)
	if err != nil {
		return err
	}
	ours, err := m.open(r.task)
	if err != nil {
		return err
	}
	defer unix.Close(ours)
	theirs, err := r.give(ours)
	if err != nil {
		return err
	}

	operation := uintptr(unix.LOCK_SH)
	if l.Write {
		operation = unix.LOCK_EX
	}
	start, size := uintptr(m.Start), uintptr(m.End-m.Start)
	calls := [][]uintptr{
		{unix.SYS_FLOCK, theirs, operation | unix.LOCK_NB}, // in the process, so that /proc/locks names it
		{unix.SYS_MMAP, start, size, m.protection(), unix.MAP_SHARED | unix.MAP_FIXED, theirs, uintptr(m.offset)},
		{unix.SYS_CLOSE, theirs},
	}
	advice := map[string]uintptr{
		"dc": unix.MADV_DONTFORK, "dd": unix.MADV_DONTDUMP, "hg": unix.MADV_HUGEPAGE, "nh": unix.MADV_NOHUGEPAGE,
		"rr": unix.MADV_RANDOM, "sr": unix.MADV_SEQUENTIAL,
	}
	for _, flag := range m.flags {
		if value, isAdvice := advice[flag]; isAdvice {
			calls = append(calls, []uintptr{unix.SYS_MADVISE, start, size, value})
		} else if flag == "lo" {
			calls = append(calls, []uintptr{unix.SYS_MLOCK, start, size})
		}
	}
	for _, call := range calls {
		if _, err := r.Call(call[0], call[1:]...); err != nil {
			return fmt.Errorf("system call %d: %w", call[0], err)
		}
	}
	return nil
}

// detailedMapping is an entry of /proc/PID/smaps.
type detailedMapping struct {
	proc.Mapping
	offset uint64
	flags  []string // VmFlags
}

func readMapping(t *task, address uint64) (m detailedMapping, err error) {
	smaps, err := os.Open(t.path("smaps"))
	if err != nil {
		return m, err
	}
	defer smaps.Close()
	found := false
	lines := bufio.NewScanner(smaps)
	for lines.Scan() {
		line := lines.Text()
		if flags, last := strings.CutPrefix(line, "VmFlags:"); last && found {
			m.flags = strings.Fields(flags)
			return m, nil
		}
		if header, ok := proc.ParseMapping(line); ok && header.Start == address && header.Shared() {
			found = true
			m.Mapping = header
			if m.offset, err = strconv.ParseUint(strings.Fields(line)[2], 16, 64); err != nil {
				return m, err
			}
		}
	}
	return m, errors.Join(errors.New("no shared mapping starts there"), lines.Err())
}

// open opens the mapped file for writing only if the process may make the mapping writable.
func (m detailedMapping) open(t *task) (int, error) {
	link := t.path(fmt.Sprintf("map_files/%x-%x", m.Start, m.End))
	info, err := os.Stat(link)
	if err != nil {
		return -1, err
	}
	if !info.Mode().IsRegular() {
		return -1, errors.New("it is not a regular file")
	}
	access := unix.O_RDONLY
	if slices.Contains(m.flags, "mw") {
		access = unix.O_RDWR
	}
	return unix.Open(link, access|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
}

func (m detailedMapping) protection() (bits uintptr) {
	if m.Readable() {
		bits |= unix.PROT_READ
	}
	if m.Writable() {
		bits |= unix.PROT_WRITE
	}
	if m.Executable() {
		bits |= unix.PROT_EXEC
	}
	return bits
}
