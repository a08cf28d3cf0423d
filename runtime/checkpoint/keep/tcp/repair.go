package tcp

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// Values of TCP_REPAIR_QUEUE.
const (
	noQueue = iota
	receiveQueue
	sendQueue
)

// repair builds a connection in a socket with TCP_REPAIR. It keeps its first error and then does nothing more.
type repair struct {
	fd  int
	err error
}

func (r *repair) do(what string, step func() error) {
	if r.err != nil {
		return
	}
	if err := step(); err != nil {
		r.err = fmt.Errorf("failed to %s: %w", what, err)
	}
}

// set sets an option to a sequence of 32-bit values.
func (r *repair) set(level, option int, values ...uint32) {
	var b []byte
	for _, v := range values {
		b = binary.NativeEndian.AppendUint32(b, v)
	}
	r.do(fmt.Sprintf("set socket option %d:%d", level, option), func() error {
		return unix.SetsockoptString(r.fd, level, option, string(b))
	})
}

// begin enters repair mode and sets the next sequence numbers.
func (r *repair) begin(send, receive uint32) {
	r.set(unix.SOL_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_ON)
	r.set(unix.SOL_TCP, unix.TCP_REPAIR_QUEUE, receiveQueue)
	r.set(unix.SOL_TCP, unix.TCP_QUEUE_SEQ, receive)
	r.set(unix.SOL_TCP, unix.TCP_REPAIR_QUEUE, sendQueue)
	r.set(unix.SOL_TCP, unix.TCP_QUEUE_SEQ, send)
}

// establish returns an established socket in repair mode. What is written to it counts as transmitted.
func establish(c connection) *repair {
	r := &repair{fd: -1}
	r.do("create a socket", func() (err error) { r.fd, err = c.socket(unix.SOCK_STREAM, 0); return err })
	r.begin(c.Send, c.Receive)
	r.set(unix.SOL_IP, unix.IP_TRANSPARENT, 1) // the container may have removed the address since
	r.set(unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, min(c.Size+1<<20, maxData-1))
	const least, most = 88, 32767
	mss := uint32(cmp.Or(c.MSS, 536))
	// A segment that is larger than the peer's window waits for a timer. The kernel raises the size when the window
	// grows.
	r.set(unix.SOL_TCP, unix.TCP_MAXSEG, max(min(mss, c.Window/2, most), least))
	r.do("bind", func() error { return unix.Bind(r.fd, sockaddr(c.Local)) })
	r.do("connect", func() error { return unix.Connect(r.fd, sockaddr(c.Remote)) })
	negotiated := []uint32{unix.TCPOPT_MAXSEG, mss}
	if c.SACK {
		negotiated = append(negotiated, unix.TCPOPT_SACK_PERMITTED, 0)
	}
	if c.Scaling {
		negotiated = append(negotiated, unix.TCPOPT_WINDOW, uint32(c.PeerScale)|uint32(c.OwnScale)<<16)
	}
	if c.Timestamps {
		negotiated = append(negotiated, unix.TCPOPT_TIMESTAMP, 0)
		r.set(unix.SOL_TCP, unix.TCP_TIMESTAMP, c.Clock)
	}
	r.set(unix.SOL_TCP, unix.TCP_REPAIR_OPTIONS, negotiated...)
	const window = 65535
	// snd_wl1, snd_wnd, max_window, rcv_wnd and rcv_wup
	r.set(unix.SOL_TCP, unix.TCP_REPAIR_WINDOW, c.Receive-1, c.Window, c.Window, window, c.Receive)
	return r
}

func (r *repair) write(data []byte) {
	for len(data) > 0 && r.err == nil {
		r.do("queue data", func() error {
			n, err := unix.SendmsgN(r.fd, data[:min(len(data), 64<<10)], nil, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL)
			data = data[max(n, 0):]
			return err
		})
	}
}

func (r *repair) shutdown() {
	r.do("queue the FIN", func() error { return unix.Shutdown(r.fd, unix.SHUT_WR) })
}

// receive delivers a segment and waits until the socket is in a state.
func (r *repair) receive(e endpoints, s packet.Segment, want uint8) {
	r.do("change the state of the socket", func() error {
		return until(func() error { return e.deliver(s) }, func() (bool, error) {
			info, err := unix.GetsockoptTCPInfo(r.fd, unix.SOL_TCP, unix.TCP_INFO)
			return err == nil && info.State == want, err
		})
	})
}

// close closes the socket. In repair mode that ends the connection without a segment.
func (r *repair) close() error {
	if r.fd >= 0 {
		unix.Close(r.fd)
		r.fd = -1
	}
	return r.err
}

// until repeats deliver until done reports true, for about a second. The kernel usually handles a segment before the
// call that delivers it returns.
func until(deliver func() error, done func() (bool, error)) error {
	for pause := 50 * time.Microsecond; pause < time.Second; pause *= 2 {
		if err := deliver(); err != nil {
			return err
		}
		if ok, err := done(); ok || err != nil {
			return err
		}
		time.Sleep(pause)
	}
	return unix.ETIMEDOUT
}
