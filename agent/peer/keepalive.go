package peer

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// deadPeerTimeout is how long a peer may be unreachable before its connections fail. A host that loses power sends no
// RST.
const deadPeerTimeout = 6 * time.Second

// watchConn makes conn fail once its peer has been unreachable for the given time, without limiting slow responses.
// Keepalives only cover idle connections: the kernel retransmits unacknowledged data for 15 minutes. TCP_USER_TIMEOUT
// would also close a connection to a live peer that stops reading, such as an exec session with paused output. So
// watchConn polls TCP_INFO for acknowledgements.
func watchConn(conn net.Conn, timeout time.Duration) error {
	tcp := tcpOf(conn)
	if tcp == nil {
		return nil
	}
	interval := timeout / 6
	err := tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: interval, Interval: interval, Count: 5})
	raw, rawErr := tcp.SyscallConn()
	if err = errors.Join(err, rawErr); err != nil {
		return fmt.Errorf("failed to enable TCP keepalives: %w", err)
	}
	go func() {
		for pause := timeout; ; {
			time.Sleep(wait.Aligned(pause))
			var info *unix.TCPInfo
			var infoErr error
			err := raw.Control(func(fd uintptr) {
				info, infoErr = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			})
			if err != nil || infoErr != nil {
				return // the connection is closed
			}
			if unacknowledged(info, timeout) {
				_ = tcp.SetDeadline(time.Unix(1, 0)) // pending reads and writes time out
				return
			}
			pause = max(interval, timeout-time.Duration(info.Last_ack_recv)*time.Millisecond)
		}
	}()
	return nil
}

// unacknowledged reports whether retransmitted data or several window probes have had no ACK for the given time. A live
// peer with a zero window answers its probes, so it does not match.
func unacknowledged(i *unix.TCPInfo, timeout time.Duration) bool {
	retransmits := i.Unacked > 0 && i.Retransmits > 0
	unanswered := retransmits || i.Probes > 2
	return unanswered && time.Duration(i.Last_ack_recv)*time.Millisecond >= timeout
}

// SetUserTimeout sets TCP_USER_TIMEOUT, so that the kernel closes a migration stream that stalls for any reason.
func SetUserTimeout(conn net.Conn) error {
	tcp := tcpOf(conn)
	if tcp == nil {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return fmt.Errorf("failed to set up the migration stream: %w", err)
	}
	ctlErr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT,
			int(deadPeerTimeout/time.Millisecond))
	})
	if err = errors.Join(os.NewSyscallError("setsockopt", err), ctlErr); err != nil {
		return fmt.Errorf("failed to set up the migration stream: %w", err)
	}
	return nil
}

// tcpOf returns the TCP connection under conn, or nil.
func tcpOf(conn net.Conn) *net.TCPConn {
	if outer, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return tcpOf(outer.NetConn())
	}
	tcp, _ := conn.(*net.TCPConn)
	return tcp
}
