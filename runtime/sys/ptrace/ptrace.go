// Package ptrace makes system calls in another thread, by ptrace. It is for restored threads that still wait in CRIU's
// code: they have all capabilities of their user namespace, no seccomp filter, and all signals blocked.
//
// The one rule for callers: use a Thread only on the locked OS thread that attached to it, and let that OS thread exit
// afterwards.
package ptrace

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Thread is a stopped thread. The kernel kills it if the caller's OS thread exits before Detach.
type Thread struct {
	tid     int
	saved   registers // at the entry of the system call that Detach repeats
	scratch uintptr
	cpus    *unix.CPUSet // its affinity before Attach; nil if that is unchanged
	child   int          // the last one that it has created, in our pid namespace
}

// ScratchSize is the size in bytes of the memory that Write and Read use. It lies below the stack pointer.
const ScratchSize = 2048

// redZone is the part below the stack pointer that a function may be using.
const redZone = 128

// Attach stops a thread at its next system call. The thread must be waiting in one or be about to. Its CPU
// affinity must not be changed before Detach.
func Attach(tid int) (*Thread, error) {
	const options = unix.PTRACE_O_EXITKILL | unix.PTRACE_O_TRACESYSGOOD
	t := &Thread{tid: tid, cpus: pin(tid)}
	err := ptrace(unix.PTRACE_SEIZE, tid, 0, options)
	if err == nil {
		err = unix.PtraceInterrupt(tid)
	}
	if err == nil {
		_, err = t.wait()
	}
	if err == nil {
		err = t.stopAtCall() // the interrupted one, which the kernel restarts
	}
	if err != nil {
		return nil, fmt.Errorf("failed to attach to thread %s: %w", proc.Guest(tid), err)
	}
	return t, nil
}

// stopAtCall runs a stopped thread to its next system call, and skips that call.
func (t *Thread) stopAtCall() error {
	if err := t.step(); err != nil {
		return err
	}
	if err := t.registers(unix.PTRACE_GETREGSET, &t.saved); err != nil {
		return err
	}
	if err := t.cancelCall(); err != nil {
		return err
	}
	t.scratch = (t.saved.stack() - redZone - ScratchSize) &^ 15
	return t.step()
}

// Detach lets the thread continue with the system call at which it was stopped.
func (t *Thread) Detach() error {
	r := t.saved.rewound()
	err := t.registers(unix.PTRACE_SETREGSET, &r)
	if err == nil {
		err = unpin(t.tid, t.cpus)
	}
	if err == nil {
		err = unix.PtraceDetach(t.tid)
	}
	if err != nil {
		return fmt.Errorf("failed to detach from thread %s: %w", proc.Guest(t.tid), err)
	}
	return nil
}

// Call makes a system call with up to six arguments. If the call itself fails, the error is a bare unix.Errno.
func (t *Thread) Call(number uintptr, args ...uintptr) (uintptr, error) {
	var all [6]uintptr
	copy(all[:], args)
	r := t.saved.rewound()
	r.setCall(number, all)
	err := t.registers(unix.PTRACE_SETREGSET, &r)
	for i := 0; i < 2 && err == nil; i++ { // entry and exit
		err = t.step()
	}
	if err == nil {
		err = t.registers(unix.PTRACE_GETREGSET, &r)
	}
	if err != nil {
		return 0, fmt.Errorf("failed to make system call %d in thread %s: %v", number, proc.Guest(t.tid), err)
	}
	const maxErrno = 4095
	if result := r.result(); -result <= maxErrno && result != 0 {
		return 0, unix.Errno(-result)
	}
	return r.result(), nil
}

// TID returns the ID of the thread in the pid namespace of this process.
func (t *Thread) TID() int { return t.tid }

// Scratch returns the address, in the thread, of the memory that Write and Read use.
func (t *Thread) Scratch() uintptr { return t.scratch }

// Write copies at most ScratchSize bytes to Scratch.
func (t *Thread) Write(b []byte) error {
	if len(b) > ScratchSize {
		return fmt.Errorf("%d bytes do not fit below the stack of thread %s", len(b), proc.Guest(t.tid))
	}
	return t.WriteAt(b, t.scratch)
}

// WriteAt copies bytes to an address in the thread.
func (t *Thread) WriteAt(b []byte, address uintptr) error {
	return t.transfer(unix.ProcessVMWritev, b, address)
}

// Read fills b from Scratch.
func (t *Thread) Read(b []byte) error { return t.transfer(unix.ProcessVMReadv, b, t.scratch) }

// ReadAt fills b from an address in the thread.
func (t *Thread) ReadAt(b []byte, address uintptr) error {
	return t.transfer(unix.ProcessVMReadv, b, address)
}

func (t *Thread) transfer(
	call func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), b []byte, address uintptr,
) error {
	if len(b) == 0 {
		return nil
	}
	local := []unix.Iovec{{Base: &b[0], Len: uint64(len(b))}}
	n, err := call(t.tid, local, []unix.RemoteIovec{{Base: address, Len: len(b)}}, 0)
	if err == nil && n != len(b) {
		err = unix.EFAULT
	}
	if err != nil {
		return fmt.Errorf("failed to access the memory of thread %s: %w", proc.Guest(t.tid), err)
	}
	return nil
}

// Fork creates a stopped child with the given pid in the thread's pid namespace. The error is unix.EEXIST if that pid
// is taken. The child shares the thread's memory and descriptors, and must be killed with Reap.
func (t *Thread) Fork(pid int) (*Thread, error) {
	request := struct {
		flags, pidfd, childTID, parentTID, exitSignal, stack, stackSize, tls, setTID, setTIDSize uint64
		pid                                                                                      int64
	}{flags: unix.CLONE_VM | unix.CLONE_FILES, setTIDSize: 1, pid: int64(pid)}
	size := unsafe.Offsetof(request.pid) // struct clone_args
	request.setTID = uint64(t.scratch + size)
	if err := t.Write(Bytes(&request)); err != nil {
		return nil, err
	}
	const options = unix.PTRACE_O_EXITKILL | unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE
	if err := unix.PtraceSetOptions(t.tid, options); err != nil {
		return nil, fmt.Errorf("failed to trace the children of thread %s: %w", proc.Guest(t.tid), err)
	}
	t.child = 0
	if _, err := t.Call(unix.SYS_CLONE3, t.scratch, size); err != nil {
		return nil, err
	}
	if t.child == 0 {
		return nil, fmt.Errorf("the kernel did not report the child of thread %s", proc.Guest(t.tid))
	}
	child := &Thread{tid: t.child, saved: t.saved, scratch: t.scratch}
	if _, err := child.wait(); err != nil {
		return nil, fmt.Errorf("failed to wait for the child of thread %s: %w", proc.Guest(t.tid), err)
	}
	return child, nil
}

// Reap kills a child that Fork has created with this pid, and removes its zombie.
func (t *Thread) Reap(child *Thread, pid int) error {
	if err := unix.Kill(child.tid, unix.SIGKILL); err != nil {
		return fmt.Errorf("failed to kill the child of thread %s: %w", proc.Guest(t.tid), err)
	}
	if _, err := child.wait(); !errors.Is(err, errExited) {
		return errors.Join(fmt.Errorf("the child of thread %s has not exited", proc.Guest(t.tid)), err)
	}
	if _, err := t.Call(unix.SYS_WAIT4, uintptr(pid), 0, unix.WALL); err != nil {
		return fmt.Errorf("failed to reap the child of thread %s: %w", proc.Guest(t.tid), err)
	}
	return nil
}

// Bytes returns the memory of a value that holds no Go pointers.
func Bytes[T any](v *T) []byte { return unsafe.Slice((*byte)(unsafe.Pointer(v)), unsafe.Sizeof(*v)) }

var errExited = errors.New("the thread has exited")

// step runs the thread to the next entry or exit of a system call.
func (t *Thread) step() error {
	for {
		if err := unix.PtraceSyscall(t.tid, 0); err != nil {
			return err
		}
		status, err := t.wait()
		switch {
		case err != nil:
			return err
		case status.StopSignal() == unix.SIGTRAP|0x80:
			return nil
		case status.TrapCause() == unix.PTRACE_EVENT_CLONE:
			child, err := unix.PtraceGetEventMsg(t.tid)
			if err != nil {
				return err
			}
			t.child = int(child)
		case status.TrapCause() != unix.PTRACE_EVENT_STOP:
			return fmt.Errorf("the thread has received %s", unix.SignalName(status.StopSignal()))
		}
	}
}

func (t *Thread) wait() (status unix.WaitStatus, err error) {
	for {
		if _, err = unix.Wait4(t.tid, &status, unix.WALL, nil); err != unix.EINTR {
			break
		}
	}
	if err == nil && !status.Stopped() {
		err = errExited
	}
	return status, err
}

func (t *Thread) registers(request int, r *registers) error {
	return t.registerSet(request, unix.NT_PRSTATUS, Bytes(r))
}

func (t *Thread) registerSet(request int, set uintptr, b []byte) error {
	iov := unix.Iovec{Base: &b[0], Len: uint64(len(b))}
	_, _, errno := unix.Syscall6(
		unix.SYS_PTRACE, uintptr(request), uintptr(t.tid), set, uintptr(unsafe.Pointer(&iov)), 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}

func ptrace(request, tid int, address, data uintptr) error {
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, uintptr(request), uintptr(tid), address, data, 0, 0); errno != 0 {
		return errno
	}
	return nil
}
