package tcp

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"reflect"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// Save adds the connections without a descriptor in the network namespace of a process to the checkpoint in the
// directory images. It must end before CRIU reads the other sockets. If data can still move between local sockets, it
// returns a Hold, which the caller must release after CRIU has read them.
func Save(pid int, images string) (*Hold, error) {
	spool, err := os.CreateTemp(images, "inflight")
	if err != nil {
		return nil, fmt.Errorf("failed to create a file for the data of TCP connections: %w", err)
	}
	defer spool.Close()
	defer os.Remove(spool.Name())
	s, hold, err := read(pid, spool)
	if err == nil && slices.ContainsFunc(s.Connections, connection.needsRequeue) && !CanRequeue() {
		err = runtime.UnsupportedError("it has not accepted a TCP connection, and only Linux 6.10 or newer can " +
			"restore such a connection; try again later")
	}
	if err == nil {
		err = imageOf(proc.Guest(pid).PID()).Write(images, s)
	}
	if err != nil {
		hold.Release()
		return nil, fmt.Errorf("failed to save the TCP connections that have no descriptor: %w", err)
	}
	return hold, nil
}

// read may return a Hold together with an error.
func read(pid int, spool *os.File) (s *state, hold *Hold, err error) {
	kernel, err := taskinfo.Open()
	if err != nil {
		return nil, nil, err
	}
	ns, err := namespaceOf(pid)
	if err != nil {
		return nil, nil, err
	}
	defer ns.Close()
	err = inNamespace(ns, func() (err error) {
		const tries = 20 // the timers of a frozen container's sockets still run
		for try := 1; ; try++ {
			r := reader{View: kernel.View(), places: map[uint64]int{}}
			s = r.all(spool)
			if hold == nil && r.queued && anyLocal(r.open) {
				if hold, err = HoldInterface(loopbackIndex); err != nil {
					return err
				}
				continue // data may have moved since it was read
			}
			if !errors.Is(r.Err, taskinfo.ErrChanged) || try >= tries {
				return r.Err
			}
		}
	})
	return s, hold, err
}

// anyLocal reports whether one of the connections of a namespace has its peer in that namespace.
func anyLocal(connections []endpoints) bool {
	own := map[netip.Addr]bool{}
	for _, e := range connections {
		own[e.Local.Addr()] = true
	}
	return slices.ContainsFunc(connections, func(e endpoints) bool {
		return own[e.Remote.Addr()] || e.Remote.Addr().IsLoopback()
	})
}

// reader reads the TCP sockets of the current network namespace.
type reader struct {
	*taskinfo.View
	net    uint64         // address of the namespace
	places map[uint64]int // address of an unaccepted socket -> its place in the queues, from 1
	busy   bool
	open   []endpoints // of the connections that have a struct tcp_sock, without Device
	queued bool        // one of them has data or a FIN that its peer has not acknowledged
}

// maxEntries ends the walk of a list or tree that has changed into a cycle.
const maxEntries = 1 << 20

// all writes the data of the connections to spool, unless that is nil.
func (r *reader) all(spool *os.File) *state {
	var sockets []uint64
	r.net, sockets = r.TCPSockets()
	for _, at := range sockets {
		if r.Follow(at, "sock_common.skc_state") == unix.BPF_TCP_LISTEN {
			r.listener(at)
		}
	}
	slices.SortStableFunc(sockets, func(a, b uint64) int { return cmp.Compare(r.places[a], r.places[b]) })
	s := &state{file: spool}
	total := 0
	repeats := 0
	for _, at := range sockets {
		c, pieces := r.socket(at)
		if c.Stage == "" || r.Err != nil {
			continue
		}
		if c.Stage == unacknowledged {
			repeats++
			if repeats > maxRepeats {
				continue
			}
		}
		tooLarge := total+int(c.Size) > maxData || c.Size > maxOwnData
		if tooLarge || len(s.Connections) == maxConnections {
			r.Fail(runtime.UnsupportedError(fmt.Sprintf("closed and unaccepted connections are more than %d, or hold "+
				"more than %d MiB each or %d MiB in all; try again later",
				maxConnections, maxOwnData>>20, maxData>>20)))
			break
		}
		data := r.gather(pieces, c.Size)
		// Memory that the socket refers to both before and after the copy was not freed in between.
		if again, same := r.socket(at); !reflect.DeepEqual(c, again) || !slices.Equal(pieces, same) {
			r.Fail(taskinfo.ErrChanged)
		}
		if spool != nil {
			_, err := spool.WriteAt(data, int64(total))
			r.Fail(err)
		}
		total += len(data)
		if c.Timestamps {
			c.Clock = r.clock(at)
		}
		s.Connections = append(s.Connections, c)
	}
	s.Busy = r.busy
	return s
}

// listener records the order of a listener's queue.
func (r *reader) listener(at uint64) {
	request := r.Follow(at, "inet_connection_sock.icsk_accept_queue.rskq_accept_head")
	for n := 0; request != 0 && n < maxEntries; n++ {
		r.places[r.Follow(request, "request_sock.sk")] = len(r.places) + 1
		request = r.Follow(request, "request_sock.dl_next")
	}
}

// socket describes a connection and where its data is. The stage is empty if there is nothing to keep.
func (r *reader) socket(at uint64) (c connection, pieces []piece) {
	common := r.Load("sock_common", at)
	if common.Get("sock_common.skc_net") != r.net || common.Get("sock_common.skc_refcnt") == 0 {
		r.Fail(taskinfo.ErrChanged)
	}
	switch common.Get("sock_common.skc_state") {
	case unix.BPF_TCP_LISTEN:
	case unix.BPF_TCP_CLOSE:
		r.Fail(taskinfo.ErrChanged) // another socket may have taken its place
	case unix.BPF_TCP_NEW_SYN_RECV:
		// The request of a listener that was closed stays until its next timer.
		if listener := common.Get("sock_common.skc_listener"); r.Follow(listener,
			"sock_common.skc_state") == unix.BPF_TCP_LISTEN {
			c = request(r.Load("tcp_request_sock", at))
		}
	case unix.BPF_TCP_TIME_WAIT:
		if r.Follow(at, "inet_timewait_sock.tw_substate") == unix.BPF_TCP_FIN_WAIT2 {
			c.Stage = finished
			c.Send = uint32(common.Get("sock_common.skc_tw_snd_nxt")) - 1
			c.Receive = uint32(common.Get("sock_common.skc_tw_rcv_nxt"))
		}
	default:
		c, pieces = r.full(at)
		if r.Err == nil { // otherwise the memory may belong to another socket
			r.open = append(r.open, addresses(common))
		}
	}
	if c.Stage != "" {
		c.endpoints = r.endpoints(common)
	}
	return c, pieces
}

func addresses(o taskinfo.Object) (e endpoints) {
	local, _ := netip.AddrFromSlice(o.Bytes("sock_common.skc_rcv_saddr"))
	remote, _ := netip.AddrFromSlice(o.Bytes("sock_common.skc_daddr"))
	if o.Get("sock_common.skc_family") == unix.AF_INET6 {
		local, _ = netip.AddrFromSlice(o.Bytes("sock_common.skc_v6_rcv_saddr"))
		remote, _ = netip.AddrFromSlice(o.Bytes("sock_common.skc_v6_daddr"))
	}
	e.Local = netip.AddrPortFrom(local.Unmap(), uint16(o.Get("sock_common.skc_num")))
	e.Remote = netip.AddrPortFrom(remote.Unmap(), binary.BigEndian.Uint16(o.Bytes("sock_common.skc_dport")))
	return e
}

func (r *reader) endpoints(o taskinfo.Object) endpoints {
	e := addresses(o)
	if index := int(o.Get("sock_common.skc_bound_dev_if")); index != 0 {
		if device, err := net.InterfaceByIndex(index); err == nil { // otherwise it was deleted
			e.Device = device.Name
		}
	}
	return e
}

func request(o taskinfo.Object) connection {
	return connection{
		Stage: halfOpen, Send: uint32(o.Get("tcp_request_sock.snt_isn")) + 1,
		Receive:    uint32(o.Get("tcp_request_sock.rcv_isn")) + 1,
		Unanswered: o.Get("request_sock.num_retrans") > 0 && o.Get("inet_request_sock.acked") == 0,
		options: options{
			MSS: uint16(o.Get("request_sock.mss")), SACK: o.Get("inet_request_sock.sack_ok") != 0,
			Scaling:   o.Get("inet_request_sock.wscale_ok") != 0,
			PeerScale: uint8(o.Get("inet_request_sock.snd_wscale")),
			OwnScale:  uint8(o.Get("inet_request_sock.rcv_wscale")),
		},
	}
}

// full describes a socket that has a struct tcp_sock.
func (r *reader) full(at uint64) (c connection, pieces []piece) {
	o := r.Load("tcp_sock", at)
	get := func(member string) uint32 { return uint32(o.Get("tcp_sock." + member)) }
	tcpState := o.Get("sock_common.skc_state")
	hasDescriptor := o.Get("sock.sk_socket") != 0
	sent := get("snd_nxt") - get("snd_una")
	queued := get("write_seq") != get("snd_una")
	r.queued = r.queued || queued
	if hasDescriptor {
		r.busy = r.busy || tcpState != unix.BPF_TCP_ESTABLISHED || queued
		canSend := tcpState == unix.BPF_TCP_ESTABLISHED || tcpState == unix.BPF_TCP_CLOSE_WAIT
		if sent == 0 || !canSend {
			return c, nil
		}
	}
	c.Offered = uint16(min(get("rcv_wnd")>>get("rx_opt.rcv_wscale"), 65535))
	c.Send = get("snd_una")
	c.Receive = get("rcv_nxt")
	c.Window = get("snd_wnd")
	c.options = options{
		MSS: uint16(get("rx_opt.mss_clamp")), SACK: get("rx_opt.sack_ok") != 0, Scaling: get("rx_opt.wscale_ok") != 0,
		PeerScale: uint8(get("rx_opt.snd_wscale")), OwnScale: uint8(get("rx_opt.rcv_wscale")),
	}
	switch tcpState {
	case unix.BPF_TCP_CLOSE_WAIT, unix.BPF_TCP_CLOSING, unix.BPF_TCP_LAST_ACK:
		c.PeerFIN = true
		c.Receive--
	}
	q := queue{View: r.View, start: c.Send}
	if hasDescriptor {
		c.Stage = unacknowledged
		c.Size = min(sent, maxRepeated)
		c.Sent = min(sent, maxRepeated)
		q.tree(o.Get("sock.tcp_rtx_queue"))
		return c, q.pieces
	}
	switch tcpState {
	case unix.BPF_TCP_ESTABLISHED, unix.BPF_TCP_CLOSE_WAIT, unix.BPF_TCP_SYN_RECV: // the last with TCP Fast Open
		c.Stage = unaccepted
		c.Size = c.Receive - get("copied_seq")
		c.Receive = get("copied_seq")
		q.start = c.Receive
		q.list(at + r.Offset("sock.sk_receive_queue"))
		if get("urg_data") != 0 {
			r.Fail(runtime.UnsupportedError("a connection that is not accepted yet has urgent data; try again later"))
		}
	case unix.BPF_TCP_FIN_WAIT2:
		c.Stage = finished
		c.Send = c.Send - 1
	default:
		c.Stage = closed
		c.Size = get("write_seq") - 1 - c.Send
		c.Sent = sent
		c.Timestamps = get("rx_opt.tstamp_ok") != 0
		q.tree(o.Get("sock.tcp_rtx_queue"))
		q.list(at + r.Offset("sock.sk_write_queue"))
		if int32(get("snd_up")-c.Send) > 0 {
			r.Fail(runtime.UnsupportedError("a closed connection has urgent data to send; try again later"))
		}
	}
	if int32(c.Size) < 0 {
		r.Fail(taskinfo.ErrChanged)
	}
	return c, q.pieces
}

// clock returns a value for TCP_TIMESTAMP that is not before any timestamp that the socket has sent. Its lowest bit
// selects microseconds as the unit.
func (r *reader) clock(at uint64) uint32 {
	offset := uint32(r.Follow(at, "tcp_sock.tsoffset"))
	if r.Has("tcp_sock.tcp_usec_ts") && r.Follow(at, "tcp_sock.tcp_usec_ts") != 0 {
		return (uint32(r.Clock()/1e3) + offset + 2) | 1
	}
	return (uint32(r.Clock()/1e6) + offset + 2) &^ 1
}

// gather copies size bytes of a stream from its pieces, which may overlap.
func (r *reader) gather(pieces []piece, size uint32) []byte {
	data := make([]byte, size)
	done := int64(0)
	for _, p := range pieces {
		if end := min(p.position+p.size, int64(size)); p.position <= done && done < end {
			r.Copy(data[done:end], p.address+uint64(done-p.position))
			done = end
		}
	}
	if done != int64(size) {
		r.Fail(taskinfo.ErrChanged)
	}
	return data
}

// piece is contiguous kernel memory that holds a part of a stream.
type piece struct {
	address        uint64
	position, size int64
}

// queue collects the pieces of a stream from socket buffers.
type queue struct {
	*taskinfo.View
	start   uint32 // the sequence number at position 0
	pieces  []piece
	entries int
}

func (q *queue) more() bool {
	if q.entries++; q.entries > maxEntries {
		q.Fail(taskinfo.ErrChanged)
	}
	return q.Err == nil
}

// list adds the buffers of a struct sk_buff_head.
func (q *queue) list(head uint64) {
	for at := q.Follow(head, "sk_buff.next"); at != head && q.more(); at = q.Follow(at, "sk_buff.next") {
		q.segment(at)
	}
}

// tree adds the buffers of a red-black tree in order.
func (q *queue) tree(node uint64) {
	for ; node != 0 && q.more(); node = q.Follow(node, "rb_node.rb_right") {
		q.tree(q.Follow(node, "rb_node.rb_left"))
		q.segment(node - q.Offset("sk_buff.rbnode"))
	}
}

func (q *queue) segment(at uint64) {
	sequence := uint32(q.Follow(at+q.Offset("sk_buff.cb"), "tcp_skb_cb.seq"))
	q.buffer(at, int64(int32(sequence-q.start)))
}

// buffer adds the linear part, the pages and the chained buffers of a struct sk_buff. It returns the next position.
func (q *queue) buffer(at uint64, position int64) int64 {
	chain := q.BufferPieces(at, func(address, size uint64) {
		q.pieces = append(q.pieces, piece{address, position, int64(size)})
		position += int64(size)
	})
	for next := chain; next != 0 && q.more(); next = q.Follow(next, "sk_buff.next") {
		position = q.buffer(next, position)
	}
	return position
}
