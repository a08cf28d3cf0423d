package ptrace

import "golang.org/x/sys/unix"

type registers unix.PtraceRegs

const noCall = ^uint64(0)

// rewound turns the registers at the entry of a system call into those before its instruction.
func (r registers) rewound() registers {
	r.Rip = r.Rip - 2
	r.Rax = r.Orig_rax
	r.Orig_rax = noCall
	return r
}

func (r *registers) setCall(number uintptr, a [6]uintptr) {
	r.Rax = uint64(number)
	r.Rdi = uint64(a[0])
	r.Rsi = uint64(a[1])
	r.Rdx = uint64(a[2])
	r.R10 = uint64(a[3])
	r.R8 = uint64(a[4])
	r.R9 = uint64(a[5])
}

func (r *registers) result() uintptr { return uintptr(r.Rax) }
func (r *registers) stack() uintptr  { return uintptr(r.Rsp) }

// cancelCall makes the kernel skip the system call at whose entry the thread is stopped.
func (t *Thread) cancelCall() error {
	r := t.saved
	r.Orig_rax = noCall
	return t.registers(unix.PTRACE_SETREGSET, &r)
}
