package migrate

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
)

// Kind identifies the content of a frame.
type kind byte

const (
	msgHello       kind = iota + 1 // source: helloMsg
	msgReady                       // target: readyMsg; the operation is valid and nothing blocks it
	msgClock                       // source: clock probe; target: clockMsg
	msgPass                        // source: passMsg, then the chunks of one disk pass
	msgPassDone                    // target: doneMsg
	msgPrepare                     // source
	msgPrepared                    // target: preparedMsg
	msgImage                       // source: imageMsg, then the chunks of the file
	msgRestore                     // source: all images were sent
	msgAllow                       // source: the container is still frozen; the target may commit
	msgResumed                     // target: resumedMsg
	msgDone                        // target: finishedMsg; the source's copy is no longer needed
	msgError                       // either side: the reason for a failure; always the last frame
	msgChunk                       // part of a bulk transfer; an empty chunk ends it
	msgPackets                     // source: packets buffered during the downtime; an empty frame ends them
	msgMemory                      // source: passMsg, then the chunks of one memory pass
	msgFetch                       // target: fetchMsg; the template must be fetched first
	msgSnapshots                   // source: chunks of snapshots and suspended memory follow
	msgPageRequest                 // target: memory.PageRequest, in post-copy
	msgPages                       // source: the requested pages
	msgComplete                    // target: post-copy has fetched all memory
	msgReconnect                   // source: reconnectMsg; a new connection for post-copy
)

// MaxFrame is the largest frame body in bytes. It limits what a peer can make this host allocate.
const maxFrame = 1 << 20

type helloMsg struct {
	Version   int     `json:"version"`
	Operation string  `json:"operation"`
	Source    *Offer  `json:"source,omitempty"`
	Disks     []int64 `json:"disks"` // sizes in bytes of the layer's image and of the operation's volumes
}

// readyMsg is followed by chunks with the checksums of the disk blocks that the target already has.
type readyMsg struct {
	KeepsIdentity bool `json:"keeps_identity"` // the files will have the source's device numbers
}

// fetchMsg announces that the target must fetch the container's template first.
type fetchMsg struct {
	Size int64 `json:"size"` // bytes
}

type clockMsg struct {
	Clock int64 `json:"clock"` // the target's, in Unix nanoseconds
}

type preparedMsg struct {
	Cached bool `json:"cached,omitempty"` // hashes of the target's cached memory follow
}

type passMsg struct {
	Last bool `json:"last"` // the container is frozen; the target does not reply
}

type doneMsg struct {
	Bytes int64 `json:"bytes"`
}

type finishedMsg struct {
	OOMKills int64 `json:"oom_kills,omitempty"` // in the container since it arrived
}

type imageMsg struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

type resumedMsg struct {
	Clock  int64   `json:"clock"`  // end of the downtime, in the target's Unix nanoseconds
	Phases []phase `json:"phases"` // of the target
}

type phase struct {
	Name string  `json:"name"`
	MS   float64 `json:"ms"`
}

// reconnectMsg opens a connection that replaces one that broke during post-copy.
type reconnectMsg struct {
	Version   int    `json:"version"`
	Operation string `json:"operation"`
}

type errorMsg struct {
	Text string `json:"text"`
}

// Stream carries the frames of one migration. A frame has a one-byte kind, a four-byte length and a body.
type stream struct {
	r     *bufio.Reader
	w     *bufio.Writer
	Bytes int64 // bulk data transferred

	out        sync.Mutex   // guards w: page requests and replies are sent concurrently
	queue      chan message // messages that Divert has read; nil before Divert
	copyBuffer []byte       // reused for images: allocating per file would cost more than copying small ones
	OnSend     func(n int)  // called with the size of each chunk sent; may be nil
}

// bufferSize is small because every migration allocates new buffers, and large writes bypass them.
const bufferSize = 32 << 10

func newStream(c io.ReadWriter) *stream {
	return &stream{r: bufio.NewReaderSize(c, bufferSize), w: bufio.NewWriterSize(c, bufferSize), copyBuffer: make([]byte, bufferSize)}
}

func (s *stream) WriteFrame(k kind, body []byte) error {
	s.out.Lock()
	defer s.out.Unlock()
	return s.write(k, body)
}

func (s *stream) write(k kind, body []byte) error {
	var head [5]byte
	head[0] = byte(k)
	binary.BigEndian.PutUint32(head[1:], uint32(len(body)))
	if _, err := s.w.Write(head[:]); err != nil {
		return &lostError{"failed to write to the other host", err}
	}
	if _, err := s.w.Write(body); err != nil {
		return &lostError{"failed to write to the other host", err}
	}
	return nil
}

// Send sends v as JSON and flushes the stream.
func (s *stream) Send(k kind, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("failed to write to the other host: %w", err)
	}
	return s.SendRaw(k, body)
}

// SendRaw sends a frame and flushes the stream.
func (s *stream) SendRaw(k kind, body []byte) error {
	s.out.Lock()
	defer s.out.Unlock()
	if err := s.write(k, body); err != nil {
		return err
	}
	if err := s.w.Flush(); err != nil {
		return &lostError{"failed to write to the other host", err}
	}
	return nil
}

// message is a frame that was read, or the error that ended the stream.
type message struct {
	kind kind
	body []byte
	err  error
}

// maxQueued limits the messages that wait for Receive. Most of them are buffered packets.
const maxQueued = 4 * maxPacketMessages

// Divert starts reading in the background. It passes frames of kind one to take, and queues the others for Receive. It
// calls lost when reading ends.
func (s *stream) Divert(one kind, take func(body []byte) error, lost func(error)) {
	aside := make(chan message, maxQueued)
	s.queue = aside
	go func() {
		for {
			k, body, err := s.read()
			switch {
			case err == nil && k == one:
				err = take(body)
			case err == nil && len(aside) < maxQueued-1:
				aside <- message{kind: k, body: body}
			case err == nil:
				err = errors.New("the other host sent too many messages")
			}
			if err != nil {
				aside <- message{err: err}
				close(aside)
				lost(err)
				return
			}
		}
	}()
}

func (s *stream) Receive() (kind, []byte, error) {
	if s.queue == nil {
		return s.read()
	}
	l, ok := <-s.queue
	if !ok {
		return 0, nil, &lostError{"the other host closed the connection", io.ErrUnexpectedEOF}
	}
	return l.kind, l.body, l.err
}

func (s *stream) read() (kind, []byte, error) {
	var head [5]byte
	if _, err := io.ReadFull(s.r, head[:]); err != nil {
		return 0, nil, &lostError{"the other host closed the connection", err}
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxFrame {
		return 0, nil, fmt.Errorf("the other host sent a frame of %d bytes; the limit is %d", n, maxFrame)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(s.r, body); err != nil {
		return 0, nil, &lostError{"the other host closed the connection", err}
	}
	return kind(head[0]), body, nil
}

// ConnError reports that the connection failed.
type lostError struct {
	what string
	err  error
}

func (e *lostError) Error() string { return e.what + ": " + e.err.Error() }
func (e *lostError) Unwrap() error { return e.err }

// RemoteError is an error that the other host has reported.
type remoteError struct{ host, text string }

func (e *remoteError) Error() string { return e.host + ": " + e.text }

// Expect receives the next message and decodes it like Decode.
func (s *stream) Expect(want kind, v any, peer string) error {
	k, body, err := s.Receive()
	if err != nil {
		return err
	}
	return s.Decode(k, body, want, v, peer)
}

// Decode checks that a frame is of kind want and decodes its body into v, which may be nil. An Error frame becomes a
// RemoteError.
func (s *stream) Decode(k kind, body []byte, want kind, v any, peer string) error {
	if k == msgError {
		var m errorMsg
		if err := json.Unmarshal(body, &m); err != nil {
			return fmt.Errorf("failed to decode the error that %s sent: %w", peer, err)
		}
		return &remoteError{peer, m.Text}
	}
	if k != want {
		return fmt.Errorf("%s sent message %d, expected %d", peer, k, want)
	}
	if v == nil {
		return nil
	}
	if err := json.Unmarshal(body, v); err != nil {
		return fmt.Errorf("failed to decode a message from %s: %w", peer, err)
	}
	return nil
}

// BulkWriter sends data as chunks. Close ends the transfer.
type bulkWriter struct{ s *stream }

func (b bulkWriter) Write(p []byte) (int, error) {
	for done := 0; done < len(p); {
		n := min(len(p)-done, maxFrame)
		if err := b.s.WriteFrame(msgChunk, p[done:done+n]); err != nil {
			return done, err
		}
		done += n
		b.s.Bytes += int64(n)
		if b.s.OnSend != nil {
			b.s.OnSend(n)
		}
	}
	return len(p), nil
}

func (b bulkWriter) Close() error {
	return b.s.SendRaw(msgChunk, nil)
}

// BulkReader reads the chunks of one transfer.
type bulkReader struct {
	s    *stream
	left int
	end  bool
}

func (b *bulkReader) Read(p []byte) (int, error) {
	for b.left == 0 {
		if b.end {
			return 0, io.EOF
		}
		var head [5]byte
		if _, err := io.ReadFull(b.s.r, head[:]); err != nil {
			return 0, &lostError{"the other host closed the connection", io.ErrUnexpectedEOF}
		}
		n := binary.BigEndian.Uint32(head[1:])
		if kind(head[0]) != msgChunk || n > maxFrame {
			return 0, fmt.Errorf("the other host interrupted a transfer with message %d", head[0])
		}
		b.left, b.end = int(n), n == 0
	}
	n, err := b.s.r.Read(p[:min(len(p), b.left)])
	b.left -= n
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// Drain discards the rest of the transfer.
func (b *bulkReader) Drain() error {
	_, err := io.Copy(io.Discard, b)
	return err
}
