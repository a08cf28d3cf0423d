package tcp

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

const lostDevice = "it has a socket that is bound to an interface that no longer exists"

// lastingObstacle describes the state of an IP or packet socket that no system call can set, or returns "". O is the
// struct sock at the address at.
func lastingObstacle(fd int, v *taskinfo.View, at uint64, o taskinfo.Object) string {
	family := o.Get("sock_common.skc_family")
	numbersTimestamps := o.Get("sock.sk_tsflags")&unix.SOF_TIMESTAMPING_OPT_ID != 0
	hasCounted := o.Get("sock.sk_tskey") != 0 || o.Get("sock.sk_type") == unix.SOCK_STREAM
	switch {
	case o.Get("sock.sk_zckey") != 0:
		return "it has sent with MSG_ZEROCOPY, and the numbers of its notifications would start again"
	case numbersTimestamps && hasCounted:
		return "it numbers its timestamps with SOF_TIMESTAMPING_OPT_ID, and the numbers would start again"
	case o.Get("sock_common.skc_bound_dev_if") != 0 && hasLostDevice(fd):
		return lostDevice
	case family == unix.AF_PACKET:
		return packetObstacle(v, at)
	case v.Has("sock.sk_policy") && !isZero(o.Bytes("sock.sk_policy")):
		return "it has a socket with its own IPsec policy, which a checkpoint would drop"
	case family == unix.AF_INET6 && flowLabels(v, at) != 0:
		return "it has leased an IPv6 flow label, which a checkpoint would drop"
	}
	return ""
}

func hasLostDevice(fd int) bool {
	_, err := unix.GetsockoptString(fd, unix.SOL_SOCKET, unix.SO_BINDTODEVICE)
	return err == unix.ENODEV
}

// flowLabels returns the address of a socket's list of leases. Newer kernels have moved it to struct inet_sock.
func flowLabels(v *taskinfo.View, at uint64) uint64 {
	if v.Has("inet_sock.ipv6_fl_list") {
		return v.Follow(at, "inet_sock.ipv6_fl_list")
	}
	return v.Follow(at, "inet_sock.pinet6", "ipv6_pinfo.ipv6_fl_list")
}

// packetObstacle inspects a packet socket. CRIU creates its rings empty, with the kernel at their first frame, while
// the program would continue at its own position.
func packetObstacle(v *taskinfo.View, at uint64) string {
	o := v.Load("packet_sock", at)
	if int32(o.Get("packet_sock.ifindex")) < 0 {
		return lostDevice
	}
	if fanout := o.Get("packet_sock.fanout"); fanout != 0 {
		mode := v.Follow(fanout, "packet_fanout.type")
		if mode == unix.PACKET_FANOUT_CBPF || mode == unix.PACKET_FANOUT_EBPF {
			return "it distributes packets with a BPF program (PACKET_FANOUT), which a checkpoint would drop"
		}
	}
	if o.Get("packet_sock.mapped") == 0 {
		return ""
	}
	received := hasUsedFrame(v, o, "packet_sock.rx_ring")
	if o.Get("packet_sock.tp_version") == unix.TPACKET_V3 { // the kernel writes the header of the first block at once
		const second = 2
		blocks := at + v.Offset("packet_sock.rx_ring.prb_bdqc")
		received = v.Follow(blocks, "tpacket_kbdq_core.knxt_seq_num") > second
	}
	if received || hasUsedFrame(v, o, "packet_sock.tx_ring") {
		return "it captures or sends packets through a ring, as tcpdump does, and would lose its place in the ring"
	}
	return ""
}

// hasUsedFrame reports whether the kernel or the program has written to the first frame of a ring.
func hasUsedFrame(v *taskinfo.View, socket taskinfo.Object, ring string) bool {
	blocks := socket.Get(ring + ".pg_vec")
	if blocks == 0 {
		return false
	}
	const inspected = 4096 // bytes
	frame := make([]byte, min(socket.Get(ring+".frame_size"), inspected))
	v.Copy(frame, v.Follow(blocks, "pgv.buffer"))
	return !isZero(frame)
}

func isZero(b []byte) bool { return !slices.ContainsFunc(b, func(c byte) bool { return c != 0 }) }
