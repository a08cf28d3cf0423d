package waits

import (
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Results with which the kernel asks itself to restart a call. If a signal handler runs first, both become EINTR.
const (
	errRestartNoHand       = 514
	errRestartRestartBlock = 516
)

const (
	// attachTime bounds the wait for ptrace before the thaw.
	// On cgroup v1, attaching to a stopped thread blocks until then.
	attachTime = 2 * time.Second
	trapTime   = 5 * time.Second // for a thawed thread to reach its ptrace stop
	cldTrapped = 4
)

// Thaw implements runtime.Waits. It traces the waiting threads, so that they stop before they return to user space. If
// the agent dies meanwhile, the kernel detaches them and they see EINTR.
func (w *waits) Thaw(pids []int, thaw func() error) error {
	waiting := slices.DeleteFunc(slices.Collect(threads(pids)), func(t thread) bool { return !mayFail(t) })
	attached := make(chan struct{})
	thawed := make(chan struct{})
	traced := wait.Async(func() error {
		return osthread.Run(func() error { // when this thread ends, the kernel detaches what is left
			waiting := slices.DeleteFunc(waiting, func(t thread) bool {
				return unix.PtraceSeize(t.tid) != nil || unix.PtraceInterrupt(t.tid) != nil
			})
			close(attached)
			<-thawed
			for end := time.Now().Add(trapTime); time.Now().Before(end); time.Sleep(100 * time.Microsecond) {
				waiting = slices.DeleteFunc(waiting, w.release)
				if len(waiting) == 0 {
					break
				}
			}
			return nil
		})
	})
	select {
	case <-attached:
	case <-time.After(attachTime):
	}
	err := thaw()
	close(thawed)
	if err != nil {
		return err
	}
	return traced()
}

// mayFail reports whether a frozen thread may be about to return EINTR from a wait.
func mayFail(t thread) bool {
	s, ok := t.syscall()
	switch {
	case !ok || !isWait(s.Call):
		return false
	case s.Call == sysFutex:
		return s.Args[3] != 0 // without a timeout it is always restarted
	case s.Call == sysSigtimedwait: // cgroup v1 freezes it without interrupting it
		return !strings.Contains(t.read("wchan"), "sigtimedwait")
	}
	return true
}

// release repairs and detaches a traced thread. It returns false if the thread has not stopped yet.
func (w *waits) release(t thread) bool {
	var info unix.Siginfo
	// WNOWAIT leaves the exit status of the container's init to the engine.
	err := unix.Waitid(unix.P_PID, t.tid, &info, unix.WEXITED|unix.WSTOPPED|unix.WNOHANG|unix.WNOWAIT|unix.WALL, nil)
	stillRuns := err == nil && info.Signo == 0
	if stillRuns || err == unix.EINTR {
		return false
	}
	if err != nil || info.Code != cldTrapped {
		return true // it has exited
	}
	var r unix.PtraceRegs
	if unix.PtraceGetRegs(t.tid, &r) == nil && w.repair(t, &r) {
		_ = unix.PtraceSetRegs(t.tid, &r) // fails only if it was killed
	}
	const statusOffset = 24
	signal := *(*int32)(unsafe.Add(unsafe.Pointer(&info), statusOffset))
	if signal>>8 == unix.PTRACE_EVENT_STOP {
		signal = 0 // else it stopped for the delivery of this signal, which must be passed on
	}
	_, _, _ = unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_DETACH, uintptr(t.tid), 0, uintptr(signal), 0, 0)
	return true
}

// repair changes the registers of a thread whose wait ended with EINTR, and reports whether it did.
func (w *waits) repair(t thread, r *unix.PtraceRegs) bool {
	if r.Cs != codeSegment64 || int64(r.Rax) != -int64(unix.EINTR) {
		return false
	}
	// The kernel still has the exact deadline, except in a main thread.
	// CRIU leaves that one by sigreturn, which clears the deadline.
	if hasRestartBlock(r.Orig_rax) && t.tid != t.pid {
		r.Rax = 1<<64 - errRestartRestartBlock
		return true
	}
	n := w.recorded[t.tid]
	if n.Waited > 0 {
		n.Waited += time.Since(w.at)
	}
	s, ok := n.reissue(syscallState{r.Orig_rax, [6]uint64{r.Rdi, r.Rsi, r.Rdx, r.R10, r.R8, r.R9}, r.Rsp, r.Rip})
	if ok {
		r.Rax = 1<<64 - errRestartNoHand
		r.Orig_rax = s.Call
		r.Rdi = s.Args[0]
		r.Rsi = s.Args[1]
		r.Rdx = s.Args[2]
		r.R10 = s.Args[3]
	}
	return ok
}
