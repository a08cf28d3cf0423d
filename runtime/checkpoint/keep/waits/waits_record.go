package waits

import (
	"bytes"
	"fmt"
	"iter"
	"os"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// waits implements runtime.Waits.
type waits struct {
	recorded map[int]recordedWait // by thread number on this host
	at       time.Time            // of the last Note

	recording sync.Mutex // guards recorded and the scheduler's clocks during Record
}

// NewWaits returns an empty record of the blocked system calls of one container.
func NewWaits() runtime.Waits { return &waits{recorded: map[int]recordedWait{}} }

// thread is a thread of a process, as this host numbers them.
type thread struct{ pid, tid int }

func threads(pids []int) iter.Seq[thread] {
	return func(yield func(thread) bool) {
		for _, pid := range pids {
			tids, _ := proc.Threads(pid) // the process may have exited
			for _, tid := range tids {
				if !yield(thread{pid, tid}) {
					return
				}
			}
		}
	}
}

// read returns a file of the thread in /proc; "" if the thread has exited.
func (t thread) read(name string) string {
	return proc.Read(t.pid, "task/"+strconv.Itoa(t.tid)+"/"+name)
}

// syscall returns false for a thread that runs or is in no system call.
func (t thread) syscall() (s syscallState, ok bool) {
	a := &s.Args
	_, err := fmt.Sscan(t.read("syscall"), &s.Call, &a[0], &a[1], &a[2], &a[3], &a[4], &a[5], &s.SP, &s.IP)
	return s, err == nil
}

// status returns the thread's number inside the container and its voluntary context switches.
func (t thread) status() (inner, switches int) {
	status := proc.Fields(t.read("status"))
	return status.OuterPID(), status.Int("voluntary_ctxt_switches")
}

// Record implements runtime.Waits.
func (w *waits) Record(pids []int) {
	if goruntime.GOARCH != "amd64" {
		return
	}
	clocks := schedulerClocks{}
	all := slices.Collect(threads(pids))
	_ = proc.EachThread(len(all), func(i int) error { // no call fails
		w.record(all[i], clocks)
		return nil
	})
	w.at = time.Now()
}

func (w *waits) record(t thread, clocks schedulerClocks) {
	s, ok := t.syscall()
	if !ok {
		return
	}
	restarted := s.Call == sysRestartSyscall
	if restarted {
		s.Call = originalCall(t.read("wchan"), s.Args)
	}
	requested, _ := s.sleepArgs()
	timed := requested != nil || s.timeoutMS() != nil
	if s.Call == sysRestartSyscall {
		return
	}
	if !restarted && !timed {
		return
	}
	n := recordedWait{syscallState: s, Wrapper: timed && inWrapper(t.pid, s.IP)}
	n.inner, n.switches = t.status()
	w.recording.Lock()
	defer w.recording.Unlock()
	if n.Wrapper && s.timeoutMS() != nil {
		n.Waited = clocks.asleep(t)
	}
	w.recorded[t.tid] = n
}

// originalCall returns the call that a thread continues in restart_syscall, by the kernel function that it waits in.
// It returns sysRestartSyscall if that is not certain.
func originalCall(wchan string, args [6]uint64) uint64 {
	has := func(part string) bool { return strings.Contains(wchan, part) }
	clock := int32(args[0]) // negative for the CPU clock of a process
	fitsInt32 := args[0] == uint64(clock) || args[0] == uint64(uint32(clock))
	isClock := fitsInt32 && clock < 16
	switch {
	case has("poll"):
		return sysPoll
	case has("futex"):
		return sysFutex
	case !slices.ContainsFunc([]string{"nanosleep", "restart_syscall", "do_syscall_64", "x64_sys_call"}, has):
		return sysRestartSyscall // wchan omits the scheduler's functions, and nanosleep is one of them
	case isClock && int32(args[1]) == 0:
		return sysClockNanosleep
	}
	return sysNanosleep
}

// inWrapper reports whether the system call that returns to ip is made by a library function. Code that inlines a
// system call may keep using the argument registers afterwards.
func inWrapper(pid int, ip uint64) bool {
	next := make([]byte, 6)
	if mem, err := os.Open(proc.Path(pid, "mem")); err == nil {
		_, _ = mem.ReadAt(next, int64(ip)) // zeros match nothing
		mem.Close()
	}
	if slices.ContainsFunc([]string{
		"\xc3",                     // ret
		"\x48\x3d\x00\xf0\xff\xff", // cmp $-4096, %rax: glibc's test for an error
		"\x48\x3d\x01\xf0\xff\xff", // cmp $-4095, %rax: that of Go and of syscall(2)
	}, func(code string) bool { return bytes.HasPrefix(next, []byte(code)) }) {
		return true
	}
	for m := range proc.Mappings(pid) {
		if m.Start <= ip && ip < m.End {
			has := func(name string) bool { return strings.Contains(m.Name, name) }
			return has("/libc.so") || has("/libc-2") || has("/ld-musl")
		}
	}
	return false
}

// schedulerClocks tells how long threads have slept. The kernel shows no deadline of a wait, but it shows when a thread
// last ran, by a clock of that thread's CPU. Each entry is such a clock, read when the CPU was first needed.
type schedulerClocks map[int]time.Duration

// asleep returns a lower bound of how long a thread has slept; 0 if it is unknown.
func (c schedulerClocks) asleep(t thread) time.Duration {
	ran := lastRun(t)
	stat, err := proc.ReadStat(t.tid)
	if ran == 0 || err != nil {
		return 0
	}
	cpu := stat.CPU
	if _, known := c[cpu]; !known {
		c[cpu] = schedulerClock(cpu)
	}
	slept := max(0, c[cpu]-ran)
	return slept - slept/1000 // NTP may slow the clock of timeouts by up to 0.05 %
}

func lastRun(t thread) time.Duration {
	sched := proc.Fields(strings.ReplaceAll(t.read("sched"), " ", "")) // it pads the keys
	ran, _ := time.ParseDuration(sched.Word("se.exec_start") + "ms")
	return ran
}

// schedulerClock returns 0 if this process may not run on the CPU.
func schedulerClock(cpu int) (now time.Duration) {
	_ = osthread.Run(func() error {
		var set unix.CPUSet
		set.Set(cpu)
		err := unix.SchedSetaffinity(0, &set)
		if err == nil {
			now = lastRun(thread{os.Getpid(), unix.Gettid()})
		}
		return err
	})
	return now
}

// Frozen implements runtime.Waits. The freeze is one context switch. A thread with more may be in a later wait.
func (w *waits) Frozen() {
	for tid, n := range w.recorded {
		if n.Waited == 0 {
			continue
		}
		if _, switches := (thread{tid, tid}).status(); switches > n.switches+1 {
			n.Waited = 0
			w.recorded[tid] = n
		}
	}
}
