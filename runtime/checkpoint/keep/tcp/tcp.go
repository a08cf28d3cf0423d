// Package tcp keeps the TCP state of a container that CRIU does not see. CRIU saves the sockets that have a
// descriptor. The kernel also holds connections whose socket was closed before the peer had all data, connections that
// no process has accepted, and handshakes in progress. Save reads them from the kernel's memory without changing them,
// and a Restore recreates them in the new network namespace. Inspect reports what is pending on a socket that does have
// a descriptor. A SYNHold empties the queues of listeners on kernels that cannot restore them.
//
// The one rule for callers: the container must be frozen, with its ports closed, during Save and a Restore.
package tcp

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// stateImage has one line of JSON, followed by the data of all connections.
var stateImage = checkpoint.File[*state]{
	Name:     "vz-inflight.img",
	Limit:    checkpoint.Unlimited,
	Required: true,
	Encoding: checkpoint.Encoding[*state]{Encode: writeState, Decode: readState},
}

// imageOf returns the image for the network namespace of the process that has this ID in its container.
func imageOf(member int) checkpoint.File[*state] {
	image := stateImage
	if member > 1 {
		image.Name = fmt.Sprintf("vz-inflight-%d.img", member)
	}
	return image
}

// The limits of a dump. Only the data of one connection is in memory at a time.
const (
	maxData        = 1 << 30  // bytes of all connections together
	maxOwnData     = 32 << 20 // bytes of one connection
	maxConnections = 40_000
	maxRepeats     = 10_000 // unacknowledged connections; further ones wait for their timers
)

// maxFields limits the JSON fields of all connections together. It allows about 130,000 connections.
const maxFields = 1 << 21

// stage says why a connection has no descriptor.
type stage string

const (
	halfOpen   stage = "half-open"  // the listener waits for the peer's ACK, or for data with TCP_DEFER_ACCEPT
	unaccepted stage = "unaccepted" // it is in the queue of a listener
	closed     stage = "closed"     // the peer has not acknowledged all data and the FIN
	finished   stage = "finished"   // the peer has acknowledged the FIN, but has not sent its own
	// CRIU restores an unacknowledged connection, which has a descriptor. Its data is only the start of what it has
	// sent.
	unacknowledged stage = "unacknowledged"
)

// state is the content of the image.
type state struct {
	// Busy says that a socket with a descriptor has something to send or is opening or closing.
	Busy        bool         `json:"busy,omitempty"`
	Connections []connection `json:"connections,omitempty"` // unaccepted ones in the order of their queues
	Reset       []Ends       `json:"reset,omitempty"`       // see Adapt

	file *os.File // holds the data of the connections
}

// connection is a TCP connection without a descriptor.
type connection struct {
	Stage stage `json:"stage"`
	endpoints
	// Send is the sequence number of the first byte or FIN that the peer has not acknowledged, or that of the FIN of a
	// finished connection. Receive is that of the first unread byte or FIN from the peer.
	Send    uint32 `json:"send"`
	Receive uint32 `json:"receive"`
	Size    uint32 `json:"size,omitempty"`     // of the data to send if it is closed, and of the unread data otherwise
	Sent    uint32 `json:"sent,omitempty"`     // how much of the data was transmitted; Size+1 includes the FIN
	PeerFIN bool   `json:"peer_fin,omitempty"` // the peer has sent its FIN
	Window  uint32 `json:"window,omitempty"`   // that the peer has offered, in bytes
	Offered uint16 `json:"offered,omitempty"`  // the window field of its own segments
	// Unanswered says that the listener has repeated its SYN-ACK, so the peer has probably not received one.
	Unanswered bool `json:"unanswered,omitempty"`
	options

	offset int64  // of the data in the file of the state
	data   []byte // nil except while the connection is restored
}

// endpoints identifies a connection.
type endpoints struct {
	Local  netip.AddrPort `json:"local"`
	Remote netip.AddrPort `json:"remote"`
	Device string         `json:"device,omitempty"` // the interface to which it is bound
}

func (e endpoints) String() string { return fmt.Sprintf("from %s to %s", e.Local, e.Remote) }

// options holds what the handshake has negotiated.
type options struct {
	MSS        uint16 `json:"mss,omitempty"`
	SACK       bool   `json:"sack,omitempty"`
	Scaling    bool   `json:"scaling,omitempty"`
	PeerScale  uint8  `json:"peer_scale,omitempty"`
	OwnScale   uint8  `json:"own_scale,omitempty"`
	Timestamps bool   `json:"timestamps,omitempty"`
	Clock      uint32 `json:"clock,omitempty"` // the argument of TCP_TIMESTAMP
}

func writeState(w io.Writer, s *state) error {
	if err := json.NewEncoder(w).Encode(s); err != nil {
		return err
	}
	var size int64
	for _, c := range s.Connections {
		size += int64(c.Size)
	}
	_, err := io.CopyN(w, io.NewSectionReader(s.file, 0, size), size)
	return err
}

// readState leaves the data in the file of a prepared state.
func readState(r io.Reader, s **state) error {
	const maxLine = 32 * maxFields // bytes
	line, err := bufio.NewReader(io.LimitReader(r, maxLine)).ReadBytes('\n')
	if err != nil {
		return err
	}
	info, err := (*s).file.Stat()
	if err != nil {
		return err
	}
	return (*s).decode(line, info.Size())
}

// decode validates the first line of an image of size bytes, which comes from another host.
func (s *state) decode(line []byte, size int64) error {
	if bytes.Count(line, []byte(",")) > maxFields { // each one may allocate a connection
		return errors.New("it has too many connections")
	}
	if err := json.Unmarshal(line, s); err != nil {
		return err
	}
	offset := int64(len(line))
	for i := range s.Connections {
		c := &s.Connections[i]
		const maxScale = 14
		known := slices.Contains([]stage{halfOpen, unaccepted, closed, finished, unacknowledged}, c.Stage)
		fits := int64(c.Size) <= min(size-offset, maxData)
		inRange := fits && c.Sent <= c.Size+1 && max(c.PeerScale, c.OwnScale) <= maxScale
		if !known || !c.valid() || !inRange {
			return fmt.Errorf("the connection %s is inconsistent", c.endpoints)
		}
		c.offset = offset
		offset += int64(c.Size)
	}
	if offset < size {
		return errors.New("it has data that belongs to no connection")
	}
	return nil
}

// read returns data of a connection.
func (s *state) read(offset int64, size uint32) ([]byte, error) {
	data := make([]byte, size)
	_, err := s.file.ReadAt(data, offset)
	return data, err
}

func (e endpoints) valid() bool {
	return e.Local.IsValid() && e.Remote.IsValid() && e.Local.Addr().Is4() == e.Remote.Addr().Is4()
}

// inNamespace runs f on a thread in a network namespace.
func inNamespace(ns *os.File, f func() error) error {
	return osthread.Run(func() error {
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("failed to enter a network namespace: %w", err)
		}
		return f()
	})
}

func namespaceOf(pid int) (*os.File, error) { return os.Open(fmt.Sprintf("/proc/%d/ns/net", pid)) }
