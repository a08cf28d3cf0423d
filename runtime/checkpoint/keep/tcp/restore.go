package tcp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// Restore recreates the connections of a checkpoint. Call Lock, Recreate and Unlock in this order, and Close in any
// case.
type Restore struct {
	state   *state
	ns      *os.File // nil unless Lock was called
	lock    *lock
	orphans []orphan
}

// orphan is a socket that Unlock closes, after it has got the data that it has never transmitted.
type orphan struct {
	*repair
	offset int64 // of that data in the image
	size   uint32
}

// Load reads the checkpoint in the directory images. Member is the ID in the container of the process that Save got.
func Load(images string, member int) (*Restore, error) {
	file, err := os.Open(imageOf(member).Path(images))
	s := &state{file: file}
	if err == nil {
		err = stateImage.Decode(file, &s)
	}
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("failed to read the TCP connections that have no descriptor: %w", err)
	}
	return &Restore{state: s}, nil
}

// Idle reports whether nothing is in flight, so that the other steps are not needed.
func (r *Restore) Idle() bool { return !r.state.Busy && len(r.state.Connections) == 0 }

// Lock keeps the network namespace at a path from sending TCP segments. Without it, the first restored end of a
// connection over loopback would be reset, and others would send before the container's NAT rules exist.
func (r *Restore) Lock(namespace string) (err error) {
	if r.ns, err = os.Open(namespace); err == nil {
		r.lock, err = newLock(r.ns)
	}
	if err != nil {
		return fmt.Errorf("failed to hold the TCP segments of the restored container: %w", err)
	}
	return nil
}

// Recreate recreates the connections. The listeners must exist, and the container's firewall must not.
func (r *Restore) Recreate() error {
	if len(r.state.Connections) == 0 {
		return nil
	}
	return inNamespace(r.ns, func() (err error) {
		var l listeners
		defer func() { err = errors.Join(err, l.close()) }()
		for _, c := range r.state.Connections { // a full queue takes no SYN, so half-open connections come first
			hasNoData := c.Stage == halfOpen || c.Stage == finished
			if c.Stage == unacknowledged {
				continue
			}
			if c.data, err = r.state.read(c.offset, c.Size); err != nil {
				return err
			}
			switch {
			case hasNoData && c.lostAddress(): // it cannot continue
			case c.needsRequeue() && !CanRequeue():
				err = errors.New("that needs Linux 6.10 or newer; try again, or choose another host")
			case c.Unanswered && !CanRequeue(): // the peer repeats its SYN
			case c.Stage == halfOpen || c.Stage == unaccepted:
				err = l.add(c)
			default:
				err = r.addOrphan(c)
			}
			if err != nil {
				return fmt.Errorf("failed to restore the %s connection %s: %w", c.Stage, c.endpoints, err)
			}
		}
		return nil
	})
}

func (r *Restore) addOrphan(c connection) error {
	s := establish(c)
	sent := min(c.Sent, c.Size)
	r.orphans = append(r.orphans, orphan{s, c.offset + int64(sent), c.Size - sent})
	if c.PeerFIN && !c.lostAddress() {
		s.receive(c.endpoints, c.fromPeer(packet.FIN, 0), unix.BPF_TCP_CLOSE_WAIT)
	}
	s.write(c.data[:sent])
	if c.Sent > c.Size || c.Stage == finished {
		s.shutdown()
	}
	if c.Stage == finished {
		c.Send++
		s.receive(c.endpoints, c.fromPeer(0, 0), unix.BPF_TCP_FIN_WAIT2)
	}
	return s.err
}

// fromPeer returns a segment at an offset from c.Receive that acknowledges c.Send.
func (c connection) fromPeer(flags byte, offset int) packet.Segment {
	window := uint16(min(c.Window>>c.PeerScale, 65535))
	return packet.Segment{Flags: packet.ACK | flags, Sequence: c.Receive + uint32(offset), Ack: c.Send, Window: window}
}

// Unlock lets the namespace send again, and hands the closed connections to the kernel.
func (r *Restore) Unlock() error {
	if err := r.lock.open(); err != nil {
		return fmt.Errorf("failed to release the TCP segments of the restored container: %w", err)
	}
	for _, o := range r.orphans {
		o.set(unix.SOL_TCP, unix.TCP_REPAIR_QUEUE, noQueue)
		o.set(unix.SOL_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF)
		o.set(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) // a server that restarts must be able to bind the port
		unsent, err := r.state.read(o.offset, o.size)
		o.write(unsent)
		if err := errors.Join(err, o.close()); err != nil {
			return fmt.Errorf("failed to restore a closed connection: %w", err)
		}
	}
	return inNamespace(r.ns, func() (err error) {
		for _, c := range r.state.Connections {
			if c.data, err = r.state.read(c.offset, min(c.Sent, c.Size, maxRepeated)); err != nil {
				return err
			}
			c.repeat()
		}
		return nil
	})
}

// maxRepeated is the most that repeat sends of one connection, in bytes: about an initial congestion window.
const maxRepeated = 14 << 10

// repeat sends the first data again that the peer has not acknowledged, because the closed port may have dropped it. A
// restored socket would wait up to three seconds for that, and every further restore starts its timer again. The
// segments wait for address resolution until the port is open.
func (c connection) repeat() {
	ack := c.Receive
	data := c.data
	if c.PeerFIN {
		ack++
	}
	var segments []packet.Segment
	size := min(max(int(c.MSS), 88), 1024)
	for offset := 0; offset < len(data); offset += size {
		part := data[offset:min(offset+size, len(data))]
		segments = append(segments,
			packet.Segment{
				Flags: packet.ACK, Sequence: c.Send + uint32(offset), Ack: ack, Window: c.Offered, Data: part,
			})
	}
	if c.Sent > c.Size && c.Size <= maxRepeated {
		segments = append(segments,
			packet.Segment{Flags: packet.ACK | packet.FIN, Sequence: c.Send + c.Size, Ack: ack, Window: c.Offered})
	}
	if len(segments) > 0 {
		// Otherwise the timer does it.
		_ = endpoints{Local: c.Remote, Remote: c.Local, Device: c.Device}.deliver(segments...)
	}
}

// Close releases what the other steps have left. R may be nil.
func (r *Restore) Close() {
	if r == nil {
		return
	}
	r.state.file.Close()
	if r.ns == nil {
		return
	}
	for _, o := range r.orphans {
		_ = o.close()
	}
	if r.lock != nil {
		r.lock.close()
	}
	r.ns.Close()
}

// listeners puts connections into the queues of the listeners in the current network namespace, by repeating their
// handshakes.
type listeners struct {
	diag   *netlink.Conn
	limits []string // the original value of receiveLimits; nil until it is changed
}

// receiveLimits is the sysctl from whose last number a listener derives its window scale.
const receiveLimits = "/proc/sys/net/ipv4/tcp_rmem"

// add makes a listener choose the connection's original sequence number. When a SYN reopens a connection in TIME_WAIT,
// Linux continues at a fixed distance from that connection's last sequence number. Such a SYN never gets a cookie.
func (l *listeners) add(c connection) error {
	const distance = 65535 + 2 // see tcp_timewait_state_process
	old := connection{endpoints: c.endpoints, Send: c.Send - 1 - distance - 1, Receive: c.Receive - 1000}
	s := establish(old)
	s.shutdown()
	old.Send++
	s.receive(c.endpoints, old.fromPeer(packet.FIN, 0), unix.BPF_TCP_CLOSE)
	if err := s.close(); err != nil {
		return err
	}
	if err := l.scale(c.OwnScale); err != nil {
		return err
	}
	segments := []packet.Segment{{Flags: packet.SYN, Sequence: c.Receive - 1, Window: 65535, Options: c.synOptions()}}
	unread := len(c.data)
	if c.Stage == unaccepted {
		segments = append(segments, c.fromPeer(0, 0))
		const size = 16 << 10
		for offset := 0; offset < len(c.data); offset += size {
			next := c.fromPeer(0, offset)
			next.Data = c.data[offset:min(offset+size, len(c.data))]
			segments = append(segments, next)
		}
		if c.PeerFIN {
			segments = append(segments, c.fromPeer(packet.FIN, len(c.data)))
			unread++
		}
	}
	return until(func() error { return c.deliver(segments...) }, func() (bool, error) {
		tcpState, queued, err := l.find(c.endpoints)
		if tcpState == unix.BPF_TCP_SYN_RECV { // TCP_DEFER_ACCEPT keeps an unaccepted connection without data here
			return unread == 0, err
		}
		connected := tcpState == unix.BPF_TCP_ESTABLISHED || tcpState == unix.BPF_TCP_CLOSE_WAIT
		return connected && queued == unread, err
	})
}

// scale makes listeners choose the window scale that the peer knows. Its default depends on the host.
func (l *listeners) scale(shift uint8) error {
	if l.limits == nil {
		b, err := os.ReadFile(receiveLimits)
		if err != nil {
			return err
		}
		l.limits = strings.Fields(string(b))
	}
	return writeLimits(append(slices.Clone(l.limits[:2]), strconv.Itoa(3<<14<<shift)))
}

func writeLimits(limits []string) error {
	return os.WriteFile(receiveLimits, []byte(strings.Join(limits, " ")), 0)
}

// find returns the state of the socket that would get a segment of a connection, and the length of its receive queue.
func (l *listeners) find(e endpoints) (tcpState uint8, queued int, err error) {
	if l.diag == nil {
		if l.diag, err = netlink.Dial(unix.NETLINK_SOCK_DIAG, nil); err != nil {
			return 0, 0, err
		}
	}
	request := make([]byte, 56) // struct inet_diag_req_v2
	request[0] = byte(e.family())
	request[1] = unix.IPPROTO_TCP
	binary.BigEndian.PutUint16(request[8:], e.Local.Port())
	binary.BigEndian.PutUint16(request[10:], e.Remote.Port())
	copy(request[12:], e.Local.Addr().AsSlice())
	copy(request[28:], e.Remote.Addr().AsSlice())
	if e.Device != "" {
		device, err := net.InterfaceByName(e.Device)
		if err != nil {
			return 0, 0, err
		}
		binary.NativeEndian.PutUint32(request[44:], uint32(device.Index))
	}
	binary.NativeEndian.PutUint64(request[48:], ^uint64(0)) // any cookie
	header := netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request}
	answers, err := l.diag.Execute(netlink.Message{Header: header, Data: request})
	if err != nil || len(answers) != 1 || len(answers[0].Data) < 60 {
		return 0, 0, fmt.Errorf("failed to find its socket: %w", err)
	}
	return answers[0].Data[1], int(binary.NativeEndian.Uint32(answers[0].Data[56:])), nil // see struct inet_diag_msg
}

func (l *listeners) close() (err error) {
	if l.diag != nil {
		err = l.diag.Close()
	}
	if l.limits != nil {
		err = errors.Join(err, writeLimits(l.limits))
	}
	return err
}
