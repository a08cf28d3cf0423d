// Package inherited replaces what a process has inherited from the program that started it, such as nohup, sudo or a
// script, with what systemd gives to a service. The programs that the process starts then do not depend on that either.
//
// The one rule for callers: call Reset before the process does anything else, because it starts the program again.
package inherited

import (
	"fmt"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// pidVariable holds the pid of a process that Reset has started again.
const pidVariable = "VZCLUSTER_RESET_PID"

// Reset resets the umask, the signal dispositions and mask, the resource limits, the priorities and the OOM score, as
// far as the kernel allows. It adds the system's directories to PATH, and keeps inherited file descriptors from child
// processes. A process under nohup still survives SIGHUP, but its children do not ignore it.
//
// The first call executes the program again with the same arguments and pid. Nothing else changes all threads, and the
// soft limit on open files that Go gives to children. A process that systemd has started keeps the settings of its
// unit, except for the umask.
func Reset() error {
	unix.Umask(0o022)
	pid := strconv.Itoa(os.Getpid())
	isService := os.Getenv("SYSTEMD_EXEC_PID") == pid
	if !isService && os.Getenv(pidVariable) != pid {
		program, err := os.Executable()
		if err == nil {
			err = Exec(program, os.Args)
		}
		return fmt.Errorf("failed to start this program again with default settings: %w", err)
	}

	for _, s := range []os.Signal{unix.SIGHUP, unix.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s) // unlike SIG_IGN, a handler is not inherited
		}
	}
	_ = unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC) // every kernel that runs containers has it
	return nil
}

// Exec replaces this process with a program that has default settings. That program must call Reset, which then does
// not start it again. Exec returns only on failure, and ignores the changes that the kernel refuses for lack of a
// capability.
func Exec(program string, args []string) error {
	resetLimits()
	resetIgnoredSignals()
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("0"), 0)

	runtime.LockOSThread() // the new program gets the following attributes from this thread
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &unix.Sigset_t{}, nil)
	_ = unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_NORMAL}, 0)
	const ioprioWhoProcess = 1
	_, _, _ = unix.RawSyscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, 0, 0)

	path := filepath.SplitList(os.Getenv("PATH"))
	for _, dir := range []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"} {
		if !slices.Contains(path, dir) {
			path = append(path, dir)
		}
	}
	if err := os.Setenv("PATH", strings.Join(path, ":")); err != nil {
		return err
	}
	if err := os.Setenv(pidVariable, strconv.Itoa(os.Getpid())); err != nil {
		return err
	}
	return syscall.Exec(program, args, os.Environ())
}

// resetIgnoredSignals gives the signals that Go leaves alone their default action. os/signal cannot do that.
func resetIgnoredSignals() {
	type action struct{ handler, flags, restorer, mask uint64 }
	sigaction := func(s syscall.Signal, set, old *action) {
		_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(set)),
			uintptr(unsafe.Pointer(old)), unsafe.Sizeof(set.mask), 0, 0)
	}
	for s := syscall.Signal(1); s <= 64; s++ {
		var old action
		sigaction(s, nil, &old)
		ignored := old.handler == 1 // SIG_IGN
		if ignored && s != unix.SIGHUP && s != unix.SIGINT {
			sigaction(s, &action{}, nil)
		}
	}
}

// resetLimits sets the default resource limits of the kernel and of systemd. It keeps a higher hard limit on what a
// host with many containers can run out of, because an administrator has then raised it.
func resetLimits() {
	const none = unix.RLIM_INFINITY
	text, _ := os.ReadFile("/proc/sys/kernel/threads-max")
	threads, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)

	for _, l := range []struct {
		resource   int
		soft, hard uint64
		keepHigher bool
	}{
		{unix.RLIMIT_NOFILE, 1024, 512 << 10, true},
		{unix.RLIMIT_NPROC, none, threads / 2, true},
		{unix.RLIMIT_SIGPENDING, none, threads / 2, true},
		{unix.RLIMIT_MEMLOCK, none, 8 << 20, true},
		{unix.RLIMIT_MSGQUEUE, none, 819200, true},
		{unix.RLIMIT_STACK, 8 << 20, none, false},
		{unix.RLIMIT_CORE, 0, none, false},
		{unix.RLIMIT_NICE, 0, 0, false},
		{unix.RLIMIT_RTPRIO, 0, 0, false},
		{unix.RLIMIT_AS, none, none, false},
		{unix.RLIMIT_CPU, none, none, false},
		{unix.RLIMIT_DATA, none, none, false},
		{unix.RLIMIT_FSIZE, none, none, false},
		{unix.RLIMIT_LOCKS, none, none, false},
		{unix.RLIMIT_RSS, none, none, false},
		{unix.RLIMIT_RTTIME, none, none, false},
	} {
		var old unix.Rlimit
		_ = unix.Getrlimit(l.resource, &old) // cannot fail
		if l.keepHigher {
			l.hard = max(l.hard, old.Max)
		}
		if unix.Setrlimit(l.resource, &unix.Rlimit{Cur: min(l.soft, l.hard), Max: l.hard}) != nil {
			// Only CAP_SYS_RESOURCE raises a hard limit.
			_ = unix.Setrlimit(l.resource, &unix.Rlimit{Cur: min(l.soft, old.Max), Max: old.Max})
		}
	}
}
