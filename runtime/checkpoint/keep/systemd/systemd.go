// Package systemd lets systemd recognize the processes of its services after a restore.
//
// Since version 257, systemd compares processes by the inode numbers of their pidfds, and caches these IDs. The kernel
// gives a restored process a new ID. systemd would then ignore its notifications, and the watchdog would kill it.
// ForgetIDs empties that cache, so systemd reads each ID again when it needs it. That is also correct for a container
// that continues without a restore, and needs no file in the checkpoint.
//
// The layout of that cache is private to systemd. A systemd whose memory does not have this layout is refused.
//
// The one rule for callers: the processes must be frozen for ForgetIDs.
package systemd

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// The layout of systemd's struct PidRef: a PID, a pidfd, and the ID. An ID of 0 was not read yet.
const (
	fdOffset = 4
	idOffset = 8
	refSize  = 16
)

const (
	chunkSize = 64 << 10
	// maxSearched bounds the bytes that are read from one container. The heap of PID 1 has a few MiB.
	maxSearched = 512 << 20
)

// target is the process to which a pidfd refers.
type target struct {
	pid     int // in the container; not positive once the process was reaped
	id      uint64
	isChild bool // of the process that has the pidfd
}

// MayBeComparing reports whether a process may have been frozen between reading an ID and comparing it. ForgetIDs would
// make that comparison fail, so the caller should let the processes run for a moment.
func MayBeComparing(pids []int) bool {
	return slices.ContainsFunc(pids, func(pid int) bool {
		return isSystemd(pid) && mayReadID(proc.Read(pid, "syscall")) && len(pidfdsOf(pid)) > 0
	})
}

// mayReadID reports whether /proc/PID/syscall shows no call, or one by which some version of systemd reads an ID.
func mayReadID(syscall string) bool {
	const noCall = -1
	first, _, _ := strings.Cut(syscall, " ")
	number, err := strconv.Atoi(first)
	calls := []int{noCall, unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_NAME_TO_HANDLE_AT}
	return err == nil && slices.Contains(calls, number)
}

// ForgetIDs clears the cached IDs in the system manager, the user managers, logind and systemd's other daemons. Call it
// before their memory is read for the last time.
func ForgetIDs(pids []int) error { return searchAll(pids, true) }

// Check fails if ForgetIDs would fail, and changes nothing. The processes may be running.
func Check(pids []int) error {
	if searchAll(pids, false) == nil {
		return nil
	}
	return searchAll(pids, false) // a service may have started or ended during the search
}

func searchAll(pids []int, forget bool) error {
	if !pidfdsHaveIDs() {
		return nil
	}
	daemons := findDaemons(pids)
	if err := checkSize(daemons); err != nil {
		return err
	}
	s := search{forget: forget}
	for _, d := range daemons {
		if err := s.inProcess(d); err != nil && !proc.HasExited(d.pid) {
			return fmt.Errorf("systemd's process %s cannot be prepared for a checkpoint: %w", proc.Guest(d.pid), err)
		}
	}
	return nil
}

// pidfdsHaveIDs is false before Linux 6.9. All pidfds have the same inode there, which systemd does not cache.
var pidfdsHaveIDs = sync.OnceValue(func() bool {
	fd, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil {
		return true
	}
	defer unix.Close(fd)
	var fs unix.Statfs_t
	return unix.Fstatfs(fd, &fs) != nil || fs.Type != unix.ANON_INODE_FS_MAGIC
})

// daemon is a process of systemd that has pidfds.
type daemon struct {
	pid    int
	pidfds map[int]target
	areas  []area
}

func findDaemons(pids []int) (found []daemon) {
	for _, pid := range pids {
		if !isSystemd(pid) {
			continue
		}
		if pidfds := pidfdsOf(pid); len(pidfds) > 0 {
			found = append(found, daemon{pid, pidfds, anonymousAreas(proc.Mappings(pid))})
		}
	}
	return found
}

func checkSize(daemons []daemon) error {
	var size uint64
	for _, d := range daemons {
		for _, a := range d.areas {
			size += a.end - a.start
		}
		if size > maxSearched {
			return fmt.Errorf("systemd's processes have more than %d MiB of memory, "+
				"which is too much to search while the container is frozen", maxSearched>>20)
		}
	}
	return nil
}

func isSystemd(pid int) bool {
	name := proc.Name(pid)
	return name == "systemd" || strings.HasPrefix(name, "systemd-")
}

// pidfdsOf returns the targets of the pidfds of a process, by descriptor.
func pidfdsOf(pid int) map[int]target {
	pidfds := map[int]target{}
	children := proc.Children(pid)
	level := len(proc.Status(pid).Words("NSpid"))
	descriptors, _ := proc.Descriptors(pid) // it may have been killed
	for _, d := range descriptors {
		if !d.IsPidfd() {
			continue
		}
		info := proc.FDInfo(pid, d.FD)
		if id := info.Int("ino"); id > 0 {
			isChild := slices.Contains(children, info.Int("Pid"))
			pidfds[d.FD] = target{pid: seenPID(info, level), id: uint64(id), isChild: isChild}
		}
	}
	return pidfds
}

// seenPID returns the ID that the target of a pidfd has for a process with this many IDs. A service with PrivatePIDs
// has one more than systemd.
func seenPID(fdinfo proc.Fields, level int) int {
	ids := fdinfo.Words("NSpid")
	if level == 0 || len(ids) <= level {
		return fdinfo.InnerPID()
	}
	pid, _ := strconv.Atoi(ids[level-1])
	return pid
}

// search reads the memory of one container.
type search struct {
	forget bool
	found  references                    // in the current process
	chunk  [chunkSize + refSize - 1]byte // a PidRef may span two chunks
}

// references counts the places at which a process has stored the PID and the number of one of its pidfds.
type references struct {
	cached    int // the ID follows
	plain     int // the ID is not near: it was not read yet, or this version caches none
	misplaced int // the ID is near, but not at idOffset
}

// ErrUnknownLayout means that the memory of a process of systemd does not have the known form of struct PidRef.
var ErrUnknownLayout = errors.New("it stores the IDs of pidfds in a form that this vzcluster does not know, " +
	"and would not recognize its services after a restore")

// verify fails if a daemon may cache IDs that the search has missed. Since version 255, a manager has a PidRef for
// each pidfd of its children. Earlier ones have no such pidfds, and other daemons also use pidfds without a PidRef.
func (r references) verify(d daemon) error {
	targets := slices.Collect(maps.Values(d.pidfds))
	watchesChildren := slices.ContainsFunc(targets, func(t target) bool { return t.isChild })
	mustHaveSome := watchesChildren && proc.Name(d.pid) == "systemd"
	hasNone := mustHaveSome && r.plain == 0
	if r.cached == 0 && (r.misplaced > 0 || hasNone) {
		return ErrUnknownLayout
	}
	return nil
}

func (s *search) inProcess(d daemon) error {
	// Unlike process_vm_readv, this file never waits for a userfaultfd of the container.
	memory, err := os.OpenFile(proc.Path(d.pid, "mem"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer memory.Close()

	s.found = references{}
	for _, a := range d.areas {
		if err := s.inArea(memory, a, d.pidfds); err != nil {
			return err
		}
	}
	return s.found.verify(d)
}

// area is a range of addresses.
type area struct {
	start, end uint64
	isStack    bool
}

// anonymousAreas returns the heaps and stacks in /proc/PID/maps. It joins neighbours, because a heap that has grown
// since a restore consists of several mappings.
func anonymousAreas(mappings iter.Seq[proc.Mapping]) (areas []area) {
	for m := range mappings {
		isAnonymous := m.Inode == "0" && !m.Shared()
		if !isAnonymous || !m.Writable() {
			continue
		}
		if last := len(areas) - 1; last >= 0 && areas[last].end == m.Start {
			areas[last].end = m.End
		} else {
			areas = append(areas, area{m.Start, m.End, m.Name == "[stack]"})
		}
	}
	return areas
}

func (s *search) inArea(memory *os.File, a area, pidfds map[int]target) error {
	for address := a.start; address < a.end; address += chunkSize {
		size := min(uint64(len(s.chunk)), a.end-address)
		n, _ := memory.ReadAt(s.chunk[:size], int64(address)) // fails at the guard page of a thread's stack
		offsets, others := cachedIDs(s.chunk[:n], pidfds)
		if !a.isStack { // there, the remains of a struct stat may lie next to a PidRef
			s.found.misplaced += others.misplaced
		}
		s.found.plain += others.plain
		s.found.cached += len(offsets)
		if !s.forget {
			continue
		}
		for _, offset := range offsets {
			if _, err := memory.WriteAt(make([]byte, refSize-idOffset), int64(address)+int64(offset)); err != nil {
				return err
			}
		}
	}
	return nil
}

// cachedIDs returns the offset of the ID of each PidRef in memory. All three members must match one of the pidfds. It
// also counts the places at which only the first two match.
func cachedIDs(memory []byte, pidfds map[int]target) (offsets []int, others references) {
	const alignment, near = 4, 32
	// By the low bits; a lookup in pidfds for each word would add to the downtime.
	var maybeID, maybePair [1 << 16]bool
	for fd, t := range pidfds {
		maybeID[uint16(t.id)] = true
		maybePair[uint16(t.pid^fd<<8)] = true
	}
	for at := 0; at+refSize <= len(memory); at += alignment {
		ref := memory[at : at+refSize]
		pid := int(binary.NativeEndian.Uint32(ref))
		fd := int(binary.NativeEndian.Uint32(ref[fdOffset:]))
		if maybeID[binary.NativeEndian.Uint16(ref[idOffset:])] && isReference(ref, pidfds) {
			offsets = append(offsets, at+idOffset)
			continue
		}
		if !maybePair[uint16(pid^fd<<8)] || pid == 0 || pidfds[fd].pid != pid {
			continue
		}
		around := memory[max(0, at-near):min(len(memory), at+refSize+near)]
		if bytes.Contains(around, binary.NativeEndian.AppendUint64(nil, pidfds[fd].id)) {
			others.misplaced++
		} else {
			others.plain++
		}
	}
	return offsets, others
}

func isReference(ref []byte, pidfds map[int]target) bool {
	const maxPID = 1 << 22
	pid := int(binary.NativeEndian.Uint32(ref))
	fd := int(binary.NativeEndian.Uint32(ref[fdOffset:]))
	t, isPidfd := pidfds[fd]
	if !isPidfd || t.id != binary.NativeEndian.Uint64(ref[idOffset:]) {
		return false
	}
	if reaped := t.pid <= 0; reaped {
		return pid > 0 && pid <= maxPID
	}
	return pid == t.pid
}
