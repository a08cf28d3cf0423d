// Package netlinkack keeps an acknowledgement that a program has left unread on a netlink socket. Programs with the Go
// library vishvananda/netlink, such as dockerd, read the answer to a request and leave its acknowledgement until the
// next one; see findings/netlink-go-leaves-acknowledgement.sh.
//
// The one rule for callers: refuse a socket with any other unread message.
package netlinkack

import (
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// Ack is the header of a request that has succeeded.
type Ack struct {
	Length      uint32
	Type, Flags uint16
	Sequence    uint32
	Port        uint32
}

const maxRequest = 32 << 10 // bytes

// protocols are those in which the kernel acknowledges a message that is no request, and does nothing else with it.
var protocols = []int{unix.NETLINK_ROUTE, unix.NETLINK_XFRM, unix.NETLINK_GENERIC}

// Inspect returns the only unread message of a netlink socket if that is an acknowledgement. HasOthers says that the
// socket has messages that cannot be kept. It changes nothing.
func Inspect(fd int) (ack *Ack, hasOthers bool, err error) {
	kernel, err := taskinfo.Open()
	if err != nil {
		return nil, false, err
	}
	v := kernel.View()
	head := v.Socket(fd) + v.Offset("sock.sk_receive_queue")
	first := v.Follow(head, "sk_buff.next")
	if first == head || v.Err != nil {
		return nil, false, v.Err
	}

	var message struct {
		unix.NlMsghdr
		Errno   int32
		Request Ack
	}
	data := make([]byte, binary.Size(message))
	v.Copy(data, v.Follow(first, "sk_buff.data"))
	_, _ = binary.Decode(data, binary.NativeEndian, &message) // the sizes are equal
	isAlone := v.Follow(first, "sk_buff.next") == head && v.Follow(first, "sk_buff.len") == uint64(len(data))
	isSuccess := message.Type == unix.NLMSG_ERROR && message.Errno == 0
	if isAlone && isSuccess && message.Request.canQueueOn(fd) {
		return &message.Request, false, v.Err
	}
	return nil, true, v.Err
}

func (a Ack) canQueueOn(fd int) bool {
	family, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN) // zero is no family
	protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	hasValidLength := a.Length >= unix.NLMSG_HDRLEN && a.Length <= maxRequest
	return family == unix.AF_NETLINK && slices.Contains(protocols, protocol) && hasValidLength
}

// Queue lets the kernel send the acknowledgement again. The header that it quotes then lacks NLM_F_REQUEST.
func (a Ack) Queue(fd int) error {
	err := error(unix.EINVAL)
	if a.canQueueOn(fd) {
		a.Flags &^= unix.NLM_F_REQUEST
		message := make([]byte, a.Length)
		_, _ = binary.Encode(message, binary.NativeEndian, a) // it fits
		err = unix.Sendto(fd, message, unix.MSG_DONTWAIT, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
	}
	if err != nil {
		return fmt.Errorf("failed to restore an unread netlink message: %w", err)
	}
	return nil
}
