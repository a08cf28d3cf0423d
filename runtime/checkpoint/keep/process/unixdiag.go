package process

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// dump passes on the answers to a netlink dump request in the network namespace of a process.
func dump(t *task, protocol, request int, data []byte, each func(answer []byte) error) error {
	ns, err := os.Open(t.path("ns/net"))
	if err != nil {
		return err
	}
	defer ns.Close()
	return osthread.Run(func() error {
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return keepnet.Dump(protocol, request, data, each)
	})
}

// attributes yields type and value of the netlink attributes that follow a header of this size.
func attributes(b []byte, header int) func(yield func(uint16, []byte) bool) {
	return func(yield func(uint16, []byte) bool) {
		d, err := netlink.NewAttributeDecoder(b[min(header, len(b)):])
		for err == nil && d.Next() && yield(d.Type(), d.Bytes()) {
		}
	}
}

// unixSocket is what sock_diag(7) says of a unix socket.
type unixSocket struct {
	inode, peer uint32 // peer is 0 if there is none, if it is closed, and if it was not accepted yet
	socketType  int
	state       uint8
	name        string // it begins with a zero byte in the abstract namespace
	unread      bool
	clients     []uint32 // of the connections in the queue of a listener, in order; 0 for one that is closed
	backlog     uint32   // of a listener
	shutdown    uint8
	reset       bool // set by a restore: it must get the pending error ECONNRESET
}

// Bits of unixSocket.shutdown.
const (
	receiveShutdown = 1
	sendShutdown    = 2
)

func (s *unixSocket) link() string   { return fmt.Sprintf("socket:[%d]", s.inode) }
func (s *unixSocket) hasPath() bool  { return s.name != "" && s.name[0] != 0 }
func (s *unixSocket) listens() bool  { return s.state == unix.BPF_TCP_LISTEN }
func (s *unixSocket) datagram() bool { return s.socketType == unix.SOCK_DGRAM }

// unaccepted reports whether the socket has connected to a listener that has not accepted it yet.
func (s *unixSocket) unaccepted() bool {
	established := !s.datagram() && s.state == unix.BPF_TCP_ESTABLISHED
	closed := s.shutdown == receiveShutdown|sendShutdown
	return established && !closed && s.peer == 0
}

// unixSockets holds the sockets of network namespaces by inode number.
type unixSockets map[uint32]*unixSocket

// paired reports whether the socket and its peer are connected to each other.
func (all unixSockets) paired(s *unixSocket) bool {
	return all[s.peer] != nil && all[s.peer].peer == s.inode && s.peer != s.inode
}

// listUnixSockets lists the sockets in the network namespaces of processes. All but the first may have exited.
func listUnixSockets(members []*task, bound *budget.Budget) (unixSockets, error) {
	all := unixSockets{}
	for i, t := range members {
		err := all.add(t, bound)
		exited := err != nil && i > 0 && t.namespace("net") == ""
		if err != nil && !exited {
			return nil, fmt.Errorf("failed to list the unix sockets: %w", err)
		}
	}
	return all, nil
}

func (all unixSockets) add(t *task, bound *budget.Budget) error {
	const (
		nameAttr, peerAttr, clientsAttr, queueAttr, shutdownAttr = 0, 2, 3, 4, 6
		header                                                   = 16 // struct unix_diag_msg
	)
	request := make([]byte, 24) // struct unix_diag_req
	request[0] = unix.AF_UNIX
	binary.NativeEndian.PutUint32(request[4:], ^uint32(0)) // all states
	binary.NativeEndian.PutUint32(request[12:], 1<<nameAttr|1<<peerAttr|1<<clientsAttr|1<<queueAttr)
	return dump(t, unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) error {
		if len(m) < header {
			return nil
		}
		s := &unixSocket{socketType: int(m[1]), state: m[2], inode: binary.NativeEndian.Uint32(m[4:])}
		for attribute, value := range attributes(m, header) {
			switch {
			case attribute == nameAttr:
				s.name = string(value)
			case attribute == peerAttr && len(value) == 4:
				s.peer = binary.NativeEndian.Uint32(value)
			case attribute == queueAttr && len(value) == 8:
				s.unread = binary.NativeEndian.Uint32(value) > 0
				s.backlog = binary.NativeEndian.Uint32(value[4:])
			case attribute == clientsAttr: // their inode numbers
				for inode := range slices.Chunk(value, 4) {
					s.clients = append(s.clients, binary.NativeEndian.Uint32(inode))
				}
			case attribute == shutdownAttr && len(value) == 1:
				s.shutdown = value[0]
			}
		}
		if s.inode == 0 {
			return nil
		}
		all[s.inode] = s
		return bound.Spend("the unix sockets", 2*len(m))
	})
}

// UnreadUnixSockets returns the set of the links of the unix sockets with unread messages or unaccepted connections in
// the network namespaces of processes.
func UnreadUnixSockets(pids ...int) (map[string]bool, error) {
	var members []*task
	for _, pid := range pids {
		members = append(members, &task{pid: pid})
	}
	all, err := listUnixSockets(members, budget.New())
	unread := map[string]bool{}
	for _, s := range all {
		if s.unread {
			unread[s.link()] = true
		}
	}
	return unread, err
}
