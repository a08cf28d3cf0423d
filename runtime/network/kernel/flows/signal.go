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
// the others it sends a keepalive, which the peer acknowledges only if it has the connection.
func Signal(resets map[runtime.FlowEnd]bool) error {
	pending := maps.Clone(resets)
	return withSockets(0, func(s sender) error {
		answers, err := capture(true)
		if err != nil {
			return err
		}
		defer func() { go answers.Close() }() // it waits for an RCU grace period
		for range rounds {
			if err := s.signalRound(answers, pending); !errors.Is(err, os.ErrDeadlineExceeded) {
				return err
			}
		}
		return nil // the container drops the probes
	})
}

// signalRound probes the pending ends for their sequence numbers, and removes those that answer.
func (s sender) signalRound(answers *os.File, pending map[runtime.FlowEnd]bool) error {
	for e := range pending {
		s.probe(e)
	}
	if err := answers.SetReadDeadline(time.Now().Add(roundTime + time.Duration(len(pending))*perEnd)); err != nil {
		return err
	}
	b := make([]byte, maxCaptured)
	for len(pending) > 0 {
		n, err := answers.Read(b)
		if err != nil {
			return err
		}
		ip, _ := packet.ParseIP(b[:n])
		got, _ := ip.TCP()
		end := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: got.From, To: got.To}
		peer := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: got.To, To: got.From}
		resets, wanted := pending[end]
		delete(pending, end)
		switch {
		case !wanted || got.Flags&packet.RST != 0:
		case resets:
			s.send(end, packet.RST, got.Ack, 0)
			s.send(peer, packet.RST, got.Sequence, 0)
		default:
			// The number must precede any data that the peer has missed, but a NAT may drop one that is too old.
			for _, back := range []uint32{1, 1 << 13, 1 << 26} {
				s.send(peer, packet.ACK, got.Sequence-back, got.Ack)
			}
		}
	}
	return nil
}

// perEnd is the time for the answer of one end.
const perEnd = 50 * time.Microsecond
