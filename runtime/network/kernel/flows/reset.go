package flows

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// A TCP end accepts a reset only with the exact sequence number (RFC 5961), which the conntrack table does not show.
// But it answers an acknowledgement outside of its window with its own numbers (RFC 9293, 3.10.7.4), or with a reset
// if it has no such connection. One answer gives the numbers of both ends, so an end behind a firewall that drops the
// probe is reset too.
const (
	rounds    = 3
	roundTime = 600 * time.Millisecond // Linux answers one such probe per connection in 500 ms
	maxResets = 4                      // per end and round; the numbers change while data flows
)

// Reset implements runtime.Flows.
func Reset(ctx context.Context, all []runtime.Flow) (err error) {
	pending := map[runtime.FlowEnd]runtime.FlowEnd{} // to the other end
	for _, f := range all {
		for i, e := range f.Ends {
			if e.Proto == unix.IPPROTO_TCP {
				pending[e] = f.Ends[1-i]
			}
		}
	}
	if len(pending) == 0 {
		return nil
	}
	return withSender(untrackedMark, func(s sender) error {
		answers, err := capture(arriving)
		if err != nil {
			return err
		}
		defer answers.Close()
		for range rounds {
			end := time.Now().Add(roundTime)
			if limit, ok := ctx.Deadline(); ok && limit.Before(end) {
				end = limit
			}
			if err := answers.SetReadDeadline(end); err != nil {
				return err
			}
			if err := s.resetRound(answers, pending); err != nil {
				return err
			}
			if len(pending) == 0 || ctx.Err() != nil {
				break
			}
		}
		return nil
	})
}

// resetRound probes the pending ends, resets those that answer, and removes those that have no connection.
func (s sender) resetRound(answers *os.File, pending map[runtime.FlowEnd]runtime.FlowEnd) error {
	for e := range pending {
		s.probe(e)
	}
	resets := map[runtime.FlowEnd]int{}
	b := make([]byte, maxCaptured)
	for len(pending) > 0 {
		n, err := answers.Read(b)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
		if err != nil {
			return err
		}

		ip, _ := packet.ParseIP(b[:n])
		got, ok := ip.TCP()
		end := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: got.From, To: got.To}
		switch other, wanted := pending[end]; {
		case !ok || !wanted:
		case got.Flags&packet.RST != 0:
			delete(pending, end)
		case got.Flags&packet.ACK != 0 && resets[end] < maxResets:
			resets[end]++
			s.send(end, packet.RST, got.Ack, 0)
			s.probe(end)
			if _, open := pending[other]; open {
				s.send(other, packet.RST, got.Sequence, 0)
			}
		}
	}
	return nil
}

// Probe implements runtime.Flows.
func Probe(ends []runtime.FlowEnd) error { return probe(ends, untrackedMark) }

// SignMark is the packet mark that makes the steering rules sign a client's packet in a pool with a floating address.
// The flows of that address get no signature, because they move with it.
const SignMark = 0x767a0002

// Remind implements runtime.Flows.
func Remind(ends []runtime.FlowEnd) error { return probe(ends, SignMark) }

func probe(ends []runtime.FlowEnd, mark uint32) error {
	if len(ends) == 0 {
		return nil
	}
	return withSender(mark, func(s sender) error {
		for _, e := range ends {
			if e.Proto == unix.IPPROTO_TCP {
				s.probe(e)
			}
		}
		return nil
	})
}

// sender holds raw sockets by address family. It sends segments in the name of other machines.
type sender map[byte]int

// untrackedMark is the packet mark of a sender's segments. Conntrack would take them for a new flow that collides with
// the real one, and change their port.
const untrackedMark = 0x767a0001

// sending guards the nftables table that exempts the mark.
var sending sync.Mutex

func withSender(mark uint32, do func(sender) error) (err error) {
	sending.Lock()
	defer sending.Unlock()
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot reset TCP connections: %w", err)
		}
	}()
	c, err := nftables.New()
	if err != nil {
		return err
	}
	t := c.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "vzcluster-reset"})
	out := c.AddChain(&nftables.Chain{
		Name: "output", Table: t, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookOutput,
		Priority: nftables.ChainPriorityRaw,
	})
	c.AddRule(&nftables.Rule{Table: t, Chain: out, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(mark)},
		&expr.Notrack{},
	}})
	if err := c.Flush(); err != nil {
		return err
	}
	defer func() {
		c.DelTable(t)
		err = errors.Join(err, c.Flush())
	}()
	return withSockets(mark, do)
}

func withSockets(mark uint32, do func(sender) error) error {
	s := sender{}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		fd, err := unix.Socket(int(family), unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
		if errors.Is(err, unix.EAFNOSUPPORT) { // a host without IPv6
			continue
		}
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, bufferSize) // refused in a user namespace
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(mark)); err != nil {
			return err
		}
		s[family] = fd
	}
	return do(s)
}

func (s sender) probe(e runtime.FlowEnd) { s.send(e, packet.ACK, rand.Uint32(), rand.Uint32()) }

// send sends a segment to an end in the name of its peer. It ignores errors, because an end may be unreachable.
func (s sender) send(to runtime.FlowEnd, flags byte, seq, ack uint32) {
	if fd, ok := s[family(to.From.Addr())]; ok {
		segment := packet.Segment{Flags: flags, Sequence: seq, Ack: ack, Window: 0xffff}
		_ = unix.Sendto(fd, segment.Packet(to.To, to.From), 0, socketAddress(to.From.Addr()))
	}
}

func family(a netip.Addr) byte {
	if a.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

func socketAddress(a netip.Addr) unix.Sockaddr {
	if a.Is4() {
		return &unix.SockaddrInet4{Addr: a.As4()}
	}
	return &unix.SockaddrInet6{Addr: a.As16()}
}

const (
	maxCaptured = 128      // bytes; an IPv6 packet with a TCP header and all options has 100
	bufferSize  = 64 << 20 // bytes; a limit, not an allocation
)

// traffic selects the packets of a capture.
type traffic int

const (
	arriving       traffic = iota // on any interface, before NAT
	beyondLoopback                // in both directions; the probes for local ends pass the loopback interface
)

// filter returns a classic BPF program that accepts small packets.
func (t traffic) filter() []unix.SockFilter {
	const hardwareType = 0xfffff000 + 28 // SKF_AD_OFF + SKF_AD_HATYPE in linux/filter.h
	small := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_LEN},
		{Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: maxCaptured, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: maxCaptured},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	if t == arriving {
		return small
	}
	return append([]unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: hardwareType},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.ARPHRD_LOOPBACK, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K},
	}, small...)
}

// capture returns a socket that reads the small packets of some traffic.
func capture(of traffic) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), "packets")
	filter := of.filter()
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, bufferSize)
	err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
		&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
	if err == nil && of == arriving {
		err = unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1)
	}
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: unix.ETH_P_ALL << 8}) // in network byte order
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
