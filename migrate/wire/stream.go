// Package wire frames the messages and bulk transfers of a migration on one connection.
//
// It owns the frame format, its size limit, and the errors that tell a broken connection from a failure of the other
// host. It knows nothing about the meaning or the order of the messages.
//
// The one rule for callers: any goroutine may send a frame, but only one at a time may receive or send a bulk transfer.
package wire

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// Kind identifies the content of a frame.
type Kind byte

// Kinds that the stream itself uses. Callers number theirs from FirstKind.
const (
	kindError Kind = iota + 1 // the reason for a failure; always the last frame
	kindChunk                 // part of a bulk transfer; an empty chunk ends it
	FirstKind
)

// MaxFrame is the largest frame body in bytes. It limits what a peer can make this host allocate.
const MaxFrame = 1 << 20

type errorMsg struct {
	Text string `json:"text"`
}

// Stream carries the frames of one migration. A frame has a one-byte kind, a four-byte length and a body.
type Stream struct {
	r          io.Reader
	w          flusher
	conn       io.Writer
	compressed *compression.Writer // nil before Compress

	out        sync.Mutex   // guards w: page requests and replies are sent concurrently
	queue      chan message // messages that Divert has read; nil before Divert
	CopyBuffer []byte       // reused for images: allocating per file would cost more than copying small ones
	OnSend     func(n int)  // called with the size of each chunk, before compression; may be nil
}

// flusher is a writer with a buffer.
type flusher interface {
	io.Writer
	Flush() error
}

// bufferSize is small because every migration allocates new buffers, and large writes bypass them.
const bufferSize = 32 << 10

// New returns a Stream that uses c.
func New(c io.ReadWriter) *Stream {
	return &Stream{
		r: bufio.NewReaderSize(c, bufferSize), w: bufio.NewWriterSize(c, bufferSize), conn: c,
		CopyBuffer: make([]byte, bufferSize),
	}
}

// Compress sends all further frames in the format of package compression. Call it when the stream is flushed and not
// in use.
func (s *Stream) Compress() {
	s.compressed = compression.NewWriter(s.conn)
	s.w = s.compressed
}

// Decompress receives the frames that the other host sends after its Compress. Call it when the stream is not in use.
func (s *Stream) Decompress() { s.r = compression.NewReader(s.r) }

// Hurry prepares the stream for the downtime; see compression.Writer.Hurry.
func (s *Stream) Hurry(linkChanged bool) {
	if s.compressed != nil {
		s.compressed.Hurry(linkChanged)
	}
}

// Sent returns how many bytes the connection has taken since Compress.
func (s *Stream) Sent() int64 {
	if s.compressed == nil {
		return 0
	}
	return s.compressed.Sent()
}

// WriteFrame writes a frame without flushing the stream.
func (s *Stream) WriteFrame(k Kind, body []byte) error {
	s.out.Lock()
	defer s.out.Unlock()
	return s.write(k, body)
}

func (s *Stream) write(k Kind, body []byte) error {
	var head [5]byte
	head[0] = byte(k)
	binary.BigEndian.PutUint32(head[1:], uint32(len(body)))
	if _, err := s.w.Write(head[:]); err != nil {
		return &ConnError{"failed to write to the other host", err}
	}
	if _, err := s.w.Write(body); err != nil {
		return &ConnError{"failed to write to the other host", err}
	}
	return nil
}

// Send sends v as JSON and flushes the stream.
func (s *Stream) Send(k Kind, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("failed to write to the other host: %w", err)
	}
	return s.SendRaw(k, body)
}

// SendError tells the other host why this one has failed.
func (s *Stream) SendError(text string) error { return s.Send(kindError, errorMsg{text}) }

// SendRaw sends a frame and flushes the stream.
func (s *Stream) SendRaw(k Kind, body []byte) error {
	s.out.Lock()
	defer s.out.Unlock()
	if err := s.write(k, body); err != nil {
		return err
	}
	if err := s.w.Flush(); err != nil {
		return &ConnError{"failed to write to the other host", err}
	}
	return nil
}

// message is a frame that was read, or the error that ended the stream.
type message struct {
	kind Kind
	body []byte
	err  error
}

// maxQueued limits the messages that wait for Receive. A valid backlog is far shorter.
const maxQueued = 64

// Divert starts reading in the background. It passes frames of kind one to take, and queues the others for Receive. It
// calls lost when reading ends.
func (s *Stream) Divert(one Kind, take func(body []byte) error, lost func(error)) {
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

// WaitDiverted discards queued messages until the reader that Divert started has ended. Close the connection first.
func (s *Stream) WaitDiverted() {
	for range s.queue {
	}
}

// Receive returns the next frame.
func (s *Stream) Receive() (Kind, []byte, error) {
	if s.queue == nil {
		return s.read()
	}
	l, ok := <-s.queue
	if !ok {
		return 0, nil, &ConnError{"the other host closed the connection", io.ErrUnexpectedEOF}
	}
	return l.kind, l.body, l.err
}

func (s *Stream) read() (Kind, []byte, error) {
	var head [5]byte
	if _, err := io.ReadFull(s.r, head[:]); err != nil {
		return 0, nil, &ConnError{"the other host closed the connection", err}
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > MaxFrame {
		return 0, nil, fmt.Errorf("the other host sent a frame of %d bytes; the limit is %d", n, MaxFrame)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(s.r, body); err != nil {
		return 0, nil, &ConnError{"the other host closed the connection", err}
	}
	return Kind(head[0]), body, nil
}

// ConnError reports that the connection failed.
type ConnError struct {
	What string
	Err  error
}

func (e *ConnError) Error() string { return e.What + ": " + e.Err.Error() }
func (e *ConnError) Unwrap() error { return e.Err }

// RemoteError is an error that the other host has reported.
type RemoteError struct{ host, text string }

func (e *RemoteError) Error() string { return e.host + ": " + e.text }

// Expect receives the next message and decodes it like Decode.
func (s *Stream) Expect(want Kind, v any, peer string) error {
	k, body, err := s.Receive()
	if err != nil {
		return err
	}
	return s.Decode(k, body, want, v, peer)
}

// Decode checks that a frame is of kind want and decodes its body into v, which may be nil. An error frame becomes a
// RemoteError.
func (s *Stream) Decode(k Kind, body []byte, want Kind, v any, peer string) error {
	if k == kindError {
		var m errorMsg
		if err := json.Unmarshal(body, &m); err != nil {
			return fmt.Errorf("failed to decode the error that %s sent: %w", peer, err)
		}
		return &RemoteError{peer, m.Text}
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

// BulkWriter starts to send a bulk transfer.
func (s *Stream) BulkWriter() BulkWriter { return BulkWriter{s} }

// BulkReader starts to receive a bulk transfer.
func (s *Stream) BulkReader() *BulkReader { return &BulkReader{s: s} }

// BulkWriter sends data as chunks.
type BulkWriter struct{ s *Stream }

func (b BulkWriter) Write(p []byte) (int, error) {
	for done := 0; done < len(p); {
		n := min(len(p)-done, MaxFrame)
		if err := b.s.WriteFrame(kindChunk, p[done:done+n]); err != nil {
			return done, err
		}
		done += n
		if b.s.OnSend != nil {
			b.s.OnSend(n)
		}
	}
	return len(p), nil
}

// Close ends the transfer and flushes the stream.
func (b BulkWriter) Close() error { return b.s.SendRaw(kindChunk, nil) }

// End ends the transfer without flushing the stream.
func (b BulkWriter) End() error { return b.s.WriteFrame(kindChunk, nil) }

// BulkReader reads the chunks of one transfer.
type BulkReader struct {
	s    *Stream
	left int
	end  bool
}

func (b *BulkReader) Read(p []byte) (int, error) {
	for b.left == 0 {
		if b.end {
			return 0, io.EOF
		}
		var head [5]byte
		if _, err := io.ReadFull(b.s.r, head[:]); err != nil {
			return 0, &ConnError{"the other host closed the connection", io.ErrUnexpectedEOF}
		}
		n := binary.BigEndian.Uint32(head[1:])
		if Kind(head[0]) == kindError && n <= MaxFrame {
			body := make([]byte, n)
			if _, err := io.ReadFull(b.s.r, body); err == nil {
				return 0, b.s.Decode(kindError, body, kindChunk, nil, "the other host")
			}
		}
		if Kind(head[0]) != kindChunk || n > MaxFrame {
			return 0, fmt.Errorf("the other host interrupted a transfer with message %d", head[0])
		}
		b.left = int(n)
		b.end = n == 0
	}
	n, err := b.s.r.Read(p[:min(len(p), b.left)])
	b.left -= n
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// Drain discards the rest of the transfer.
func (b *BulkReader) Drain() error {
	_, err := io.Copy(io.Discard, b)
	return err
}
