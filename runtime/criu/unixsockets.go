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

// listening is the state of a listening socket.
const listening = 10 // TCP_LISTEN, which unix sockets use too

// Connecting implements runtime.Checkpointer.
func (*Criu) Connecting(init int, pids []int) (bool, error) {
	if slices.ContainsFunc(pids, atFileLimit) { // usually sshd, while a client authenticates
		return true, nil
	}
	found, err := unreadSockets(init)
	if err != nil {
		return false, fmt.Errorf("failed to list the sockets of process %d: %w", init, err)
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
	if slices.ContainsFunc(pids, func(pid int) bool { return len(socketsWithSenderInfo(pid, unread)) > 0 }) {
		return true, nil
	}
	return unsettled(init, pids)
}

// markUnreadUnix marks the unix sockets with pending messages that cannot be dumped. systemd also holds the sockets
// that it created for a service, so a socket is attributed to the newest process that has it.
func (s *scanner) markUnreadUnix() {
	found, _ := unreadSockets(s.scan.Init) // on error, the dump reports the problem
	unread := map[string]bool{}
	for _, u := range found {
		unread[u.target()] = !u.connections()
	}
	if len(unread) == 0 {
		return
	}
	for _, p := range slices.Backward(s.scan.Processes) {
		for _, target := range socketsWithSenderInfo(p.PID, unread) {
			i := slices.IndexFunc(p.Files, func(f runtime.File) bool { return f.Target == target })
			if i >= 0 {
				p.Files[i].Unread = true
			}
			delete(unread, target)
		}
	}
}

// unixSocket is a unix socket with a non-empty receive queue.
type unixSocket struct {
	kind, state uint8
	inode       uint32
}

// connections reports whether the queue holds connections rather than messages.
func (s unixSocket) connections() bool { return s.state == listening && s.kind != unix.SOCK_DGRAM }

// target returns the link target of the socket's descriptors in /proc.
func (s unixSocket) target() string { return fmt.Sprintf("socket:[%d]", s.inode) }

// Constants from sock_diag(7).
const (
	sockDiagByFamily = 20 // SOCK_DIAG_BY_FAMILY
	showQueues       = 1 << queueLengths
	queueLengths     = 4  // UNIX_DIAG_RQLEN: lengths of the receive and send queues
	socketHeader     = 16 // struct unix_diag_msg
)

// unreadSockets lists the unix sockets with a non-empty receive queue in the network namespace of a process.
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
	req := make([]byte, 24) // struct unix_diag_req
	req[0] = unix.AF_UNIX
	binary.NativeEndian.PutUint32(req[4:], ^uint32(0)) // in any state
	binary.NativeEndian.PutUint32(req[12:], showQueues)
	answers, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: sockDiagByFamily, Flags: netlink.Request | netlink.Dump}, Data: req})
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

// socketsWithSenderInfo returns those of the sockets on which a process receives the credentials or timestamp of each
// message, as systemd, journald and syslog do.
func socketsWithSenderInfo(pid int, sockets map[string]bool) (out []string) {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	fds, _ := os.ReadDir(dir) // it may have exited
	for _, f := range fds {
		target, err := os.Readlink(filepath.Join(dir, f.Name()))
		if err != nil || !sockets[target] {
			continue
		}
		if n, _ := strconv.Atoi(f.Name()); wantsSenderInfo(pid, n) {
			out = append(out, target)
		}
	}
	return out
}

// dupFD duplicates a descriptor of another process. The caller must close the copy.
func dupFD(pid, n int) (fd int, err error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(process)
	return unix.PidfdGetfd(process, n, 0)
}

func wantsSenderInfo(pid, n int) bool {
	fd, err := dupFD(pid, n)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return slices.ContainsFunc([]int{unix.SO_PASSCRED, unix.SO_PASSPIDFD, unix.SO_TIMESTAMP}, func(option int) bool {
		on, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, option)
		return err == nil && on != 0
	})
}
