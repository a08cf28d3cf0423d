package netfilter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// Socket is the state of a netfilter socket that CRIU does not save.
type Socket struct {
	Bindings
	Packets  int    // logged packets that the program has not read; a batch counts once. A checkpoint drops them.
	Unread   bool   // it has other unread messages, which a checkpoint must not drop
	Obstacle string // a binding that cannot be kept, as a sentence about the process
}

// Inspect reads a netfilter socket through a copy of its descriptor. It changes nothing.
func Inspect(fd int) (s Socket, err error) {
	port, err := portOf(fd)
	if err != nil {
		return s, err
	}
	kernel, err := taskinfo.Open()
	if err != nil {
		return s, err
	}
	v := kernel.View()
	at := v.Socket(fd)
	s.readQueue(v, at)
	if port == 0 {
		return s, v.Err
	}
	ns, err := unix.IoctlRetInt(fd, unix.SIOCGSKNS)
	if err != nil {
		return s, fmt.Errorf("failed to open the network namespace of a netfilter socket: %w", err)
	}
	defer unix.Close(ns)
	var logs, queues []uint16
	err = osthread.Run(func() (err error) {
		if err := unix.Setns(ns, unix.CLONE_NEWNET); err != nil {
			return err
		}
		if logs, err = boundTo(port, "nfnetlink_log"); err != nil {
			return err
		}
		if queues, err = boundTo(port, "nfnetlink_queue"); err != nil {
			return err
		}
		return s.readTables(port)
	})
	if err != nil {
		return s, fmt.Errorf("failed to list what is bound to a netfilter socket: %w", err)
	}
	if len(queues) > 0 { // its next verdict could apply to another packet, because their numbers would start again
		s.Obstacle = fmt.Sprintf("it decides about the packets of the firewall's queue %d (NFQUEUE)", queues[0])
	}
	for _, number := range logs {
		s.addLog(v.LogGroup(v.Follow(at, "sock_common.skc_net"), number, port))
	}
	return s, v.Err
}

// readQueue sorts the unread messages of the struct sock at an address.
func (s *Socket) readQueue(v *taskinfo.View, socket uint64) {
	const maxMessages, logged = 1 << 16, unix.NFNL_SUBSYS_ULOG << 8 // NFULNL_MSG_PACKET
	head := socket + v.Offset("sock.sk_receive_queue")
	for at := v.Follow(head, "sk_buff.next"); at != head && v.Err == nil; at = v.Follow(at, "sk_buff.next") {
		var header [unix.NLMSG_HDRLEN]byte
		v.Copy(header[:], v.Follow(at, "sk_buff.data"))
		if binary.NativeEndian.Uint16(header[4:]) != logged || s.Packets == maxMessages {
			s.Unread = true
			return
		}
		s.Packets++
	}
}

// boundTo returns the groups or queues of a port in the calling thread's network namespace. Each line of the file
// begins with those two numbers.
func boundTo(port uint32, file string) (numbers []uint16, err error) {
	text, err := os.ReadFile("/proc/thread-self/net/netfilter/" + file)
	if errors.Is(err, fs.ErrNotExist) { // the module is not loaded
		return nil, nil
	}
	for line := range strings.Lines(string(text)) {
		var number uint16
		var owner uint32
		if _, err := fmt.Sscan(line, &number, &owner); err != nil {
			return nil, fmt.Errorf("cannot parse the line %q of %s", line, file)
		}
		if owner == port {
			numbers = append(numbers, number)
		}
	}
	return numbers, err
}

func (s *Socket) addLog(instance taskinfo.Object) {
	get := func(member string) uint32 { return uint32(instance.Get("nfulnl_instance." + member)) }
	s.Packets += int(get("qlen"))
	s.Logs = append(s.Logs, logGroup{
		Number: uint16(get("group_num")), CopyMode: uint8(get("copy_mode")), CopyRange: get("copy_range"),
		BufferSize: get("nlbufsiz"), Timeout: get("flushtimeout"), Threshold: get("qthreshold"),
		Flags: uint16(get("flags")),
	})
}

// readTables finds the tables of a port in the calling thread's network namespace.
func (s *Socket) readTables(port uint32) error {
	const header, ownerAttribute, persistent = 4, 7, 4 // struct nfgenmsg, NFTA_TABLE_OWNER, NFT_TABLE_F_PERSIST
	const getTable = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETTABLE
	const maxOwned = 1000
	// The request fails if the kernel has no nftables.
	_ = keepnet.Dump(unix.NETLINK_NETFILTER, getTable, make([]byte, header), func(m []byte) error {
		d, err := netlink.NewAttributeDecoder(m[header:])
		if err != nil {
			return err
		}
		d.ByteOrder = binary.BigEndian
		t := table{Family: m[0]}
		owned := false
		for d.Next() {
			switch d.Type() {
			case unix.NFTA_TABLE_NAME:
				t.Name = d.String()
			case unix.NFTA_TABLE_FLAGS:
				t.Flags = d.Uint32()
			case ownerAttribute:
				owned = d.Uint32() == port
			}
		}
		if owned && t.Flags&persistent == 0 { // only its creator can own such a table
			s.Obstacle = fmt.Sprintf("it owns the nftables table %.40q, which lacks the flag persist", t.Name)
		} else if owned && len(s.Tables) == maxOwned {
			s.Obstacle = fmt.Sprintf("it owns more than %d nftables tables", maxOwned)
		} else if owned {
			s.Tables = append(s.Tables, t)
		}
		return nil
	})
	return nil
}
