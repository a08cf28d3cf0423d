package scan

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/systemd"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Unsettled implements runtime.ProcessScanner.
func (Scanner) Unsettled(init int, pids []int) (bool, error) {
	if slices.ContainsFunc(pids, atFileLimit) { // usually sshd, while a client authenticates
		return true, nil
	}
	hasEngine, isBusy := findEngine(pids)
	if isBusy || process.InVfork(pids) || systemd.MayBeComparing(pids) {
		return true, nil
	}
	members := networks(init, pids)
	if hasUnreadNetlink(members, pids) { // as when a routing daemon is told of a change
		return true, nil
	}
	unread, err := process.UnreadUnixSockets(members...)
	if err != nil {
		return false, fmt.Errorf("failed to list the sockets of the container: %w", err)
	}
	if len(unread) == 0 && !hasEngine {
		return false, nil
	}
	if slices.ContainsFunc(pids, func(pid int) bool { return len(socketsWithSenderInfo(pid, unread)) > 0 }) {
		return true, nil
	}
	return unsettled(init, pids, hasEngine)
}

func hasUnreadNetlink(members, pids []int) bool {
	const maxExamined = 1000
	unread := map[string]bool{}
	for link, protocol := range unreadNetlinkSockets(members) {
		if len(unread) == maxExamined {
			return true
		}
		if protocol != unix.NETLINK_NETFILTER { // logged packets can arrive at any time, and do not stop a dump
			unread[link] = true
		}
	}
	forgetAcknowledgements(pids, unread)
	return len(unread) > 0
}

// markUnreadUnix marks the unix sockets with pending messages that cannot be dumped. systemd also holds the sockets
// that it created for a service, so a socket is attributed to the newest process that has it.
func (s *reader) markUnreadUnix() {
	unread, err := process.UnreadUnixSockets(s.networks...)
	s.budget.Note(err) // the dump reports another error
	if len(unread) == 0 {
		return
	}
	for _, p := range slices.Backward(s.scan.Processes) {
		found := socketsWithSenderInfo(p.PID, unread)
		for i, f := range p.Files {
			if found[f.Target] {
				p.Files[i].Unread = true
				delete(unread, f.Target)
			}
		}
		if s.budget.Spend("the sockets", 0) != nil {
			return
		}
	}
}

// socketsWithSenderInfo returns those of the sockets on which a process receives the credentials or timestamp of each
// message, as systemd, journald and syslog do.
func socketsWithSenderInfo(pid int, sockets map[string]bool) map[string]bool {
	found := map[string]bool{}
	_ = proc.EachDescriptor(pid, func(d proc.Descriptor) error { // it may have exited
		if sockets[d.Target] && wantsSenderInfo(pid, d.FD) {
			found[d.Target] = true
		}
		return nil
	})
	return found
}

func wantsSenderInfo(pid, n int) bool {
	fd, err := proc.Dup(pid, n)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return slices.ContainsFunc([]int{unix.SO_PASSCRED, unix.SO_PASSPIDFD, unix.SO_TIMESTAMP}, func(option int) bool {
		on, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, option)
		return err == nil && on != 0
	})
}
