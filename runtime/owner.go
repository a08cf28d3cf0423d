package runtime

import (
	"fmt"
	"os"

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

// Prlimit is prlimit(2) for a process of a container. On a host whose root lacks CAP_SYS_RESOURCE, it acts as the owner
// of the container's user namespace, who has every capability there.
func Prlimit(pid, resource int, set, old *unix.Rlimit) error {
	call := func() error { return unix.Prlimit(pid, resource, set, old) }
	if err := call(); err != unix.EPERM {
		return err
	}
	owner, err := NamespaceOwner(pid)
	if err != nil {
		return err
	}
	return AsUser(owner, call)
}
