package waits

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// injectUserfaultfd returns a userfaultfd for the address space of a running process. Only a task in that address space
// can create one. A short-lived child with its own descriptor table does so: the process cannot run out of descriptors,
// and its other threads cannot see the new one or pass it on by fork. The caller's OS thread must exit afterwards.
func injectUserfaultfd(pid int) (file *os.File, err error) {
	t := quietestThread(pid)
	w := &waits{recorded: map[int]recordedWait{}}
	gadget, err := syscallInstruction(pid)
	if err != nil {
		return nil, err
	}
	w.record(t, schedulerClocks{})
	w.at = time.Now()
	parent := &tracee{tid: t.tid, gadget: gadget}
	if err := unix.PtraceSeize(t.tid); err != nil {
		return nil, fmt.Errorf("failed to attach: %w", err)
	}
	if err := parent.interrupt(); err != nil {
		return nil, fmt.Errorf("failed to stop thread %s: %w", proc.Guest(t.tid), err)
	}
	w.Frozen()
	restore, err := parent.save()
	if err != nil {
		return nil, err
	}
	defer func() {
		w.repair(t, &parent.registers)
		err = errors.Join(err, restore())
	}()
	if err := parent.borrow(); err != nil {
		return nil, err
	}
	inner, err := parent.call(unix.SYS_CLONE, unix.CLONE_VM|unix.CLONE_FILES) // its exit sends no signal
	if parent.child == 0 {
		return nil, errors.Join(errors.New("failed to create a child"), err)
	}
	child := &tracee{tid: parent.child, gadget: gadget, registers: parent.registers}
	if err == nil {
		file, err = child.userfaultfd()
	}
	child.kill()
	if _, reaped := parent.call(unix.SYS_WAIT4, inner, 0, unix.WALL|unix.WNOHANG); reaped != nil {
		err = errors.Join(err, fmt.Errorf("failed to reap the child: %w", reaped))
	}
	return file, err
}

// quietestThread returns the thread that an interrupt disturbs least. That is one whose wait the kernel continues
// exactly, or else a running one.
func quietestThread(pid int) thread {
	best := thread{pid, pid}
	for t := range threads([]int{pid}) {
		switch state := t.state(); {
		case state == "S" && t.holdsNoPins() && !mayFail(t):
			return t
		case state == "R":
			best = t
		}
	}
	return best
}

// syscallInstruction returns the address of a syscall instruction in the vDSO, so that no code has to be changed.
func syscallInstruction(pid int) (uint64, error) {
	mem, err := os.Open(proc.Path(pid, "mem"))
	if err != nil {
		return 0, err
	}
	defer mem.Close()
	for m := range proc.Mappings(pid) {
		if m.Name != "[vdso]" || m.Permissions != "r-xp" {
			continue
		}
		code := make([]byte, m.End-m.Start)
		n, _ := mem.ReadAt(code, int64(m.Start))
		if at := bytes.Index(code[:n], []byte{0x0f, 0x05}); at >= 0 {
			return m.Start + uint64(at), nil
		}
	}
	return 0, errors.New("it has no vDSO with a syscall instruction")
}

// tracee is a traced thread of a container that runs. Unlike the threads of package ptrace, it has a seccomp filter and
// signal handlers, and other threads can change its memory.
type tracee struct {
	tid       int
	gadget    uint64          // address of a syscall instruction
	registers unix.PtraceRegs // with which it will continue
	moved     bool            // it has left the stop in which its registers were saved
	child     int             // the one that it has created, in our PID namespace
}

func (t *tracee) ptrace(request int, address uintptr, data unsafe.Pointer) error {
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, uintptr(request), uintptr(t.tid), address, uintptr(data), 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}

var errThreadExited = errors.New("the thread has exited")

// wait waits for the next stop. With WNOHANG it returns 0 if there is none yet.
func (t *tracee) wait(options int) (status unix.WaitStatus, err error) {
	tid, err := unix.Wait4(t.tid, &status, unix.WALL|options, nil)
	switch {
	case err == unix.EINTR:
		return t.wait(options)
	case err == nil && tid != 0 && !status.Stopped():
		err = errThreadExited
	}
	return status, err
}

// nextStop waits for the next stop, unless the thread starts to exit. The last thread of a container waits in its exit
// until its tracer has reaped the injected child, so a blocking wait for that thread would never end.
func (t *tracee) nextStop() (unix.WaitStatus, error) {
	pause := wait.Backoff{First: 10 * time.Microsecond, Max: 10 * time.Millisecond}
	for {
		if status, err := t.wait(unix.WNOHANG); status != 0 || err != nil {
			return status, err
		}
		if stat, _ := proc.ReadStat(t.tid); stat.Exiting {
			return 0, errThreadExited
		}
		// time.Sleep takes at least a millisecond.
		_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(pause.Next()))), nil)
	}
}

func ptraceEvent(status unix.WaitStatus) int { return int(status >> 16) }

// interruptTime is how long a thread may take to stop, for example because it waits for a disk.
const interruptTime = time.Second

// interrupt stops a running thread where the kernel delivers signals. Signals that come first are delivered.
func (t *tracee) interrupt() error {
	err := unix.PtraceInterrupt(t.tid)
	for end := time.Now().Add(interruptTime); err == nil; {
		var status unix.WaitStatus
		switch status, err = t.wait(unix.WNOHANG); {
		case err != nil || ptraceEvent(status) == unix.PTRACE_EVENT_STOP:
			return err
		case status != 0: // any stop cancels the interrupt
			err = unix.PtraceInterrupt(t.tid)
			if err == nil {
				err = unix.PtraceCont(t.tid, int(status.StopSignal()))
			}
		case time.Now().After(end):
			return os.ErrDeadlineExceeded
		default:
			time.Sleep(20 * time.Microsecond)
		}
	}
	return err
}

// save reads the state that injected calls change. The returned function restores it and detaches.
func (t *tracee) save() (restore func() error, err error) {
	var mask uint64
	var rseq struct {
		address uint64
		_       [4]uint32
	}
	err = unix.PtraceGetRegs(t.tid, &t.registers)
	if err == nil {
		err = t.ptrace(unix.PTRACE_GETSIGMASK, 8, unsafe.Pointer(&mask))
	}
	if err == nil {
		err = t.ptrace(unix.PTRACE_GET_RSEQ_CONFIGURATION, unsafe.Sizeof(rseq), unsafe.Pointer(&rseq))
	}
	// The kernel clears the pointer to a restartable sequence when the thread runs outside it. Without that pointer,
	// the interrupted sequence would continue instead of being aborted.
	sequence := make([]byte, 8)
	ours := []unix.Iovec{{Base: &sequence[0], Len: 8}}
	theirs := []unix.RemoteIovec{{Base: uintptr(rseq.address) + 8, Len: 8}}
	if err == nil && rseq.address != 0 {
		_, err = unix.ProcessVMReadv(t.tid, ours, theirs, 0)
	}
	if descriptor := binary.NativeEndian.Uint64(sequence); err == nil && descriptor != 0 {
		err = t.abortSequence(descriptor)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to save the state of thread %s: %w", proc.Guest(t.tid), err)
	}
	return func() error {
		err := t.returnToSignals()
		if err == nil && binary.NativeEndian.Uint64(sequence) != 0 {
			_, err = unix.ProcessVMWritev(t.tid, ours, theirs, 0)
		}
		if err == nil {
			err = errors.Join(unix.PtraceSetRegs(t.tid, &t.registers),
				t.ptrace(unix.PTRACE_SETSIGMASK, 8, unsafe.Pointer(&mask)))
		}
		if err == nil {
			err = unix.PtraceDetach(t.tid)
		}
		if err != nil {
			return fmt.Errorf("failed to restore the state of thread %s: %w", proc.Guest(t.tid), err)
		}
		return nil
	}, nil
}

// abortSequence makes a thread that has stopped inside a restartable sequence continue at its abort handler. A kernel
// need not do so after a system call, which is what the thread will have executed last.
func (t *tracee) abortSequence(descriptor uint64) error {
	var cs struct{ _, start, length, abort uint64 } // struct rseq_cs
	const size = unsafe.Sizeof(cs)
	ours := []unix.Iovec{{Base: (*byte)(unsafe.Pointer(&cs)), Len: uint64(size)}}
	if _, err := unix.ProcessVMReadv(t.tid, ours, []unix.RemoteIovec{{Base: uintptr(descriptor), Len: int(size)}},
		0); err != nil {
		return err
	}
	if t.registers.Rip-cs.start < cs.length {
		t.registers.Rip = cs.abort
	}
	return nil
}

// returnToSignals brings the thread back to where the kernel delivers signals, because only there does it restart an
// interrupted system call. No user code runs on the way.
func (t *tracee) returnToSignals() error {
	if !t.moved {
		return nil
	}
	r := t.registers
	r.Orig_rax = noSyscall
	err := unix.PtraceSetRegs(t.tid, &r)
	for signal := 0; err == nil; {
		if err := unix.PtraceInterrupt(t.tid); err != nil {
			return err
		}
		if err := unix.PtraceCont(t.tid, signal); err != nil {
			return err
		}
		var status unix.WaitStatus
		status, err = t.nextStop()
		if ptraceEvent(status) == unix.PTRACE_EVENT_STOP {
			break
		}
		signal = int(status.StopSignal())
	}
	return err
}

const noSyscall = ^uint64(0)

// borrow prepares the stopped thread for injected calls, unless they would harm it. From here on, the kernel kills the
// process if the tracer dies, so that it never runs with wrong registers.
func (t *tracee) borrow() error {
	const getUserDispatch = 0x4211 // PTRACE_GET_SYSCALL_USER_DISPATCH_CONFIG
	var dispatch [4]uint64
	if err := t.ptrace(getUserDispatch, unsafe.Sizeof(dispatch), unsafe.Pointer(&dispatch)); err != nil {
		return fmt.Errorf("failed to inspect thread %s: %w", proc.Guest(t.tid), err)
	}
	switch {
	case t.registers.Cs != codeSegment64:
		return errors.New("it is a 32-bit process")
	case dispatch[0] != 0:
		return errors.New("it intercepts its own system calls")
	// The exit of a first child would end that namespace.
	case proc.Link(t.tid, "ns/pid") != proc.Link(t.tid, "ns/pid_for_children"):
		return errors.New("it creates its children in another PID namespace")
	}
	const options = unix.PTRACE_O_EXITKILL | unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE |
		unix.PTRACE_O_SUSPEND_SECCOMP
	if err := unix.PtraceSetOptions(t.tid, options); err != nil {
		return fmt.Errorf("failed to suspend the seccomp filter: %w", err)
	}
	all := ^uint64(0)
	return t.ptrace(unix.PTRACE_SETSIGMASK, 8, unsafe.Pointer(&all))
}

// call makes a system call with up to three arguments. The others are zero.
func (t *tracee) call(number uint64, args ...uint64) (uint64, error) {
	var a [6]uint64
	copy(a[:], args)
	r := t.registers
	r.Rip = t.gadget
	r.Rax = number
	r.Orig_rax = noSyscall
	r.Rdi = a[0]
	r.Rsi = a[1]
	r.Rdx = a[2]
	r.R10 = 0
	r.R8 = 0
	r.R9 = 0
	t.moved = true
	if err := unix.PtraceSetRegs(t.tid, &r); err != nil {
		return 0, err
	}
	if err := t.step(); err != nil {
		return 0, err
	}
	// The seccomp filter is suspended, so no call but ours may pass, whatever code is at that address by now.
	var entry struct {
		op     uint8
		arch   uint32
		_, _   uint64
		number uint64
		args   [6]uint64
	}
	if err := t.ptrace(unix.PTRACE_GET_SYSCALL_INFO, unsafe.Sizeof(entry), unsafe.Pointer(&entry)); err != nil {
		return 0, err
	}
	atEntry := entry.op == unix.PTRACE_SYSCALL_INFO_ENTRY
	ourCall := entry.arch == unix.AUDIT_ARCH_X86_64 && entry.number == number && entry.args == a
	if !atEntry || !ourCall {
		return 0, errors.New("the thread has made another system call") // the next change of the registers cancels it
	}
	if err := t.step(); err != nil {
		return 0, err
	}
	if err := unix.PtraceGetRegs(t.tid, &r); err != nil {
		return 0, err
	}
	const maxErrno = 4095
	if r.Rax != 0 && -r.Rax <= maxErrno {
		return 0, unix.Errno(-r.Rax)
	}
	return r.Rax, nil
}

// step runs the thread to the next entry or exit of a system call.
func (t *tracee) step() error {
	for signal := 0; ; {
		if err := unix.PtraceSyscall(t.tid, signal); err != nil {
			return err
		}
		status, err := t.nextStop()
		switch signal = 0; {
		case err != nil:
			return err
		case status.StopSignal() == unix.SIGTRAP|0x80:
			return nil
		case ptraceEvent(status) == unix.PTRACE_EVENT_CLONE:
			child, err := unix.PtraceGetEventMsg(t.tid)
			if err != nil {
				return err
			}
			t.child = int(child)
		case ptraceEvent(status) == unix.PTRACE_EVENT_STOP: // a stop of the process resumes at the detach
		case status.StopSignal() == unix.SIGSTOP: // it cannot be blocked
			signal = int(unix.SIGSTOP)
		default:
			return fmt.Errorf("the thread has received %s", unix.SignalName(status.StopSignal()))
		}
	}
}

// userfaultfd creates a userfaultfd in a new child and returns a copy of it.
func (t *tracee) userfaultfd() (*os.File, error) {
	if _, err := t.wait(0); err != nil {
		return nil, err
	}
	if _, err := t.call(unix.SYS_CLOSE_RANGE, 0, 1<<32-1, unix.CLOSE_RANGE_UNSHARE); err != nil {
		return nil, fmt.Errorf("close_range: %w", err)
	}
	const userModeOnly = 1 // needs no privilege, and does not limit write tracking
	theirs, err := t.call(unix.SYS_USERFAULTFD, userModeOnly)
	if err != nil {
		return nil, fmt.Errorf("userfaultfd: %w", err)
	}
	pidfd, err := unix.PidfdOpen(t.tid, 0)
	if err != nil {
		return nil, fmt.Errorf("pidfd_open: %w", err)
	}
	defer unix.Close(pidfd)
	ours, err := unix.PidfdGetfd(pidfd, int(theirs), 0)
	if err != nil {
		return nil, fmt.Errorf("pidfd_getfd: %w", err)
	}
	return os.NewFile(uintptr(ours), "userfaultfd"), nil
}

// kill ends a child and waits for that. Its parent must still reap it.
func (t *tracee) kill() {
	if _, err := t.wait(unix.WNOHANG); err != nil {
		return // it has exited, so its PID may belong to another process
	}
	for err := unix.Kill(t.tid, unix.SIGKILL); err == nil; {
		_, err = t.wait(0)
	}
}

// settle waits until each thread sleeps, or has reached a ptrace stop on its way to user space. It changes nothing that
// would have to be undone: when the calling thread ends, the kernel detaches what is left.
func settle(ctx context.Context, busy []thread) error {
	w := &waits{}
	traced := map[thread]bool{}
	done := func(t thread) bool {
		if traced[t] {
			return w.release(t)
		}
		if t.holdsNoPins() {
			return true
		}
		if t.state() != "S" { // an interrupt would cancel a request to a FUSE server
			traced[t] = unix.PtraceSeize(t.tid) == nil && unix.PtraceInterrupt(t.tid) == nil
		}
		return false
	}
	for ctx.Err() == nil {
		busy = slices.DeleteFunc(busy, done)
		if len(busy) == 0 {
			return nil
		}
		time.Sleep(100 * time.Microsecond)
	}
	return ctx.Err()
}
