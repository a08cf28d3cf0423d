package process

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// queuedPipes holds the owners of the pipes that were sent to a unix socket and are not received yet, in the order of
// the queue. CRIU gives them to root, so their user could not open them again through /dev/stdout.
type queuedPipes []pipeOwner

type pipeOwner struct {
	UID uint32 `json:"uid,omitempty"`
	GID uint32 `json:"gid,omitempty"`
}

// peekPipes visits copies of the pipes in the queue of a socket whose processes are frozen.
func peekPipes(socket int, visit func(fd int) error) error {
	if proc.FDInfo(os.Getpid(), socket).Int("scm_fds") <= 0 {
		return nil
	}
	var failed error
	err := (&checker{frozen: true}).peek(socket, func(rights []int, _ string) {
		for _, fd := range rights {
			if failed == nil && (proc.Descriptor{Target: proc.OwnLink(fd)}).IsPipe() {
				failed = visit(fd)
			}
		}
	})
	return errors.Join(err, failed)
}

// readQueuedPipes returns nil if root owns all pipes in the queue.
func (c Container) readQueuedPipes(socket int) (all queuedPipes, err error) {
	err = peekPipes(socket, func(fd int) error {
		var st unix.Stat_t
		err := unix.Fstat(fd, &st)
		uid, _ := c.innerID(st.Uid)
		gid, _ := c.innerID(st.Gid)
		all = append(all, pipeOwner{uid, gid})
		return err
	})
	if !slices.ContainsFunc(all, func(o pipeOwner) bool { return o != pipeOwner{} }) {
		return nil, err
	}
	return all, err
}

func (q queuedPipes) apply(socket int, uidBase uint32) error {
	if len(q) == 0 {
		return nil
	}
	err := peekPipes(socket, func(fd int) error {
		if len(q) == 0 {
			return errors.New("the queue has too many pipes")
		}
		o := q[0]
		q = q[1:]
		if err := validateIDs(o.UID, o.GID); err != nil {
			return err
		}
		return unix.Fchown(fd, int(uidBase+o.UID), int(uidBase+o.GID))
	})
	if err != nil {
		return fmt.Errorf("failed to set the owner of a pipe in its queue: %w", err)
	}
	return nil
}
