package tcp

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// Pending is what the kernel holds for a socket with a descriptor and CRIU does not save.
type Pending struct {
	Datagrams int     // unread datagrams, and reports of errors and timestamps for sent ones. A checkpoint drops them.
	Failure   Failure // a checkpoint keeps it
	Obstacle  string  // what a checkpoint can neither keep nor drop, as a sentence about the process
	Lasting   bool    // the obstacle stays until the socket is closed
}

// Inspect reads an IP or packet socket of a container through a copy of its descriptor. It changes nothing.
func Inspect(fd int) (p Pending, err error) {
	kernel, err := taskinfo.Open()
	if err != nil {
		return p, err
	}
	v := kernel.View()
	at := v.Socket(fd)
	o := v.Load("sock", at)
	kind := o.Get("sock.sk_type")
	protocol := o.Get("sock.sk_protocol")
	reports := int(o.Get("sock.sk_error_queue.qlen"))
	failure := unix.Errno(o.Get("sock.sk_err"))
	isUDP := protocol == unix.IPPROTO_UDP || protocol == unix.IPPROTO_UDPLITE
	switch {
	case kind == unix.SOCK_STREAM && protocol == unix.IPPROTO_TCP:
		switch tcpState := o.Get("sock_common.skc_state"); {
		case tcpState == unix.BPF_TCP_CLOSE:
			p.Failure = failureOf(failure)
		case tcpState == unix.BPF_TCP_LISTEN && sendsCookies(v, at):
			p.Obstacle = "its listener is overloaded and answers with SYN cookies, which another host cannot verify"
		case tcpState != unix.BPF_TCP_LISTEN:
			p.Obstacle = connectionObstacle(v.Load("tcp_sock", at))
		}
		if reports > 0 {
			p.Obstacle = "it has not read the error queue of a TCP socket"
		}
	case kind == unix.SOCK_STREAM: // the preflight refuses other protocols
	case kind == unix.SOCK_DGRAM && o.Get("sock_common.skc_family") != unix.AF_PACKET && isUDP:
		p.Datagrams = int(v.Follow(at, "udp_sock.reader_queue.qlen"))
		fallthrough
	default:
		p.Datagrams += int(o.Get("sock.sk_receive_queue.qlen")) + reports
		if reports == 0 && failure != 0 {
			p.Datagrams++ // an ICMP error
		}
		if o.Get("sock.sk_write_queue.qlen") > 0 {
			p.Obstacle = "it has written a part of a datagram with UDP_CORK or MSG_MORE"
		}
	}
	if what := lastingObstacle(fd, v, at, o); what != "" {
		p.Obstacle = what
		p.Lasting = true
	}
	if group := o.Get("sock.sk_reuseport_cb"); group != 0 && v.Follow(group, "sock_reuseport.prog") != 0 {
		p.Obstacle = "it selects the sockets of an SO_REUSEPORT group with a BPF program, which would be lost"
		p.Lasting = true
	}
	return p, v.Err
}

// sendsCookies reports whether a handshake that has left no state in a listener may be in progress. The kernel updates
// the time of the last cookie at most once a second.
func sendsCookies(v *taskinfo.View, listener uint64) bool {
	last := v.Follow(listener, "tcp_sock.rx_opt.ts_recent_stamp")
	if group := v.Follow(listener, "sock.sk_reuseport_cb"); group != 0 {
		last = v.Follow(group, "sock_reuseport.synq_overflow_ts")
	}
	return last != 0 && v.Since(uint32(last)) < 2*time.Second
}

func connectionObstacle(o taskinfo.Object) string {
	switch {
	case hasUrgentData(o):
		return "it has a TCP connection with urgent data that was not read or not delivered yet"
	case o.Get("tcp_sock.saved_syn") != 0:
		return "it has not read the SYN that TCP_SAVE_SYN has recorded for a connection"
	}
	return ""
}

func hasUrgentData(o taskinfo.Object) bool {
	get := func(member string) uint32 { return uint32(o.Get("tcp_sock." + member)) }
	const wasRead = 0x400 // TCP_URG_READ
	consumed := get("urg_data") == wasRead && get("rcv_nxt")-get("copied_seq") <= 1
	unread := get("urg_data") != 0 && !consumed
	undelivered := int32(get("snd_up")-get("snd_una")) > 0 && int32(get("write_seq")-get("snd_up")) >= 0
	return unread || undelivered
}

// Fragments returns the number of partly received datagrams in the network namespace of a process.
func Fragments(pid int) (n int) {
	for _, name := range []string{"sockstat", "sockstat6"} {
		f, err := os.Open(fmt.Sprintf("/proc/%d/net/%s", pid, name))
		if err != nil {
			continue // no IPv6
		}
		for lines := bufio.NewScanner(f); lines.Scan(); {
			if words := strings.Fields(lines.Text()); len(words) > 2 && strings.HasPrefix(words[0], "FRAG") {
				count, _ := strconv.Atoi(words[2])
				n += count
			}
		}
		f.Close()
	}
	return n
}

// Failure is the error with which a TCP connection has ended, before the process has fetched it. CRIU restores such a
// connection as if it had ended in order, and a failed attempt to connect as if it had succeeded.
type Failure string

const (
	refused Failure = "ECONNREFUSED"
	reset   Failure = "ECONNRESET"
	broken  Failure = "EPIPE"   // a reset after the peer's FIN
	cutOff  Failure = "cut off" // a reset that also discards the unread data
)

// failureOf returns the nearest error that a segment from the peer can cause.
func failureOf(errno unix.Errno) Failure {
	switch errno {
	case 0:
		return ""
	case unix.ECONNREFUSED, unix.EHOSTUNREACH, unix.ENETUNREACH:
		return refused
	case unix.EPIPE:
		return broken
	}
	return reset
}

// Apply gives the error to a socket that CRIU has restored in the network namespace of a process. The namespace must be
// locked. It does nothing for the zero value.
func (f Failure) Apply(pid, fd int) error {
	if f == "" {
		return nil
	}
	ns, err := namespaceOf(pid)
	if err != nil {
		return err
	}
	defer ns.Close()
	if err := inNamespace(ns, func() error { return f.apply(fd) }); err != nil {
		return fmt.Errorf("failed to restore the pending error %s: %w", f, err)
	}
	return nil
}

// addressesOf returns the ends of an IP socket that has or had a peer. Size is the bytes of remote that are used.
func addressesOf(fd int) (local unix.Sockaddr, remote *unix.RawSockaddrInet6, size uint32, err error) {
	if local, err = unix.Getsockname(fd); err != nil {
		return nil, nil, 0, err
	}
	remote = new(unix.RawSockaddrInet6) // getpeername fails once a connection has ended
	size = unix.SizeofSockaddrInet6
	if _, is4 := local.(*unix.SockaddrInet4); is4 {
		size = unix.SizeofSockaddrInet4
	}
	if _, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_PEERNAME,
		uintptr(unsafe.Pointer(remote)), uintptr(unsafe.Pointer(&size)), 0); errno != 0 {
		return nil, nil, 0, errno
	}
	return local, remote, size, nil
}

// apply connects the socket again and resets it.
func (f Failure) apply(fd int) error {
	local, remote, size, err := addressesOf(fd)
	if err != nil {
		return err
	}
	connect := func(to *unix.RawSockaddrInet6) error {
		_, _, errno := unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(to)), uintptr(size))
		if errno == 0 || errno == unix.EINPROGRESS {
			return nil
		}
		return errno
	}
	e := endpointsOf(local, remote)
	e.Device, _ = unix.GetsockoptString(fd, unix.SOL_SOCKET, unix.SO_BINDTODEVICE)
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	length, failed := unix.IoctlGetUint32(fd, unix.SIOCINQ)
	if err := cmp.Or(err, failed, unix.SetNonblock(fd, true)); err != nil {
		return err
	}
	if f == cutOff {
		length = 0 // the disconnect empties the queue
	}
	const first = 1000 // sequence number in both directions
	r := &repair{fd: fd}
	unread := make([]byte, length)
	r.set(unix.SOL_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF)
	if length > 0 {
		r.do("read the receive queue",
			func() error { _, _, err := unix.Recvfrom(fd, unread, unix.MSG_WAITALL); return err })
	}
	r.do("disconnect", func() error { return connect(&unix.RawSockaddrInet6{Family: unix.AF_UNSPEC}) })
	r.begin(first, first)
	last := packet.Segment{Flags: packet.RST | packet.ACK, Sequence: first + length, Ack: first}
	if f == refused {
		r.set(unix.SOL_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF)
		last.Ack++
	}
	r.do("connect", func() error { return connect(remote) })
	if f != refused {
		r.set(unix.SOL_TCP, unix.TCP_REPAIR_QUEUE, receiveQueue)
		r.write(unread)
		r.set(unix.SOL_TCP, unix.TCP_REPAIR_WINDOW, first, 0, 0, 65535, last.Sequence)
	}
	if f == broken {
		r.receive(e, packet.Segment{Flags: packet.FIN | packet.ACK, Sequence: last.Sequence, Ack: first},
			unix.BPF_TCP_CLOSE_WAIT)
		last.Sequence++
	}
	r.receive(e, last, unix.BPF_TCP_CLOSE)
	_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
	return errors.Join(r.err, err)
}

// endpointsOf decodes the addresses of a socket. Remote holds a struct sockaddr_in if local is an IPv4 address.
func endpointsOf(local unix.Sockaddr, remote *unix.RawSockaddrInet6) (e endpoints) {
	port := remote.Port>>8 | remote.Port<<8
	switch local := local.(type) {
	case *unix.SockaddrInet4:
		e.Local = netip.AddrPortFrom(netip.AddrFrom4(local.Addr), uint16(local.Port))
		e.Remote = netip.AddrPortFrom(netip.AddrFrom4((*unix.RawSockaddrInet4)(unsafe.Pointer(remote)).Addr), port)
	case *unix.SockaddrInet6:
		e.Local = netip.AddrPortFrom(netip.AddrFrom16(local.Addr).Unmap(), uint16(local.Port))
		e.Remote = netip.AddrPortFrom(netip.AddrFrom16(remote.Addr).Unmap(), port)
	}
	return e
}
