package ptrace

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A call takes four turns between the caller and the thread. The kernel wakes each on an idle CPU, which takes far
// longer than the turn itself, above all in a virtual machine. Both therefore share one CPU.

// pin keeps the caller's OS thread on its CPU for good, and moves the thread there. It returns the CPUs that the thread
// had, or nil if it was not moved.
func pin(tid int) *unix.CPUSet {
	var cpu uint32
	var before, one unix.CPUSet
	_, _, errno := unix.RawSyscall(unix.SYS_GETCPU, uintptr(unsafe.Pointer(&cpu)), 0, 0)
	if errno != 0 || unix.SchedGetaffinity(tid, &before) != nil || !before.IsSet(int(cpu)) {
		return nil
	}
	one.Set(int(cpu))
	if unix.SchedSetaffinity(0, &one) != nil || unix.SchedSetaffinity(tid, &one) != nil {
		return nil
	}
	return &before
}

// unpin undoes pin for the thread. The kernel reports only the CPUs that the thread's cpuset has at present. A thread
// that had all of them must also get those that the cpuset gains later.
func unpin(tid int, before *unix.CPUSet) error {
	if before == nil {
		return nil
	}
	var cpus unix.CPUSet
	cpus.Fill()
	if unix.SchedSetaffinity(tid, &cpus) == nil && unix.SchedGetaffinity(tid, &cpus) == nil && cpus == *before {
		return nil
	}
	if err := unix.SchedSetaffinity(tid, before); err != nil {
		return fmt.Errorf("failed to give it its CPUs back: %w", err)
	}
	return nil
}
