package process

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

type thread struct {
	TID        int    `json:"tid"`
	CPUs       []int  `json:"cpus,omitempty"` // its affinity; empty if it may use all CPUs of the container
	IOPriority int    `json:"ioprio,omitempty"`
	TimerSlack uint64 `json:"timer_slack,omitempty"` // nanoseconds
	// Keyring identifies its session keyring if that is not the one of process 1.
	Keyring int `json:"keyring,omitempty"`
	// Personality is the argument of personality(2).
	Personality uint32 `json:"personality,omitempty"`
	// These are arguments of PR_SET_SPECULATION_CTRL.
	StoreBypass    int `json:"store_bypass,omitempty"`
	IndirectBranch int `json:"indirect_branch,omitempty"`
	// Settings has names of taskinfo.Setting. The first thread has those of the process.
	Settings    []string     `json:"settings,omitempty"`
	Directories *directories `json:"directories,omitempty"`
	// Status is the result of Container.describe, or empty if the previous thread of the process has the same.
	Status proc.Fields `json:"status,omitempty"`

	host int // its id in our pid namespace
}

// See ioprio_set(2).
const (
	ioprioWhoProcess = 1
	ioprioClassShift = 13
	ioprioRealTime   = 1
	ioprioIdle       = 3
)

// maxCPUs is the largest NR_CPUS of Linux.
const maxCPUs = 8192

func (t thread) validate() error {
	if class := t.IOPriority >> ioprioClassShift; class < 0 || class == ioprioRealTime || class > ioprioIdle {
		return fmt.Errorf("a container cannot have the I/O priority %#x", t.IOPriority)
	}
	for _, name := range t.Settings {
		if !taskinfo.SettingNamed(name).Kept {
			return fmt.Errorf("the setting %.40q is unknown", name)
		}
	}
	return validateCPUs(t.CPUs)
}

func validateCPUs(cpus []int) error {
	if len(cpus) > maxCPUs || slices.ContainsFunc(cpus, func(cpu int) bool { return cpu < 0 || cpu >= maxCPUs }) {
		return errors.New("a CPU number is out of range")
	}
	return nil
}

func slackFile(tid int) string { return fmt.Sprintf("/proc/%d/timerslack_ns", tid) }

// capture completes a thread whose affinity was read, in a container that may use the given CPUs.
func (t *thread) capture(status proc.Fields, allowed []int) (err error) {
	t.TID = status.OuterPID()
	t.StoreBypass = speculation(status.Words("Speculation_Store_Bypass"))
	t.IndirectBranch = speculation(status.Words("SpeculationIndirectBranch"))
	if subset(allowed, t.CPUs) {
		t.CPUs = nil
	}
	priority, _, errno := unix.RawSyscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, uintptr(t.host), 0)
	if errno != 0 {
		return fmt.Errorf("failed to read the I/O priority: %w", errno)
	}
	// Only the host can grant that class, so it is not the container's.
	if priority>>ioprioClassShift != ioprioRealTime {
		t.IOPriority = int(priority)
	}
	t.TimerSlack, err = proc.ReadNumber(slackFile(t.host), 10)
	return err
}

func (t thread) apply(tid int, cpus cpuMap) error {
	if len(t.CPUs) > 0 {
		// EINVAL: a cpuset that was made inside the container has none of these CPUs. That cpuset takes precedence.
		if err := setAffinity(tid, cpus.translate(t.CPUs)); err != nil && err != unix.EINVAL {
			return fmt.Errorf("failed to set the CPU affinity: %w", err)
		}
	}
	_, _, errno := unix.RawSyscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, uintptr(tid), uintptr(t.IOPriority))
	if errno != 0 {
		return fmt.Errorf("failed to set the I/O priority: %w", errno)
	}
	return keepNumber(slackFile(tid), 10, t.TimerSlack)
}

// cpuMap translates the CPUs of the source host to those of this host.
type cpuMap map[int]int

// newCPUMap keeps the numbers if the container has all pinned CPUs here too. Otherwise the n-th CPU that it had becomes
// the n-th that it has now, so threads that were pinned apart stay apart as far as there are enough CPUs.
func newCPUMap(pinned, from, to []int) cpuMap {
	m := cpuMap{}
	same := subset(pinned, to)
	for _, cpu := range pinned {
		m[cpu] = cpu
		if !same {
			position, _ := slices.BinarySearch(from, cpu)
			m[cpu] = to[position%len(to)]
		}
	}
	return m
}

func (m cpuMap) translate(cpus []int) (out []int) {
	for _, cpu := range cpus {
		out = append(out, m[cpu])
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// pinnedCPUs lists the CPUs to which any thread is pinned.
func (s *state) pinnedCPUs() (cpus []int) {
	for _, p := range s.Processes {
		for _, t := range p.Threads {
			cpus = append(cpus, t.CPUs...)
		}
	}
	slices.Sort(cpus)
	return slices.Compact(cpus)
}

// subset reports whether the sorted list all contains every one of some.
func subset(some, all []int) bool {
	return !slices.ContainsFunc(some, func(n int) bool { _, found := slices.BinarySearch(all, n); return !found })
}

// cpuMask is larger than unix.CPUSet, which fails on hosts with more than 1,024 possible CPUs.
type cpuMask [maxCPUs / 64]uint64

func getAffinity(tid int) (cpus []int, err error) {
	var mask cpuMask
	size, _, errno := unix.RawSyscall(
		unix.SYS_SCHED_GETAFFINITY, uintptr(tid), unsafe.Sizeof(mask), uintptr(unsafe.Pointer(&mask)))
	if errno != 0 {
		return nil, errno
	}
	for cpu := range int(size) * 8 {
		if mask[cpu/64]&(1<<(cpu%64)) != 0 {
			cpus = append(cpus, cpu)
		}
	}
	return cpus, nil
}

func setAffinity(tid int, cpus []int) error {
	var mask cpuMask
	for _, cpu := range cpus {
		mask[cpu/64] |= 1 << (cpu % 64)
	}
	_, _, errno := unix.RawSyscall(
		unix.SYS_SCHED_SETAFFINITY, uintptr(tid), unsafe.Sizeof(mask), uintptr(unsafe.Pointer(&mask)))
	if errno != 0 {
		return errno
	}
	return nil
}
