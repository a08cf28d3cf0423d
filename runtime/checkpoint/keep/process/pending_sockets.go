package process

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/netfilter"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/netlinkack"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// hasQueues reports whether tcp.Inspect can read sockets of this kind.
func (k kind) hasQueues() bool { return k.isIP() || k.family == unix.AF_PACKET }

// checkPending finds what is pending on an IP or packet socket and cannot be kept. It records the rest for Capture.
func (c *checker) checkPending(t *task, d proc.Descriptor, fd int) error {
	if c.info == nil { // checkThreads has reported that
		return nil
	}
	p, err := tcp.Inspect(fd)
	switch {
	case err != nil:
		return err
	case p.Lasting:
		c.lasting(t, p.Obstacle, offline)
	case p.Obstacle != "":
		c.transient(t, p.Obstacle)
	}
	c.datagrams += p.Datagrams
	if p.Failure != "" {
		if c.failures == nil {
			c.failures = map[string]tcp.Failure{}
		}
		c.failures[d.Target] = p.Failure
	}
	return nil
}

// checkNetfilter finds what is bound to a netfilter socket and cannot be kept. It records the rest for Capture.
func (c *checker) checkNetfilter(t *task, d proc.Descriptor, fd int) error {
	if c.info == nil { // checkThreads has reported that
		return nil
	}
	s, err := netfilter.Inspect(fd)
	switch {
	case err != nil:
		return err
	case s.Obstacle != "":
		c.lasting(t, s.Obstacle, offline)
	case s.Unread && c.frozen: // the scan of a running container reports it for every protocol
		c.transient(t, "it has unread messages on a netlink socket")
	}
	c.datagrams += s.Packets
	if c.bindings == nil {
		c.bindings = map[string]netfilter.Bindings{}
	}
	c.bindings[d.Target] = s.Bindings
	return nil
}

// checkNetlink finds the unread messages of a frozen process, and records an acknowledgement for Capture.
func (c *checker) checkNetlink(t *task, d proc.Descriptor, fd int) error {
	if !c.frozen { // the scan of a running container reports them
		return nil
	}
	ack, hasOthers, err := netlinkack.Inspect(fd)
	if hasOthers {
		c.transient(t, "it has unread messages on a netlink socket")
	}
	if c.acks == nil {
		c.acks = map[string]*netlinkack.Ack{}
	}
	c.acks[d.Target] = ack
	return err
}

func pollNow(fd int) int16 {
	all := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}}
	for {
		if _, err := unix.Poll(all, 0); err != unix.EINTR {
			return all[0].Revents
		}
	}
}

// checkUnixPending finds urgent data, and data before a pending error. CRIU reads neither.
func (c *checker) checkUnixPending() error {
	for _, s := range c.unix {
		holders := c.holders[s.link()]
		if len(holders) == 0 || s.datagram() || s.listens() || !s.unread {
			continue
		}
		h := holders[0]
		err := h.with(func(fd int) error {
			events := pollNow(fd)
			if events&unix.POLLPRI != 0 {
				c.transient(h.task, "it has not read the urgent data on a unix socket")
			}
			if events&unix.POLLERR != 0 { // CRIU would fetch the error and fail
				c.transient(h.task, "it has unread data on a unix connection that was reset")
			}
			return nil
		})
		if err != nil && !c.gone(err) {
			return fmt.Errorf("process %d: %w", h.inner, err)
		}
	}
	return nil
}

// NeedsLock reports whether Apply restores the error of a TCP connection, for which the container must not send.
func (s Saved) NeedsLock() bool {
	return slices.ContainsFunc(s.state.Processes, func(p process) bool {
		return slices.ContainsFunc(p.Files, func(f file) bool { return f.Failure != "" })
	})
}
