package criu

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// listening is a socket's state when connections to it wait to be accepted.
const listening = 10 // TCP_LISTEN, which unix sockets use too

// Connecting implements runtime.Checkpointer.
func (*Criu) Connecting(init int, pids []int) (bool, error) {
	if slices.ContainsFunc(pids, atFileLimit) { // usually sshd, while a client authenticates
		return true, nil
	}
	found, err := unreadSockets(init)
	if err != nil {
		return false, fmt.Errorf("list the sockets of process %d: %w", init, err)
	}
	unread := map[string]bool{}
	for _, s := range found {
		if s.connections() {
			return true, nil
		}
		unread[s.target()] = true
	}
	if len(unread) == 0 {
		return false, nil
	}
	if slices.ContainsFunc(pids, func(pid int) bool { return len(asksForSender(pid, unread)) > 0 }) {
		return true, nil
	}
	return unsettled(init, pids)
}

// left marks the unix sockets in which messages wait that cannot be dumped. Systemd keeps those that it has made for a service: who has
// begun last of all that have one is to read it.
func (s *scanner) left() {
	found, _ := unreadSockets(s.scan.Init) // without it the dump will say so
	unread := map[string]bool{}
	for _, u := range found {
		unread[u.target()] = !u.connections()
	}
	if len(unread) == 0 {
		return
	}
	for _, p := range slices.Backward(s.scan.Processes) {
		for _, target := range asksForSender(p.PID, unread) {
			i := slices.IndexFunc(p.Files, func(f runtime.File) bool { return f.Target == target })
			if i >= 0 {
				p.Files[i].Unread = true
			}
			delete(unread, target)
		}
	}
}

// unixSocket is one in which something waits.
type unixSocket struct {
	kind, state uint8
	inode       uint32
}

// connections says whether it is such that wait, and no messages.
func (s unixSocket) connections() bool { return s.state == listening && s.kind != unix.SOCK_DGRAM }

// target is what a descriptor of it points to.
func (s unixSocket) target() string { return fmt.Sprintf("socket:[%d]", s.inode) }

// What is asked of the kernel, and told by it: see sock_diag(7).
const (
	diagnose     = 20 // SOCK_DIAG_BY_FAMILY
	showQueues   = 1 << queueLengths
	queueLengths = 4  // UNIX_DIAG_RQLEN: of what is received, and of what is sent
	socketHeader = 16 // struct unix_diag_msg
)

// unreadSockets lists those in the network namespace of a process.
func unreadSockets(pid int) (out []unixSocket, err error) {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, &netlink.Config{NetNS: int(ns.Fd())})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ask := make([]byte, 24) // struct unix_diag_req
	ask[0] = unix.AF_UNIX
	binary.NativeEndian.PutUint32(ask[4:], ^uint32(0)) // in any state
	binary.NativeEndian.PutUint32(ask[12:], showQueues)
	answers, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: diagnose, Flags: netlink.Request | netlink.Dump}, Data: ask})
	if err != nil {
		return nil, err
	}
	for _, m := range answers {
		if len(m.Data) < socketHeader {
			continue
		}
		attrs, err := netlink.NewAttributeDecoder(m.Data[socketHeader:])
		if err != nil {
			return nil, err
		}
		for attrs.Next() {
			if b := attrs.Bytes(); attrs.Type() == queueLengths && len(b) >= 4 && binary.NativeEndian.Uint32(b) > 0 {
				out = append(out, unixSocket{kind: m.Data[1], state: m.Data[2], inode: binary.NativeEndian.Uint32(m.Data[4:])})
			}
		}
		if err := attrs.Err(); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// asksForSender returns those of these sockets with whose messages a process is told who has sent them or when, as systemd, the journal
// and syslog are.
func asksForSender(pid int, sockets map[string]bool) (out []string) {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	fds, _ := os.ReadDir(dir) // it has ended
	for _, f := range fds {
		target, err := os.Readlink(filepath.Join(dir, f.Name()))
		if err != nil || !sockets[target] {
			continue
		}
		if n, _ := strconv.Atoi(f.Name()); isTold(pid, n) {
			out = append(out, target)
		}
	}
	return out
}

// borrow returns a copy of a process's descriptor, which is to be closed.
func borrow(pid, n int) (fd int, err error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(process)
	return unix.PidfdGetfd(process, n, 0)
}

func isTold(pid, n int) bool {
	fd, err := borrow(pid, n)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return slices.ContainsFunc([]int{unix.SO_PASSCRED, unix.SO_PASSPIDFD, unix.SO_TIMESTAMP}, func(option int) bool {
		on, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, option)
		return err == nil && on != 0
	})
}
