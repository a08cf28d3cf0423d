package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

// Exec sessions on the owner.
const (
	execFirst = 10 * time.Second // for the first message
	execChunk = 32 << 10
)

// handleExec passes an exec session on to the container's owner.
func (m *member) handleExec(w http.ResponseWriter, r *http.Request) {
	m.toOwner(w, r, api.RoutePeerExec, m.handleOwnerExec)
}

// handleLogs passes a request for a log on to the container's owner.
func (m *member) handleLogs(w http.ResponseWriter, r *http.Request) {
	m.toOwner(w, r, api.RoutePeerLogs, m.handleOwnerLogs)
}

// toOwner has a request answered by the container's owner, whom this replica or else the leader knows. While there is no
// leader an unknown container may just not have come to this replica, as after a restart of the agent: that is waited for.
func (m *member) toOwner(w http.ResponseWriter, r *http.Request, route api.Route, here http.HandlerFunc) {
	ctx, cancel := context.WithTimeout(r.Context(), m.timing.Quorum)
	defer cancel()
	c, err := m.find(r.PathValue("ct"))
	for err != nil {
		leader, mine := m.leader()
		if mine || r.Header.Get(headerHops) != "" {
			respond(w, nil, err)
			return
		}
		if leader != "" && leader != m.name && m.passOn(leader, w, r) {
			return
		}
		if m.pause(ctx) != nil {
			respond(w, nil, m.errNoLeader(r.Context()))
			return
		}
		c, err = m.find(r.PathValue("ct"))
	}
	if c.Host == m.name {
		r.SetPathValue("id", strconv.Itoa(c.ID))
		here(w, r)
		return
	}
	m.passToOwner(c, route, w, r)
}

// handleOwnerExec runs a command in a container of this host.
func (m *member) handleOwnerExec(w http.ResponseWriter, r *http.Request) {
	id, err := m.running(r)
	if err != nil {
		respond(w, nil, err)
		return
	}
	ws, err := websocket.Accept(w, r, nil)
	if err != nil {
		return // Accept has answered
	}
	defer ws.CloseNow()
	ws.SetReadLimit(api.MaxExecMessage)
	s := &session{ws: ws, passed: &m.passed, stdin: newInbox(), signals: make(chan os.Signal, 8), sizes: make(chan runtime.Size, 8)}
	if peerOf(r) != "" {
		s.through = r.Header.Values(headerAgent)
	}
	exit := api.ExecExit{}
	// The command goes on when this agent ends, and its user comes back to the next one.
	exit.Code, err = s.run(context.WithoutCancel(r.Context()), m.deps.Engine, id)
	switch {
	case errors.Is(err, runtime.ErrAway):
		m.endAbandoned(r, id, s)
		return
	case s.lost:
		m.hangUp(r.Context(), id, s)
		exit.Error, exit.Lost = toAPI(err), true
	case errors.Is(err, runtime.ErrMoved):
		exit.Moved = true
	case errors.Is(err, runtime.ErrLeft):
		exit.Again = true
	case err != nil:
		exit.Error = toAPI(m.explain(err))
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), execFirst)
	defer cancel()
	if raw, err := json.Marshal(exit); err == nil && s.send(ctx, api.ExecDone, raw) == nil {
		_ = ws.Close(websocket.StatusNormalClosure, "")
	}
}

// endAbandoned ends a command whose connection has broken, if that was its user's doing. If an agent through which the user came
// has ended or cannot be reached, the user comes back by another way; if not, the engine ends the command as abandoned.
func (m *member) endAbandoned(r *http.Request, id int, s *session) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), dialTimeout)
	defer cancel()
	for _, by := range s.through {
		var now sign
		host, run, _ := strings.Cut(by, "/")
		if err := m.peers.call(ctx, host, api.RoutePeerPing, nil, &now); err != nil || now.Agent != run {
			m.log.Info("a command waits for its user, who came through an agent that has ended", "container", id, "through", host)
			return
		}
	}
	m.hangUp(ctx, id, s)
}

// hangUp ends a command that nobody takes care of.
func (m *member) hangUp(ctx context.Context, id int, s *session) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	cancel()
	s.command.Attach = true
	if _, err := m.deps.Engine.Exec(ctx, id, s.command); err != nil && !errors.Is(err, context.Canceled) {
		m.log.Debug("a command whose user has gone is not ended now", "container", id, "error", err) // as the user is back
	}
}

// running returns the CTID of a request when that container runs here.
func (m *member) running(r *http.Request) (int, error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return 0, api.Errorf(api.CodeUsage, "", "%q is not a CTID", r.PathValue("id"))
	}
	st, err := m.deps.Engine.Status(id)
	if err != nil {
		return 0, err
	}
	if !st.Running {
		name, ref := strconv.Itoa(id), fmt.Sprintf("container %d", id)
		if c := m.store.State().Container(id); c != nil {
			name, ref = c.Name, c.Ref()
		}
		return 0, api.Errorf(api.CodeConflict, "'vzcluster start "+name+"' starts it", "%s does not run", ref)
	}
	return id, nil
}

// session is one exec over a websocket.
type session struct {
	ws      *websocket.Conn
	stdin   *inbox
	signals chan os.Signal    // for the command; never closed
	sizes   chan runtime.Size // of its terminal; never closed
	through []string          // host/run of each agent that passes the session on; none: the user speaks to this one
	command runtime.ExecOptions
	passed  *passed
	lost    bool // something, since the user was there before
}

// run reads what to run, runs it and returns its exit code. It ends the command when the client goes away; if that may have been
// another agent's end, it leaves the command alone and returns runtime.ErrAway.
func (s *session) run(ctx context.Context, e Engine, id int) (int, error) {
	first, cancel := context.WithTimeout(ctx, execFirst)
	defer cancel()
	_, raw, err := s.ws.Read(first)
	if err != nil {
		return 0, err
	}
	var req api.Exec
	if err := json.Unmarshal(raw, &req); err != nil || len(req.Args) == 0 || !isWord(req.Session) {
		return 0, api.Errorf(api.CodeUsage, "", "the session does not begin with a command")
	}
	// What may be under way when the command ends goes on until the session is closed: a read or write that is broken off
	// closes the connection before the last word.
	open := ctx
	ctx, end := context.WithCancelCause(ctx)
	stop := func() { end(nil) }
	if len(s.through) > 0 && req.Session != "" {
		stop = func() { end(runtime.ErrAway) }
	}
	defer end(nil)
	defer s.stdin.Close()
	o := runtime.ExecOptions{
		Args: req.Args, Env: req.Env, User: req.User, Dir: req.Dir, Session: req.Session, Attach: req.Attach, Keep: req.Session == runtime.Console,
		TTY: req.TTY, Size: runtime.Size{Rows: req.Rows, Cols: req.Cols}, Resize: s.sizes, Signal: s.signals,
		Stdin: s.stdin, Stdout: &channel{s, ctx, api.ExecStdout}, Stderr: &channel{s, ctx, api.ExecStderr},
		Taken: func(n int) {
			s.passed.count(req.Session, n, 0)
			_ = s.send(open, api.ExecTaken, strconv.AppendInt(nil, int64(n), 10)) // else the client is gone
		},
	}
	s.command = o
	if err := s.passed.begin(req); err != nil {
		s.lost = errors.Is(err, errParted)
		return 0, err
	}
	go s.receive(open, stop)
	code, err := e.Exec(ctx, id, o)
	// One who has come back is the only one: who uses the command then is ending it.
	inUse := errors.Is(err, runtime.ErrInUse)
	if !inUse || req.Attach && !req.TTY {
		s.passed.end(req.Session, inUse || errors.Is(err, runtime.ErrAway))
	}
	return code, err
}

// isWord says whether a session may have a name.
func isWord(name string) bool {
	return len(name) <= 64 && !strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
}

// receive takes what the client sends until the session ends; stop ends the command when the client is gone.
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
				return // it sends more than was agreed on
			}
		case api.ExecStdinEnd:
			s.stdin.Close()
		case api.ExecSignal:
			if n, err := strconv.ParseUint(string(msg[1:]), 10, 7); err == nil && n > 0 && n <= 64 {
				select {
				case s.signals <- syscall.Signal(n):
				default: // it takes none
				}
			}
		case api.ExecResize:
			var size api.Resize
			if json.Unmarshal(msg[1:], &size) == nil {
				select {
				case s.sizes <- runtime.Size{Rows: size.Rows, Cols: size.Cols}:
				default: // it takes none
				}
			}
		}
	}
}

func (s *session) send(ctx context.Context, ch byte, data []byte) error {
	return s.ws.Write(ctx, websocket.MessageBinary, append([]byte{ch}, data...))
}

// channel is one output of a session.
type channel struct {
	s   *session
	ctx context.Context
	ch  byte
}

func (c *channel) Write(p []byte) (n int, err error) {
	c.s.passed.count(c.s.command.Session, 0, len(p))
	for n < len(p) {
		part := p[n:min(n+execChunk, len(p))]
		if err := c.s.send(c.ctx, c.ch, part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// inbox is the input of a command as far as it has come. The client sends no more than api.ExecWindow ahead of what the
// command has taken, so that this never has to wait, and the client's end is always seen.
type inbox struct {
	mu    sync.Mutex
	come  *sync.Cond
	data  []byte
	ended bool
}

func newInbox() *inbox {
	b := &inbox{}
	b.come = sync.NewCond(&b.mu)
	return b
}

func (b *inbox) put(p []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.data = append(b.data, p...)
	b.come.Signal()
	return len(b.data) <= api.ExecWindow
}

func (b *inbox) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
	b.come.Broadcast()
}

func (b *inbox) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.data) == 0 && !b.ended {
		b.come.Wait()
	}
	n := copy(p, b.data)
	b.data = b.data[n:]
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}
