package ptrace

import "golang.org/x/sys/unix"

type registers unix.PtraceRegsArm64

// rewound turns the registers at the entry of a system call into those before its instruction.
func (r registers) rewound() registers {
	r.Pc -= 4
	return r
}

func (r *registers) setCall(number uintptr, args [6]uintptr) {
	r.Regs[8] = uint64(number)
	for i, a := range args {
		r.Regs[i] = uint64(a)
	}
}

func (r *registers) result() uintptr { return uintptr(r.Regs[0]) }
func (r *registers) stack() uintptr  { return uintptr(r.Sp) }

// cancelCall makes the kernel skip the system call at whose entry the thread is stopped.
func (t *Thread) cancelCall() error {
	const systemCallSet = 0x404 // NT_ARM_SYSTEM_CALL
	noCall := int32(-1)
	return t.registerSet(unix.PTRACE_SETREGSET, systemCallSet, Bytes(&noCall))
}
