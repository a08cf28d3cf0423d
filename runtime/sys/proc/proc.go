// Package proc reads and parses what the kernel shows about processes in /proc: their state, threads, descriptors,
// mappings and mounts. It changes nothing. It avoids system calls and allocations, because a migration reads these
// files for every thread of a frozen container.
//
// A process chooses the size of many of these files. Each function therefore streams, or has a limit and fails with
// budget.ErrExceeded.
//
// The one rule for callers: a process can exit at any moment. A function without an error result then returns an empty
// value.
package proc

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Path returns the path of a file of a process or thread.
func Path(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// Read returns a file of a process or thread.
func Read(pid int, name string) string {
	text, _ := ReadText(Path(pid, name))
	return text
}

// Link returns the target of a link of a process or thread.
func Link(pid int, name string) string {
	target, _ := os.Readlink(Path(pid, name))
	return target
}

// Name returns the command name of a process or thread.
func Name(pid int) string { return strings.TrimSuffix(Read(pid, "comm"), "\n") }

// HasExited reports whether a process is gone or a zombie.
func HasExited(pid int) bool {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err == unix.ESRCH
	}
	defer unix.Close(pidfd)
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, 0)
	return n > 0
}

// Threads lists the thread IDs of a process.
func Threads(pid int) ([]int, error) { return listNumbers(Path(pid, "task")) }

// OwnThreads lists the thread IDs of this process.
func OwnThreads() ([]int, error) { return listNumbers("/proc/self/task") }

// Children lists the children of the main thread of a process, including zombies.
func Children(pid int) []int {
	return appendNumbers(nil, Read(pid, "task/"+strconv.Itoa(pid)+"/children"))
}

// AllChildren lists the children of all threads of a process, including zombies.
func AllChildren(pid int) (pids []int) {
	threads, _ := Threads(pid) // it may have exited
	for _, tid := range threads {
		pids = appendNumbers(pids, Read(pid, "task/"+strconv.Itoa(tid)+"/children"))
	}
	return pids
}

// OwnChildren lists the children of all threads of this process, including zombies.
func OwnChildren() (pids []int) {
	threads, _ := OwnThreads()
	for _, tid := range threads {
		children, _ := ReadText("/proc/self/task/" + strconv.Itoa(tid) + "/children") // the thread may have exited
		pids = appendNumbers(pids, children)
	}
	return pids
}

func appendNumbers(numbers []int, text string) []int {
	for word := range strings.FieldsSeq(text) {
		if n, err := strconv.Atoi(word); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// BootTimeOffset returns how far CLOCK_BOOTTIME in the time namespace of a process is ahead of the kernel's.
func BootTimeOffset(pid int) time.Duration { return bootTimeOffset(Path(pid, "timens_offsets")) }

// OwnBootTimeOffset is BootTimeOffset for this process.
func OwnBootTimeOffset() time.Duration { return bootTimeOffset("/proc/self/timens_offsets") }

func bootTimeOffset(path string) time.Duration {
	offsets, _ := ReadText(path) // missing if the kernel has no time namespaces
	for line := range strings.Lines(offsets) {
		var seconds, nanoseconds time.Duration
		if _, err := fmt.Sscanf(line, "boottime %d %d", &seconds, &nanoseconds); err == nil {
			return seconds*time.Second + nanoseconds
		}
	}
	return 0
}

// NamespaceOwner returns the uid that owns the user namespace of a process.
func NamespaceOwner(pid int) (uint32, error) {
	ns, err := os.Open(Path(pid, "ns/user"))
	if err != nil {
		return 0, err
	}
	defer ns.Close()
	return unix.IoctlGetUint32(int(ns.Fd()), unix.NS_GET_OWNER_UID)
}

// FileLimit returns the RLIMIT_NOFILE of a process. Unlike prlimit(2), it needs no CAP_SYS_RESOURCE.
func FileLimit(pid int) (limit unix.Rlimit, err error) {
	limits, err := ReadText(Path(pid, "limits"))
	if err != nil {
		return limit, err
	}
	_, values, _ := strings.Cut(limits, "\nMax open files") // the kernel never lets it be "unlimited"
	if _, err := fmt.Sscan(values, &limit.Cur, &limit.Max); err != nil {
		return limit, fmt.Errorf("failed to read the limit of open files of process %s: %w", Guest(pid), err)
	}
	return limit, nil
}

// OwnCgroupProcs returns the cgroup.procs file that lists this process in the hierarchy that is mounted on top.
func OwnCgroupProcs(top string) (string, error) {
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
