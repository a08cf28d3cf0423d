package waits

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A freeze or a dump makes some blocking system calls return EINTR although no signal handler ran. sleep(3) then ends
// early, and some programs treat the error as fatal. This file decides how such a call is issued again. Only 64-bit
// x86 is handled: other architectures overwrite the first argument with the result.

// System call numbers of x86-64.
const (
	sysPoll           = 7
	sysNanosleep      = 35
	sysSigtimedwait   = 128
	sysFutex          = 202
	sysRestartSyscall = 219
	sysClockNanosleep = 230
	sysEpollWait      = 232
	sysEpollPwait     = 281
)

// hasRestartBlock reports whether the kernel continues an interrupted call with restart_syscall.
// CRIU turns that into EINTR.
func hasRestartBlock(call uint64) bool {
	return slices.Contains([]uint64{sysPoll, sysNanosleep, sysFutex, sysRestartSyscall, sysClockNanosleep}, call)
}

// isWait reports whether a call blocks, and has had no effect when it returns EINTR.
func isWait(call uint64) bool {
	return hasRestartBlock(call) || slices.Contains([]uint64{
		sysEpollWait, sysEpollPwait, 441, // epoll_pwait2
		sysSigtimedwait, 65, 220, 208, // semop, semtimedop, io_getevents
		// On sockets with SO_RCVTIMEO or SO_SNDTIMEO:
		0, 1, 19, 20, // read, write, readv, writev
		42, 43, 288, // connect, accept, accept4
		44, 45, 46, 47, 299, 307, // sendto, recvfrom, sendmsg, recvmsg, recvmmsg, sendmmsg
	}, call)
}

// syscallState is a thread's position in a system call.
type syscallState struct {
	Call   uint64
	Args   [6]uint64
	SP, IP uint64
}

// timeoutMS returns the argument that is a timeout in milliseconds, if the call has one that can expire.
func (s *syscallState) timeoutMS() *uint64 {
	i, ok := map[uint64]int{sysPoll: 2, sysEpollWait: 3, sysEpollPwait: 3}[s.Call]
	if !ok || int32(s.Args[i]) <= 0 {
		return nil
	}
	return &s.Args[i]
}

// sleepArgs returns the pointers to the requested and the remaining time of a relative sleep that has both.
func (s *syscallState) sleepArgs() (requested, remaining *uint64) {
	switch {
	case s.Call == sysNanosleep && s.Args[1] != 0:
		return &s.Args[0], &s.Args[1]
	case s.Call == sysClockNanosleep && s.Args[1]&unix.TIMER_ABSTIME == 0 && s.Args[3] != 0:
		return &s.Args[2], &s.Args[3]
	}
	return nil, nil
}

// recordedWait is a wait as it was just before a freeze. The zero value matches no wait.
type recordedWait struct {
	syscallState // Call is the original call, also if the thread was in restart_syscall

	Waited time.Duration // at least this much of the timeout had passed
	// Wrapper says that a library function made the call. Its caller does not expect the argument registers to be
	// preserved, so they may be changed.
	Wrapper bool

	inner    int // the thread's number in the container
	switches int // voluntary context switches so far
}

// reissue returns the call that continues a wait which ended with EINTR. It returns false if there is none.
func (n recordedWait) reissue(s syscallState) (syscallState, bool) {
	sameRegisters := n.Args == s.Args && n.SP == s.SP && n.IP == s.IP
	sameCall := n.Call == s.Call || s.Call == sysRestartSyscall
	same := sameRegisters && sameCall
	if same {
		s.Call = n.Call
	}
	if !isWait(s.Call) || s.Call == sysRestartSyscall {
		return s, false
	}
	if !same || !n.Wrapper {
		return s, true // with the whole timeout: a wait may end late, but never early
	}
	if timeout := s.timeoutMS(); timeout != nil {
		*timeout = uint64(max(0, int64(int32(*timeout))-max(0, n.Waited.Milliseconds())))
	}
	if requested, remaining := s.sleepArgs(); requested != nil {
		*requested = *remaining // the kernel has stored the rest there
	}
	return s, true
}
