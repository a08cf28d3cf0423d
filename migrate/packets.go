package migrate

import (
	"encoding/binary"
	"errors"

	"github.com/vzcluster/vzcluster/migrate/wire"
)

// bufferPackets starts to buffer the packets that open connections. Without a buffer, senders would have to wait for
// their retransmission timers.
func (m *outgoing) bufferPackets() {
	if m.Host.Packets == nil {
		return
	}
	held, err := m.Host.Packets.Hold(m.spec)
	if err != nil {
		m.Log.Warn("failed to buffer packets during the downtime", "container", m.spec.ID, "error", err)
		return
	}
	m.packets = held
}

// bufferAllPackets buffers all packets from now on. The container's ports must be closed.
func (m *outgoing) bufferAllPackets() {
	if m.packets == nil {
		return
	}
	if err := m.packets.HoldAll(); err != nil {
		m.Log.Warn("failed to buffer packets during the downtime", "container", m.spec.ID, "error", err)
	}
}

// sendBuffered sends the buffered packets once the target's copy is connected.
func (m *outgoing) sendBuffered() error {
	if !m.live {
		return nil
	}
	var packets [][]byte
	if m.packets != nil {
		packets = m.packets.Take()
	}
	return sendPackets(m.s, packets)
}

// sendPackets sends packets, followed by an empty message.
func sendPackets(s *wire.Stream, packets [][]byte) error {
	var body []byte
	for _, f := range packets {
		if len(f) > wire.MaxFrame/4 {
			continue // larger than any MTU
		}
		if len(body)+4+len(f) > wire.MaxFrame {
			if err := s.WriteFrame(msgPackets, body); err != nil {
				return err
			}
			body = body[:0]
		}
		body = append(binary.BigEndian.AppendUint32(body, uint32(len(f))), f...)
	}
	if len(body) > 0 {
		if err := s.WriteFrame(msgPackets, body); err != nil {
			return err
		}
	}
	return s.SendRaw(msgPackets, nil)
}

// maxPacketMessages limits the number of messages with buffered packets.
const maxPacketMessages = 16

// replay delivers the source's buffered packets to the resumed copy. After a failure, senders just retransmit.
func (a *incoming) replay() {
	for range maxPacketMessages {
		k, body, err := a.s.Receive()
		if err == nil && k != msgPackets {
			err = errors.New("expected buffered packets")
		}
		if err == nil && len(body) == 0 {
			return
		}
		var packets [][]byte
		if err == nil {
			packets, err = splitPackets(body)
		}
		if a.Host.Packets != nil && err == nil {
			err = a.Host.Packets.Replay(a.spec, packets)
		}
		if err != nil {
			a.Log.Warn("failed to replay buffered packets", "container", a.spec.ID, "error", err)
		}
		if packets == nil {
			return // the stream is unusable
		}
	}
}

func splitPackets(body []byte) ([][]byte, error) {
	packets := [][]byte{}
	for len(body) > 0 {
		if len(body) < 4 {
			return nil, errors.New("a buffered packet is truncated")
		}
		n := binary.BigEndian.Uint32(body)
		if body = body[4:]; uint64(n) > uint64(len(body)) {
			return nil, errors.New("a buffered packet is truncated")
		}
		packets = append(packets, body[:n])
		body = body[n:]
	}
	return packets, nil
}
