package process

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// messageQueue describes the unread messages of a unix socket.
type messageQueue struct {
	length   uint64
	hasEmpty bool
	hidden   bool // a peek would skip a message: it is empty, is not the first, and was peeked before
}

// readMessageQueue reads the kernel's list, because a peek would hide the empty messages from CRIU.
func readMessageQueue(v *taskinfo.View, fd int) (q messageQueue) {
	const maxMessages = 1 << 16
	socket := v.Socket(fd)
	head := socket + v.Offset("sock.sk_receive_queue")
	for at := v.Follow(head, "sk_buff.next"); at != head && v.Err == nil; q.length++ {
		if q.length == maxMessages {
			v.Fail(fmt.Errorf("a unix socket has more than %d unread messages", maxMessages))
		}
		message := v.Load("sk_buff", at)
		if message.Get("sk_buff.len") == 0 {
			q.hasEmpty = true
			skipped := q.length > 0 && message.Get("sk_buff.peeked") != 0
			q.hidden = q.hidden || skipped
		}
		at = message.Get("sk_buff.next")
	}
	return q
}

// checkEmptyMessages finds the empty messages that a checkpoint would drop, or behind which checkQueue cannot look.
func (c *checker) checkEmptyMessages() error {
	info, err := taskinfo.Open()
	if err != nil {
		return nil // checkThreads reports it
	}
	for _, s := range c.unix {
		holders := c.holders[s.link()]
		if len(holders) == 0 || s.socketType == unix.SOCK_STREAM || s.listens() {
			continue
		}
		h := holders[0]
		err := h.with(func(fd int) error {
			v := info.View()
			q := readMessageQueue(v, fd)
			if v.Err == nil && q.hasEmpty && !c.keepsEmptyMessages(s, fd, q) {
				c.transient(h.task, "it has not received an empty message on a unix socket, which cannot be kept")
			}
			return v.Err
		})
		if err != nil && c.frozen { // otherwise the queue can change while it is read
			return fmt.Errorf("process %d: %w", h.inner, err)
		}
	}
	return nil
}

func (c *checker) keepsEmptyMessages(s *unixSocket, fd int, q messageQueue) bool {
	looksLikeEnd := !s.datagram() || s.shutdown&receiveShutdown != 0
	if looksLikeEnd || q.hidden {
		return false
	}
	needsPeek := !c.unix.paired(s) || proc.FDInfo(os.Getpid(), fd).Int("scm_fds") > 0
	return q.length == 1 || !needsPeek // checkEmptyDatagram inspects a single one
}
