package runtime

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// AsUser runs f on a thread that has this effective uid and keeps its capabilities.
func AsUser(uid uint32, f func() error) error {
	const noSetuidFixup, unchanged = 1 << 2, ^uintptr(0) // SECBIT_NO_SETUID_FIXUP
	return OnThread(func() error {
		if err := unix.Prctl(unix.PR_SET_SECUREBITS, noSetuidFixup, 0, 0, 0); err != nil {
			return err
		}
		// unix.Setresuid would change every thread.
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uintptr(uid), unchanged); errno != 0 {
			return errno
		}
		return f()
	})
}

// NamespaceOwner returns the uid that owns the user namespace of a process.
func NamespaceOwner(pid int) (uint32, error) {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", pid))
	if err != nil {
		return 0, err
	}
	defer ns.Close()
	return unix.IoctlGetUint32(int(ns.Fd()), unix.NS_GET_OWNER_UID)
}

// FileLimit returns the RLIMIT_NOFILE of a process. Unlike prlimit(2), it needs no CAP_SYS_RESOURCE.
func FileLimit(pid int) (limit unix.Rlimit, err error) {
	b, err := ReadProc(fmt.Sprintf("/proc/%d/limits", pid))
	if err != nil {
		return limit, err
	}
	_, values, _ := strings.Cut(string(b), "\nMax open files") // the kernel never lets it be "unlimited"
	if _, err := fmt.Sscan(values, &limit.Cur, &limit.Max); err != nil {
		return limit, fmt.Errorf("failed to read the limit of open files of process %d: %w", pid, err)
	}
	return limit, nil
}

// SetFileLimit sets the RLIMIT_NOFILE of a process of a container. On a host whose root lacks CAP_SYS_RESOURCE, it acts
// as the owner of the container's user namespace, who has every capability there.
func SetFileLimit(pid int, limit unix.Rlimit) error {
	call := func() error { return unix.Prlimit(pid, unix.RLIMIT_NOFILE, &limit, nil) }
	if err := call(); err != unix.EPERM {
		return err
	}
	owner, err := NamespaceOwner(pid)
	if err != nil {
		return err
	}
	return AsUser(owner, call)
}
