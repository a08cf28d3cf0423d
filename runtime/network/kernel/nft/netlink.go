package nft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// The nftables library drops the attributes that it does not know, and needs a request for the rules of each chain.
// This package therefore uses it only to encode expressions.

// Constants of linux/netfilter/nf_tables.h that the libraries do not define.
const (
	fieldLength    = 1  // NFTA_SET_FIELD_LEN
	objectUserdata = 8  // NFTA_OBJ_USERDATA
	chainFlags     = 10 // NFTA_CHAIN_FLAGS
	chainBinding   = 4  // NFT_CHAIN_BINDING
)

const (
	subsystem  = unix.NFNL_SUBSYS_NFTABLES << 8
	headerSize = 4 // of struct nfgenmsg, and of an attribute
)

// attributes is a sequence of encoded netlink attributes.
type attributes []byte

func aligned(size int) int { return (size + 3) &^ 3 }

func attribute(kind uint16, data []byte) attributes {
	a := make(attributes, aligned(headerSize+len(data)))
	binary.NativeEndian.PutUint16(a, uint16(headerSize+len(data)))
	binary.NativeEndian.PutUint16(a[2:], kind)
	copy(a[headerSize:], data)
	return a
}

func nested(kind uint16, parts ...attributes) attributes {
	return attribute(kind|unix.NLA_F_NESTED, slices.Concat(parts...))
}

func text(kind uint16, s string) attributes { return attribute(kind, []byte(s+"\x00")) }

func number(kind uint16, n uint32) attributes {
	return attribute(kind, binary.BigEndian.AppendUint32(nil, n))
}

func number64(kind uint16, n uint64) attributes {
	return attribute(kind, binary.BigEndian.AppendUint64(nil, n))
}

// all yields the kind and the data of each attribute.
func (a attributes) all() iter.Seq2[uint16, attributes] {
	return func(yield func(uint16, attributes) bool) {
		for rest := a; len(rest) >= headerSize; {
			size := int(binary.NativeEndian.Uint16(rest))
			kind := binary.NativeEndian.Uint16(rest[2:]) &^ unix.NLA_F_NESTED
			valid := headerSize <= size && size <= len(rest)
			if !valid || !yield(kind, rest[headerSize:size:size]) {
				return
			}
			rest = rest[min(aligned(size), len(rest)):]
		}
	}
}

// get returns the data of an attribute, or nil.
func (a attributes) get(kind uint16) attributes {
	for k, data := range a.all() {
		if k == kind {
			return data
		}
	}
	return nil
}

func (a attributes) text(kind uint16) string { return unix.ByteSliceToString(a.get(kind)) }

// number decodes a big-endian attribute of any size. A missing one is 0.
func (a attributes) number(kind uint16) (n uint64) {
	for _, b := range a.get(kind) {
		n = n<<8 | uint64(b)
	}
	return n
}

// message encodes a request about a table. Every kind of request has the table's name in the same attribute.
func (t Table) message(kind, flags uint16, parts ...attributes) []byte {
	header := attributes{byte(t.Family), 0, 0, 0}
	body := slices.Concat(header, text(unix.NFTA_TABLE_NAME, t.Name), slices.Concat(parts...))
	return request(subsystem|kind, flags, body)
}

func request(kind, flags uint16, body []byte) []byte {
	m := make([]byte, unix.NLMSG_HDRLEN, unix.NLMSG_HDRLEN+len(body))
	binary.NativeEndian.PutUint32(m, uint32(unix.NLMSG_HDRLEN+len(body)))
	binary.NativeEndian.PutUint16(m[4:], kind)
	binary.NativeEndian.PutUint16(m[6:], flags|unix.NLM_F_REQUEST)
	return append(m, body...)
}

// socket is a netfilter socket. It never waits, because the kernel handles a request during the call that sends it, and
// continues a dump during each call that receives.
type socket struct {
	file   *os.File // owns fd
	fd     int
	buffer []byte
}

// openSocket opens a socket that receives the events of some multicast groups.
func openSocket(groups uint32) (*socket, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("cannot open a netfilter socket: %w", err)
	}
	s := &socket{file: os.NewFile(uintptr(fd), "netfilter"), fd: fd, buffer: make([]byte, 64<<10)}
	const size = 64 << 20 // bytes; a limit, not an allocation
	for _, option := range []int{unix.SO_SNDBUFFORCE, unix.SO_RCVBUFFORCE} {
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, option, size) // a user namespace keeps the default
	}
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot bind a netfilter socket: %w", err), s.file.Close())
	}
	return s, nil
}

// ignore makes the kernel drop the events that the requests of another socket cause.
func (s *socket) ignore(other *socket) error {
	address, err := unix.Getsockname(other.fd)
	if err != nil {
		return err
	}
	const senderOffset = 12 // of nlmsg_pid
	sender := binary.NativeEndian.AppendUint32(nil, address.(*unix.SockaddrNetlink).Pid)
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: senderOffset},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: binary.BigEndian.Uint32(sender), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 30},
	}
	return unix.SetsockoptSockFprog(s.fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
		&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
}

// drain calls each for all waiting messages, which are valid only during the call. It returns the first error.
func (s *socket) drain(each func(syscall.NetlinkMessage)) error {
	return s.drainUntil(func() bool { return false }, each)
}

// drainUntil is like drain, but leaves the remaining messages as soon as enough returns true.
func (s *socket) drainUntil(enough func() bool, each func(syscall.NetlinkMessage)) (first error) {
	fail := func(err error) {
		if first == nil {
			first = err
		}
	}
	for !enough() {
		size, err := unix.Read(s.fd, s.buffer)
		switch {
		case errors.Is(err, unix.EAGAIN):
			return first
		case errors.Is(err, unix.ENOBUFS): // some messages are lost, and others are waiting
			fail(err)
			continue
		case err != nil:
			return err
		}
		messages, err := syscall.ParseNetlinkMessage(s.buffer[:aligned(size)])
		fail(err)
		for _, m := range messages {
			if len(m.Data) < headerSize {
				continue
			}
			if m.Header.Type >= unix.NLMSG_MIN_TYPE {
				each(m)
			} else if code := int32(binary.NativeEndian.Uint32(m.Data)); code < 0 {
				fail(unix.Errno(-code))
			}
		}
	}
	return first
}

// get returns the replies to a request that are about the table.
func (s *socket) get(t Table, kind, flags uint16, parts ...attributes) (replies []attributes, err error) {
	// A change of any table interrupts a dump, so a busy host may never give a clean one. An object that the last
	// attempt misses is only written again.
	const attempts = 4
	for range attempts {
		if _, err := unix.Write(s.fd, t.message(kind, flags, parts...)); err != nil {
			return nil, err
		}
		replies = nil
		interrupted := false
		err = s.drain(func(m syscall.NetlinkMessage) {
			interrupted = interrupted || m.Header.Flags&unix.NLM_F_DUMP_INTR != 0
			if a := attributes(m.Data[headerSize:]); a.text(unix.NFTA_TABLE_NAME) == t.Name {
				replies = append(replies, slices.Clone(a))
			}
		})
		if !interrupted {
			break
		}
	}
	if errors.Is(err, unix.ENOENT) {
		return nil, nil
	}
	return replies, err
}

// commit sends messages as one transaction. The kernel answers only those that fail.
func (s *socket) commit(messages []byte) error {
	if len(messages) == 0 {
		return nil
	}
	edge := []byte{unix.AF_UNSPEC, 0, 0, unix.NFNL_SUBSYS_NFTABLES}
	begin := request(unix.NFNL_MSG_BATCH_BEGIN, 0, edge)
	end := request(unix.NFNL_MSG_BATCH_END, 0, edge)
	if _, err := unix.Write(s.fd, slices.Concat(begin, messages, end)); err != nil {
		return err
	}
	return s.drain(func(syscall.NetlinkMessage) {})
}
