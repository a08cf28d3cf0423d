package process

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

// lock is a file lock or a lease that a process holds through a descriptor.
type lock struct {
	FD    int    `json:"fd"`
	Kind  string `json:"kind"` // POSIX, OFDLCK, FLOCK or LEASE
	Write bool   `json:"write,omitempty"`
	Start int64  `json:"start,omitempty"`
	Len   int64  `json:"len,omitempty"` // 0: to the end of the file
}

func (l lock) isLease() bool { return l.Kind == "LEASE" }

// request returns the argument of fcntl that takes the lock.
func (l lock) request() *unix.Flock_t {
	request := &unix.Flock_t{Type: unix.F_RDLCK, Start: l.Start, Len: l.Len}
	if l.Write {
		request.Type = unix.F_WRLCK
	}
	return request
}

// lockLine is a line of /proc/locks or of an fdinfo file, such as "1: POSIX ADVISORY WRITE 123 08:01:456 0 EOF".
type lockLine struct {
	lock
	pid  int
	file string // major:minor:inode

	writeLease bool
}

// parseLock reports false for a request that waits.
func parseLock(words []string) (l lockLine, ok bool) {
	if len(words) != 8 || words[1] == "->" {
		return l, false
	}
	l.Kind = words[1]
	l.file = words[5]
	l.Write = words[3] == "WRITE" && l.Kind != "LEASE" // the type of a lease changes while it is being broken
	l.writeLease = words[3] == "WRITE" && l.Kind == "LEASE"
	l.pid, _ = strconv.Atoi(words[4])
	l.Start, _ = strconv.ParseInt(words[6], 10, 64)
	if last, err := strconv.ParseInt(words[7], 10, 64); err == nil {
		l.Len = last - l.Start + 1
	}
	return l, true
}

func (t *task) locksOf(fd int) (out []lockLine, err error) {
	info, err := proc.ReadFDInfo(t.pid, fd)
	for _, words := range info.All("lock") {
		if l, ok := parseLock(words); ok {
			l.FD = fd
			out = append(out, l)
		}
	}
	return out, err
}

// perLock is the memory in bytes that a lock needs, with its line of fdinfo and its place in the image.
const perLock = 384

// locks returns the locks on all files that the process has open.
func (t *task) locks() (out []lockLine, err error) {
	for _, d := range t.descriptors {
		if !strings.HasPrefix(d.Target, "/") {
			continue
		}
		some, err := t.locksOf(d.FD)
		if err != nil && !os.IsNotExist(err) { // a running process may have closed it
			return nil, err
		}
		if err := t.bound.Spend("the file locks", perLock*len(some)); err != nil {
			return nil, err
		}
		out = append(out, some...)
	}
	return out, nil
}

// restoreLocks takes the locks again that the restore has lost, and fails if a lease is missing. CRIU closes a
// descriptor of each mapped file after it has taken the locks, and that releases the POSIX locks on the file. A FIFO
// that was opened again has lost all its locks.
func restoreLocks(rs *remotes, t *task, locks []lock) error {
	held := map[lock]bool{}
	for i, l := range locks {
		if i == 0 || locks[i-1].FD != l.FD {
			lines, err := t.locksOf(l.FD)
			if err != nil {
				return err
			}
			for _, line := range lines {
				held[line.lock] = true
			}
		}
		if held[l] {
			continue
		}
		r, err := rs.of(t)
		if err == nil {
			err = l.take(r)
		}
		if err != nil {
			return fmt.Errorf("failed to take the lock (%.10s) on descriptor %d: %w", l.Kind, l.FD, err)
		}
	}
	return nil
}

func (l lock) take(r *remote) error {
	switch l.Kind {
	case "POSIX":
		return r.callWith(ptrace.Bytes(l.request()), unix.SYS_FCNTL, uintptr(l.FD), unix.F_SETLK, r.Scratch())
	case "OFDLCK":
		return r.callWith(ptrace.Bytes(l.request()), unix.SYS_FCNTL, uintptr(l.FD), unix.F_OFD_SETLK, r.Scratch())
	case "FLOCK":
		operation := uintptr(unix.LOCK_SH)
		if l.Write {
			operation = unix.LOCK_EX
		}
		_, err := r.Call(unix.SYS_FLOCK, uintptr(l.FD), operation|unix.LOCK_NB)
		return err
	}
	return errors.New("CRIU has not restored it")
}

// mappedFiles returns the mappings of files that are not on the given device.
func mappedFiles(maps []*proc.Mapping, except uint64) (out []*proc.Mapping) {
	skipped := deviceName(unix.Major(except), unix.Minor(except))
	for _, m := range maps {
		path, named := strings.CutPrefix(m.Name, "/")
		if !named || m.Device == skipped {
			continue
		}
		anonymous := slices.ContainsFunc([]string{"dev/zero", "memfd:/dev/zero", "SYSV", "memfd:CRIUMFD"},
			func(prefix string) bool { return strings.HasPrefix(path, prefix) })
		if !anonymous {
			out = append(out, m)
		}
	}
	return out
}

// checkLeases finds write leases that a dump would break: it reads the files of a tmpfs, and CRIU looks for
// ELF headers.
func (c *checker) checkLeases() (err error) {
	c.locks = map[*task][]lockLine{}
	for _, t := range c.tasks {
		if c.locks[t], err = t.locks(); err != nil && !c.gone(err) {
			return fmt.Errorf("process %d: %w", t.inner, err)
		}
		for _, l := range c.locks[t] {
			var st unix.Statx_t
			path := t.path("fd/" + strconv.Itoa(l.FD))
			if l.writeLease && unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_SIZE, &st) == nil &&
				st.Size > 0 {
				name, _ := os.Readlink(path)
				c.lasting(t, "it holds a write lease on "+name+", which a checkpoint would break", offline)
			}
		}
	}
	return nil
}

// checkMappedLocks finds locks whose file is closed and only kept open by a mapping. Those that cannot be kept are
// obstacles. A mapping does not keep a file of an overlay open, so the root is left out: reading /proc/locks is slow.
func (c *checker) checkMappedLocks() error {
	var root unix.Stat_t
	if err := unix.Stat(c.init().path("root"), &root); err != nil {
		return err
	}
	var fs unix.Statfs_t
	if unix.Statfs(c.init().path("root"), &fs) != nil || fs.Type != unix.OVERLAYFS_SUPER_MAGIC {
		root.Dev = 0
	}
	layouts, err := c.layouts()
	if err != nil {
		return err
	}
	mapped := map[string][]fileMapping{} // by major:minor:inode
	for _, t := range c.tasks {
		for _, m := range mappedFiles(layouts[t.pid], root.Dev) {
			file := m.Device + ":" + m.Inode
			mapped[file] = append(mapped[file], fileMapping{t, m})
		}
	}
	if len(mapped) == 0 {
		return nil
	}
	var suspects []lockLine
	bound := budget.Of(proc.MaxFile, 0)
	err = proc.Lines("/proc/locks", func(line []byte) error {
		l, ok := parseLock(strings.Fields(string(line)))
		if !ok || l.Kind == "POSIX" || mapped[l.file] == nil {
			return nil
		}
		outsider := l.pid > 0 && c.byPID[l.pid] == nil && !proc.HasExited(l.pid)
		if outsider {
			return nil
		}
		suspects = append(suspects, l)
		return bound.Spend("the locks on mapped files", 3*len(line))
	})
	if err != nil {
		return err
	}
	for _, visible := range c.locks {
		for _, l := range visible {
			l.FD = 0
			suspects = slices.DeleteFunc(suspects, func(s lockLine) bool { return s == l })
		}
	}
	c.mappedLocks = map[*task][]mappedLock{}
	for _, l := range suspects {
		m := mapped[l.file][0]
		if keepable(l, mapped[l.file]) {
			kept := mappedLock{Address: m.Start, Write: l.Write, file: l.file}
			c.mappedLocks[m.task] = append(c.mappedLocks[m.task], kept)
			continue
		}
		c.transient(m.task, "it holds a lock on "+m.Name+" only through a memory mapping, which would be lost")
	}
	return nil
}
