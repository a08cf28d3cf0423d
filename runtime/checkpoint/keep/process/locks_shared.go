package process

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// A lock in a shared directory belongs to the host that took it. The source holds it until its processes end, so the
// target cannot take it. During a sleep, any other host could.

// deviceName formats a device number as /proc/locks and /proc/PID/maps do.
func deviceName(major, minor uint32) string { return fmt.Sprintf("%02x:%02x", major, minor) }

// sharedDevices returns the type of each file system in the shared directories, by its deviceName.
func (c *checker) sharedDevices() (map[string]string, error) {
	mounts, err := proc.Mounts(c.init().pid)
	types := map[string]string{}
	for _, m := range mounts {
		contains := func(dir string) bool { return m.Mountpoint == dir || strings.HasPrefix(m.Mountpoint, dir+"/") }
		if slices.ContainsFunc(c.Shared, contains) {
			types[deviceName(uint32(m.Major), uint32(m.Minor))] = m.FSType
		}
	}
	return types, err
}

// usedFile is a file that a process has open or mapped.
type usedFile struct {
	link string // in /proc/PID
	name string
	id   string // major:minor:inode, as in /proc/locks
}

func (t *task) usedFiles(mappings []*proc.Mapping) (all []usedFile) {
	for _, d := range t.descriptors {
		if !strings.HasPrefix(d.Target, "/") {
			continue
		}
		st, err := t.statDescriptor(d.FD)
		if err == nil && st.Mode&unix.S_IFMT == unix.S_IFREG { // the kernel locks all other files itself
			id := deviceName(st.Dev_major, st.Dev_minor) + ":" + strconv.FormatUint(st.Ino, 10)
			all = append(all, usedFile{"fd/" + strconv.Itoa(d.FD), d.Target, id})
		}
	}
	for _, m := range mappedFiles(mappings, 0) {
		all = append(all, usedFile{fmt.Sprintf("map_files/%x-%x", m.Start, m.End), m.Name, m.Device + ":" + m.Inode})
	}
	return all
}

// checkSharedLocks must follow checkLeases and checkMappedLocks, which list the locks that the kernel knows.
func (c *checker) checkSharedLocks() error {
	if len(c.Shared) == 0 {
		return nil
	}
	types, err := c.sharedDevices()
	if err != nil {
		return err
	}
	typeOf := func(file string) string { return types[file[:max(0, strings.LastIndexByte(file, ':'))]] }
	const holds = "it holds a lock on %s in a shared directory"
	layouts, err := c.layouts()
	if err != nil {
		return err
	}
	asked := map[string]bool{}
	for _, t := range c.tasks {
		for _, l := range c.locks[t] {
			if typeOf(l.file) != "" {
				c.lost(t, holds, t.descriptor(l.FD).Target)
				asked[l.file] = true
			}
		}
		for _, l := range c.mappedLocks[t] {
			if typeOf(l.file) != "" {
				c.lost(t, holds, "a mapped file")
			}
		}
		for _, f := range t.usedFiles(layouts[t.pid]) {
			kind, _, _ := strings.Cut(typeOf(f.id), ".")
			if serverKeepsLocks := kind == "fuse" || kind == "virtiofs"; serverKeepsLocks && !asked[f.id] {
				asked[f.id] = true
				c.checkUnlistedLock(t, f)
			}
		}
	}
	return nil
}

// checkUnlistedLock asks a FUSE server, whose locks /proc does not list. It does not tell who holds a lock.
func (c *checker) checkUnlistedLock(t *task, f usedFile) {
	locked, err := isLocked(t.path(f.link))
	switch {
	case locked:
		c.lost(t, "it uses %s in a shared directory and may hold the lock on it", f.name)
	case err != nil && !errors.Is(err, unix.ENOENT): // otherwise it has closed the file
		c.transient(t, fmt.Sprintf("vzcluster cannot tell whether it holds a lock on %s: %v", f.name, err))
	}
}

// isLocked reports whether anybody has a lock on a file. The only test for a flock is to take it for a moment.
func isLocked(path string) (bool, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false, err
	}
	defer unix.Close(fd)
	whole := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(uintptr(fd), unix.F_GETLK, &whole); err != nil || whole.Type != unix.F_UNLCK {
		return err == nil, err
	}
	err = unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
	if err != nil {
		return err == unix.EWOULDBLOCK, err
	}
	return false, unix.Flock(fd, unix.LOCK_UN) // the kernel would not wait for the server to release it
}
