// Package systemd lets systemd recognize the processes of its services after a restore.
//
// Since version 257, systemd compares processes by the inode numbers of their pidfds, and caches these IDs. The kernel
// gives a restored process a new ID. systemd would then ignore its notifications, and the watchdog would kill it.
// ForgetIDs empties that cache, so systemd reads each ID again when it needs it. That is also correct for a container
// that continues without a restore, and needs no file in the checkpoint.
//
// The one rule for callers: the processes must be frozen for ForgetIDs.
package systemd

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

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
	pid int // in the container; not positive once the process was reaped
	id  uint64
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
func ForgetIDs(pids []int) error {
	daemons := findDaemons(pids)
	if err := checkSize(daemons); err != nil {
		return err
	}
	var s search
	for _, d := range daemons {
		if err := s.clearProcess(d); err != nil && !proc.HasExited(d.pid) {
			return fmt.Errorf("failed to prepare systemd's process %d for a checkpoint: %w", d.pid, err)
		}
	}
	return nil
}

// Check fails if ForgetIDs would have to read too much memory. The processes may be running.
func Check(pids []int) error { return checkSize(findDaemons(pids)) }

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
			found = append(found, daemon{pid, pidfds, anonymousAreas(proc.Read(pid, "maps"))})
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
	descriptors, _ := proc.Descriptors(pid) // it may have been killed
	for _, d := range descriptors {
		if !d.IsPidfd() {
			continue
		}
		info := proc.FDInfo(pid, d.FD)
		if id := info.Int("ino"); id > 0 {
			pidfds[d.FD] = target{pid: info.InnerPID(), id: uint64(id)}
		}
	}
	return pidfds
}

// search reads the memory of one container.
type search struct {
	chunk [chunkSize + refSize - 1]byte // a PidRef may span two chunks
}

func (s *search) clearProcess(d daemon) error {
	// Unlike process_vm_readv, this file never waits for a userfaultfd of the container.
	memory, err := os.OpenFile(proc.Path(d.pid, "mem"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer memory.Close()

	for _, a := range d.areas {
		if err := s.clearArea(memory, a, d.pidfds); err != nil {
			return err
		}
	}
	return nil
}

// area is a range of addresses.
type area struct{ start, end uint64 }

// anonymousAreas returns the heaps and stacks in /proc/PID/maps. It joins neighbours, because a heap that has grown
// since a restore consists of several mappings.
func anonymousAreas(maps string) (areas []area) {
	for line := range strings.Lines(maps) {
		m, _ := proc.ParseMapping(line)
		isAnonymous := m.Inode == "0" && !m.Shared()
		if !isAnonymous || !m.Writable() {
			continue
		}
		if last := len(areas) - 1; last >= 0 && areas[last].end == m.Start {
			areas[last].end = m.End
		} else {
			areas = append(areas, area{m.Start, m.End})
		}
	}
	return areas
}

func (s *search) clearArea(memory *os.File, a area, pidfds map[int]target) error {
	for address := a.start; address < a.end; address += chunkSize {
		size := min(uint64(len(s.chunk)), a.end-address)
		n, _ := memory.ReadAt(s.chunk[:size], int64(address)) // fails at the guard page of a thread's stack
		for _, offset := range cachedIDs(s.chunk[:n], pidfds) {
			if _, err := memory.WriteAt(make([]byte, refSize-idOffset), int64(address)+int64(offset)); err != nil {
				return err
			}
		}
	}
	return nil
}

// cachedIDs returns the offset of the ID of each PidRef in memory. All three members must match one of the pidfds.
func cachedIDs(memory []byte, pidfds map[int]target) (offsets []int) {
	const alignment = 4
	var maybeID [1 << 16]bool // by the low bits; a lookup in pidfds for each word would add to the downtime
	for _, t := range pidfds {
		maybeID[uint16(t.id)] = true
	}
	for rest := memory; len(rest) >= refSize; rest = rest[alignment:] {
		id := binary.NativeEndian.Uint64(rest[idOffset:])
		if maybeID[uint16(id)] && isReference(rest, pidfds) {
			offsets = append(offsets, len(memory)-len(rest)+idOffset)
		}
	}
	return offsets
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
