package flows

import (
	"errors"
	"maps"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// Signal acts on TCP connections of the current network namespace. It resets both ends of those that map to true. For
// the others it sends keepalives until the peer answers, which is an acknowledgement only if it has the connection. It
// gives up on a silent end or peer after about two seconds.
func Signal(resets map[runtime.FlowEnd]bool) error {
	pending := maps.Clone(resets)
	return withSockets(0, func(s sender) error {
		answers, err := capture(beyondLoopback)
		if err != nil {
			return err
		}
		defer func() { go answers.Close() }() // it waits for an RCU grace period
		for range rounds {
			if err := s.signalRound(answers, pending); !errors.Is(err, os.ErrDeadlineExceeded) {
				return err
			}
		}
		return nil // the container drops the probes, or a peer is silent
	})
}

// signalRound probes the pending ends for their sequence numbers. It removes those that are closed or reset, and those
// whose peer has answered. A keepalive can be lost, and a Linux peer ignores one within 500 ms of its last answer.
func (s sender) signalRound(answers *os.File, pending map[runtime.FlowEnd]bool) error {
	for e := range pending {
		s.probe(e)
	}
	if err := answers.SetReadDeadline(time.Now().Add(roundTime + time.Duration(len(pending))*perEnd)); err != nil {
		return err
	}
	asked := map[runtime.FlowEnd]bool{}
	b := make([]byte, maxCaptured)
	for len(pending) > 0 {
		n, err := answers.Read(b)
		if err != nil {
			return err
		}
		ip, _ := packet.ParseIP(b[:n])
		got, _ := ip.TCP()
		source := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: got.From, To: got.To}
		destination := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: got.To, To: got.From}
		if resets := pending[destination]; !resets { // the segment may be a peer's answer
			delete(pending, destination)
		}
		resets, wanted := pending[source]
		switch {
		case !wanted:
		case got.Flags&packet.RST != 0:
			delete(pending, source)
		case resets:
			delete(pending, source)
			s.send(source, packet.RST, got.Ack, 0)
			s.send(destination, packet.RST, got.Sequence, 0)
		case !asked[source]:
			asked[source] = true
			// The number must precede any data that the peer has missed, but a NAT may drop one that is too old.
			for _, back := range []uint32{1, 1 << 13, 1 << 26} {
				s.send(destination, packet.ACK, got.Sequence-back, got.Ack)
			}
		}
	}
	return nil
}

// perEnd is the time for the answer of one end.
const perEnd = 50 * time.Microsecond
