package runc

import (
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// shareMounts makes each mount of a created container shared, in a new peer group that has no tie to the host. systemd
// does that at boot, except in a container. Without it, services get neither their credentials nor later mounts.
//
// runc's rootfsPropagation would put all binds from one mount of the host into one peer group.
func shareMounts(pid int) error {
	if proc.Status(pid).InnerPID() != 1 { // init has exited, and a process of the host may have its pid
		return unix.ESRCH
	}
	return osthread.Run(func() error {
		if err := enterMounts(pid); err != nil {
			return err
		}
		if err := unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
			return err
		}
		return unix.Mount("", "/", "", unix.MS_SHARED|unix.MS_REC, "")
	})
}
