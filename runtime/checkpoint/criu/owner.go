package criu

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// A container's user namespace must be owned by its first uid, because the kernel charges inotify objects to the owner.
// tmpfs.Builder creates that namespace.

// checkOwner verifies that uid owns the user namespace of a process.
func checkOwner(pid int, uid uint32) error {
	owner, err := proc.NamespaceOwner(pid)
	if err != nil {
		return fmt.Errorf("failed to read the owner of the restored user namespace: %w", err)
	}
	if owner != uid {
		return fmt.Errorf("criu created the user namespace as uid %d instead of %d; "+
			"use the criu of the vzcluster package", owner, uid)
	}
	return nil
}

// withOwnKeyring starts a program with a new session keyring. Restored processes inherit CRIU's, and must not get the
// agent's.
func withOwnKeyring(start func() error) error {
	return osthread.Run(func() error {
		_, err := unix.KeyctlInt(unix.KEYCTL_JOIN_SESSION_KEYRING, 0, 0, 0, 0)
		if err != nil && err != unix.ENOSYS && err != unix.EPERM { // then the processes cannot use keyrings either
			return fmt.Errorf("failed to create a session keyring: %w", err)
		}
		return start()
	})
}
