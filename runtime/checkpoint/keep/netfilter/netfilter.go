// Package netfilter keeps what a container's firewall has bound to a netlink socket: NFLOG groups, and the ownership of
// nftables tables. The kernel ends each binding with its socket, and CRIU restores only the socket.
//
// The one rule for callers: Apply must follow the restore of the firewall.
package netfilter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Bindings is what belongs to one socket.
type Bindings struct {
	Logs   []logGroup `json:"logs,omitempty"`
	Tables []table    `json:"tables,omitempty"`
}

// IsZero reports whether nothing belongs to the socket.
func (b Bindings) IsZero() bool { return len(b.Logs)+len(b.Tables) == 0 }

// logGroup is an NFLOG group with its settings.
type logGroup struct {
	Number     uint16 `json:"number"`
	CopyMode   uint8  `json:"copy_mode"`
	CopyRange  uint32 `json:"copy_range"`  // in bytes
	BufferSize uint32 `json:"buffer_size"` // in bytes
	Timeout    uint32 `json:"timeout"`     // in hundredths of a second
	Threshold  uint32 `json:"threshold"`   // in packets
	Flags      uint16 `json:"flags"`
}

// table is an nftables table that only its owner may change.
type table struct {
	Family uint8  `json:"family"`
	Name   string `json:"name"`
	Flags  uint32 `json:"flags"`
}

// Apply binds everything to a restored socket.
func (b Bindings) Apply(fd int) error {
	if b.IsZero() {
		return nil
	}
	if _, err := portOf(fd); err != nil {
		return err
	}
	// The requests ask for no answer, because the program would read it. A failed one fails the comparison.
	var err error
	for _, g := range b.Logs {
		err = errors.Join(err, send(fd, g.request()))
	}
	for _, t := range b.Tables {
		begin := request(unix.NFNL_MSG_BATCH_BEGIN, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES)
		end := request(unix.NFNL_MSG_BATCH_END, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES)
		err = errors.Join(err, send(fd, slices.Concat(begin, t.request(), end)))
	}
	if err != nil {
		return fmt.Errorf("failed to send a request to the firewall: %w", err)
	}
	now, err := Inspect(fd)
	if err != nil {
		return err
	}
	for _, g := range b.Logs {
		if !slices.Contains(now.Logs, g) {
			return fmt.Errorf("failed to bind NFLOG group %d; load the module nfnetlink_log", g.Number)
		}
	}
	for _, t := range b.Tables {
		if !slices.Contains(now.Tables, t) {
			return fmt.Errorf("failed to own the nftables table %.40q; that needs Linux 6.9 or newer", t.Name)
		}
	}
	return nil
}

// portOf fails unless the descriptor is a netfilter socket. The port is 0 if the socket is not bound.
func portOf(fd int) (uint32, error) {
	name, err := unix.Getsockname(fd)
	if err != nil {
		return 0, err
	}
	protocol, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	address, isNetlink := name.(*unix.SockaddrNetlink)
	if err != nil || !isNetlink || protocol != unix.NETLINK_NETFILTER {
		return 0, errors.New("it is not a netfilter socket")
	}
	return address.Pid, nil
}

func (g logGroup) request() []byte {
	const configure = unix.NFNL_SUBSYS_ULOG<<8 | 1 // NFULNL_MSG_CONFIG
	const bind = 1                                 // NFULNL_CFG_CMD_BIND

	const command, mode, bufferSize, timeout, threshold, flags = 1, 2, 3, 4, 5, 6 // NFULA_CFG_*
	return request(configure, unix.AF_UNSPEC, g.Number,
		netlink.Attribute{Type: command, Data: []byte{bind}},
		netlink.Attribute{Type: mode, Data: append(bigEndian(g.CopyRange), g.CopyMode, 0)},
		netlink.Attribute{Type: bufferSize, Data: bigEndian(g.BufferSize)},
		netlink.Attribute{Type: timeout, Data: bigEndian(g.Timeout)},
		netlink.Attribute{Type: threshold, Data: bigEndian(g.Threshold)},
		netlink.Attribute{Type: flags, Data: binary.BigEndian.AppendUint16(nil, g.Flags)})
}

func (t table) request() []byte {
	return request(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWTABLE, t.Family, 0,
		netlink.Attribute{Type: unix.NFTA_TABLE_NAME, Data: []byte(t.Name + "\x00")},
		netlink.Attribute{Type: unix.NFTA_TABLE_FLAGS, Data: bigEndian(t.Flags)})
}

func bigEndian(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

// request encodes a message with a struct nfgenmsg. The kernel refuses it if the attributes cannot be encoded.
func request(kind netlink.HeaderType, family uint8, resource uint16, attributes ...netlink.Attribute) []byte {
	body, _ := netlink.MarshalAttributes(attributes)
	data := slices.Concat([]byte{family, unix.NFNETLINK_V0}, binary.BigEndian.AppendUint16(nil, resource), body)
	header := netlink.Header{Length: uint32(unix.NLMSG_HDRLEN + len(data)), Type: kind, Flags: netlink.Request}
	b, _ := netlink.Message{Header: header, Data: data}.MarshalBinary() // the length is aligned
	return b
}

func send(fd int, messages []byte) error {
	return unix.Sendto(fd, messages, unix.MSG_DONTWAIT, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
}
