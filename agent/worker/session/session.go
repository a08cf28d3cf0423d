package session

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"unicode"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// session is one exec over a websocket.
type session struct {
	ws         *websocket.Conn
	stdin      *inputBuffer
	signals    chan os.Signal    // for the command; never closed
	sizes      chan runtime.Size // of its terminal; never closed
	forwarders []string          // host/run of each forwarding agent; empty for a direct connection
	command    runtime.ExecOptions
	offsets    *offsetTable
	lost       bool // data was lost before the client reconnected
}

func validName(name string) bool {
	return len(name) <= 64 &&
		!strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
}

// outputStream writes to the stdout or stderr channel of a session.
type outputStream struct {
	s   *session
	ctx context.Context
	ch  byte
}

// inputBuffer holds the input that the command has not read yet. The client sends at most api.ExecWindow bytes ahead,
// so put never blocks and a disconnect is always noticed.
type inputBuffer struct {
	mu     sync.Mutex
	ready  *sync.Cond
	data   []byte
	closed bool
}

func newInputBuffer() *inputBuffer {
	b := &inputBuffer{}
	b.ready = sync.NewCond(&b.mu)
	return b
}

// run reads the request, runs the command and returns its exit code. It stops the command when the client disconnects.
// If a forwarding agent may be the cause, it leaves the command running and returns runtime.ErrDetached.
func (s *session) run(ctx context.Context, e worker.Execer, id int) (int, error) {
	first, cancel := context.WithTimeout(ctx, messageTimeout)
	defer cancel()
	_, raw, err := s.ws.Read(first)
	if err != nil {
		return 0, err
	}
	var req api.Exec
	if err = api.Decode(raw, &req); cluster.IsUnknownField(err) {
		return 0, api.Errorf(api.CodeUpgradeRequired, "check that the container's host is as new as the client", "%s",
			rpc.ToAPI(err).Message)
	}
	if err != nil || len(req.Args) == 0 || !validName(req.Session) {
		return 0, api.Errorf(api.CodeUsage, "", "the first message of the exec session is not a valid command")
	}
	// Pending I/O must outlive the command: canceling a read or write would close the connection before the exit
	// message is sent.
	open := ctx
	ctx, end := context.WithCancelCause(ctx)
	stop := func() { end(nil) }
	if len(s.forwarders) > 0 && req.Session != "" {
		stop = func() { end(runtime.ErrDetached) }
	}
	defer end(nil)
	defer s.stdin.Close()
	o := runtime.ExecOptions{
		Args: req.Args, Env: req.Env, User: req.User, Dir: req.Dir, Session: req.Session, Attach: req.Attach,
		Keep: req.Session == runtime.Console,
		TTY:  req.TTY, Size: runtime.Size{Rows: req.Rows, Cols: req.Cols}, Resize: s.sizes, Signal: s.signals,
		Stdin: s.stdin, Stdout: &outputStream{s, ctx, api.ExecStdout}, Stderr: &outputStream{s, ctx, api.ExecStderr},
		Taken: func(n int) {
			s.offsets.count(req.Session, n, 0)
			_ = s.send(open, api.ExecTaken, strconv.AppendInt(nil, int64(n), 10)) // fails only if the client is gone
		},
	}
	s.command = o
	if err := s.offsets.begin(req); err != nil {
		s.lost = errors.Is(err, errDataLost)
		return 0, err
	}
	go s.receive(open, stop)
	code, err := e.Exec(ctx, id, o)
	// A reconnected client is the only client, so ErrInUse then means that the command is being hung up.
	inUse := errors.Is(err, runtime.ErrInUse)
	reconnected := req.Attach && !req.TTY
	if !inUse || reconnected {
		s.offsets.end(req.Session, inUse || errors.Is(err, runtime.ErrDetached))
	}
	return code, err
}

// receive handles client messages until the connection closes, and then calls stop.
func (s *session) receive(ctx context.Context, stop func()) {
	defer stop()
	for {
		kind, msg, err := s.ws.Read(ctx)
		if err != nil {
			return
		}
		if kind != websocket.MessageBinary || len(msg) == 0 {
			continue
		}
		switch msg[0] {
		case api.ExecStdin:
			if !s.stdin.put(msg[1:]) {
				return // the client exceeded the window
			}
		case api.ExecStdinEnd:
			s.stdin.Close()
		case api.ExecSignal:
			if n, err := strconv.ParseUint(string(msg[1:]), 10, 7); err == nil && n > 0 && n <= 64 {
				select {
				case s.signals <- syscall.Signal(n):
				default: // queue full
				}
			}
		case api.ExecResize:
			var size api.Resize
			if json.Unmarshal(msg[1:], &size) == nil {
				select {
				case s.sizes <- runtime.Size{Rows: size.Rows, Cols: size.Cols}:
				default: // queue full
				}
			}
		}
	}
}

func (s *session) send(ctx context.Context, ch byte, data []byte) error {
	return s.ws.Write(ctx, websocket.MessageBinary, append([]byte{ch}, data...))
}

func (c *outputStream) Write(p []byte) (n int, err error) {
	c.s.offsets.count(c.s.command.Session, 0, len(p))
	for n < len(p) {
		part := p[n:min(n+chunkSize, len(p))]
		if err := c.s.send(c.ctx, c.ch, part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

func (b *inputBuffer) put(p []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.data = append(b.data, p...)
	b.ready.Signal()
	return len(b.data) <= api.ExecWindow
}

func (b *inputBuffer) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.ready.Broadcast()
}

func (b *inputBuffer) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.data) == 0 && !b.closed {
		b.ready.Wait()
	}
	n := copy(p, b.data)
	b.data = b.data[n:]
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}
