package process

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// queuedLocks holds the locks of the files that were sent to a unix socket and are not received yet. It has an element
// for each file, in the order of the queue. systemd reserves the UID of a DynamicUser with such a lock. CRIU restores
// the files without their locks.
type queuedLocks [][]lock

// readQueuedLocks returns nil if no file in the queue is locked.
func (c *checker) readQueuedLocks(socket int) (all queuedLocks, err error) {
	files := proc.FDInfo(os.Getpid(), socket).Int("scm_fds")
	if files <= 0 {
		return nil, nil
	}
	locked := false
	err = c.peek(socket, func(rights []int, _ string) {
		for _, fd := range rights {
			locks := ownLocks(fd)
			locked = locked || len(locks) > 0
			all = append(all, locks)
		}
	})
	if err == nil && len(all) < files { // the kernel shows an empty datagram only to the first peek
		return nil, errors.New("its queue has empty messages and file descriptors, which would be lost; " + offline)
	}
	if !locked {
		return nil, err
	}
	return all, err
}

// ownLocks returns the locks of a descriptor of this process.
func ownLocks(fd int) (locks []lock) {
	for _, words := range proc.FDInfo(os.Getpid(), fd).All("lock") {
		if line, ok := parseLock(words); ok {
			locks = append(locks, line.lock)
		}
	}
	return locks
}

// apply takes the locks through copies of the queued descriptors. A lock belongs to the open file, so it outlasts the
// copy.
func (q queuedLocks) apply(socket int) error {
	if len(q) == 0 {
		return nil
	}
	var failed error
	files := 0
	restored := checker{frozen: true}
	err := restored.peek(socket, func(rights []int, _ string) {
		for _, fd := range rights {
			if files < len(q) && failed == nil {
				failed = takeLocks(fd, q[files])
			}
			files++
		}
	})
	if err := errors.Join(err, failed); err != nil {
		return fmt.Errorf("failed to lock a file in its queue: %w", err)
	}
	if files != len(q) {
		return fmt.Errorf("its queue has %d files instead of %d", files, len(q))
	}
	return nil
}

func takeLocks(fd int, locks []lock) (err error) {
	for _, l := range locks {
		switch {
		case l.Kind == "FLOCK" && l.Write:
			err = unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
		case l.Kind == "FLOCK":
			err = unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB)
		case l.Kind == "OFDLCK":
			err = unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, l.request())
		default:
			err = fmt.Errorf("a lock of the kind %.10q cannot be restored", l.Kind)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
