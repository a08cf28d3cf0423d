package process

import (
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/mounts"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// checkSocketFiles finds the unix sockets that a hard link or a mount would no longer reach after a restore.
func (c *checker) checkSocketFiles() error {
	for _, s := range c.unix {
		holders := c.holders[s.link()]
		isReachable := s.listens() || s.datagram()
		if len(holders) == 0 || !s.hasPath() || !isReachable {
			continue
		}
		h := holders[0]
		err := h.with(func(fd int) error { return c.checkSocketFile(h.task, fd, c.unix.paired(s)) })
		if err != nil && !c.gone(err) {
			return fmt.Errorf("process %d: failed to inspect the file of a unix socket: %w", h.inner, err)
		}
	}
	return nil
}

// openSocketFile is SIOCUNIXFILE, which returns a descriptor of the file that a unix socket is bound to.
const openSocketFile = unix.SIOCPROTOPRIVATE

func (c *checker) checkSocketFile(t *task, socket int, paired bool) error {
	file, err := unix.IoctlRetInt(socket, openSocketFile)
	if err != nil {
		return err
	}
	defer unix.Close(file)
	var st unix.Statx_t
	err = unix.Statx(file, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_NLINK, &st)
	if err == unix.EACCES { // on a FUSE mount, which is an obstacle itself
		return nil
	}
	if err != nil {
		return err
	}

	name := proc.OwnLink(file)
	if st.Nlink > 1 {
		c.transient(t, "its unix socket "+name+" has several hard links, of which only one would work")
	}
	if !paired {
		return nil
	}
	// CRIU creates both ends of a pair at once, after it has attached the mounts.
	for _, member := range c.members("mnt") {
		all, err := proc.Mounts(member.pid)
		if err != nil {
			return err
		}
		if mounts.InvolveFile(all, path.Base(name)) {
			c.lasting(t, "its unix socket "+name+" has a mount, and is one of two datagram sockets that are "+
				"connected to each other", "remove the mount; otherwise "+offline)
		}
	}
	return nil
}
