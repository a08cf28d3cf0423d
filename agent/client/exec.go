package client

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Streams are the ends of an exec session on the caller's side.
type Streams struct {
	Stdin          io.Reader // nil: the process sees the end of its input at once
	Stdout, Stderr io.Writer
	Resize         <-chan api.Resize // of the terminal; may be nil
	Signals        <-chan os.Signal  // for the process; may be nil
}

// Of a session whose connection broke.
const (
	execReturn = 20 * time.Second // for which it is looked for
	execPause  = 100 * time.Millisecond
)

// Exec runs a process in a container and returns its exit code. The error is for sessions that could not start or
// broke, never for what the process returned. It returns as soon as the process has ended; a Read of Stdin that is
// under way then is abandoned.
//
// The session goes on when the container moves, and when its host's agent or the one that is asked here is restarted: then it is found
// again, and what was on its way inside is sent once more.
func (c *Client) Exec(ctx context.Context, ct string, e api.Exec, s Streams) (int, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if e.Session == "" {
		e.Session = rand.Text()
	}
	out := newOutbox()
	go func() {
		if err := out.readStdin(s.Stdin); err != nil {
			cancel(err)
		}
	}()
	go out.listen(ctx, s)
	var lost time.Time // when the session was; zero: it was not
	for {
		begun := time.Now()
		exit, err := c.attend(ctx, ct, &e, s, out)
		if err == nil && exit.Error != nil {
			err = exit.Error
		}
		var refused *api.Error
		switch is := errors.As(err, &refused); {
		case errors.Is(context.Cause(ctx), ErrDetached):
			return 0, ErrDetached
		case ctx.Err() != nil:
			return 0, c.failure(ctx, ctx.Err())
		case errors.Is(err, errSession):
			return 0, c.failure(ctx, err)
		case exit.Lost:
			return 0, err
		case err == nil && !exit.Moved && !exit.Again:
			return exit.Code, nil
		case is && lost.IsZero():
			return 0, refused
		case is && refused.Code == api.CodeNotFound:
			return 0, api.Errorf(api.CodeFailed, "", "the exec session broke off, and its command is gone: it has ended meanwhile, or its container was started again")
		case lost.IsZero(), !is && time.Since(begun) > time.Second: // it had been found again
			lost = time.Now()
		case time.Since(lost) > execReturn && is:
			return 0, api.Errorf(refused.Code, refused.Hint, "the exec session broke off: %s", refused.Message)
		case time.Since(lost) > execReturn:
			return 0, api.Errorf(api.CodeFailed, "see 'vzcluster status'", "the exec session broke off: the container's host cannot be reached any more")
		}
		e.Attach = e.Attach || !exit.Again
		select {
		case <-ctx.Done():
		case <-time.After(execPause):
		}
	}
}

// ErrDetached is returned by a Read of Stdin to leave the session, and then by Exec.
var ErrDetached = errors.New("detached")

// errSession is for what no other connection makes better.
var errSession = errors.New("the exec session broke")

// attend is one connection of a session. An Error is from an agent; others say that the connection broke.
func (c *Client) attend(ctx context.Context, ct string, e *api.Exec, s Streams, out *outbox) (exit api.ExecExit, err error) {
	ws, resp, err := websocket.Dial(ctx, c.base+api.RouteExec.With(ct).Path(), &websocket.DialOptions{HTTPClient: c.http})
	if err != nil {
		if resp != nil && resp.StatusCode/100 != 2 && resp.StatusCode != 101 {
			return exit, c.refusal(resp)
		}
		return exit, c.failure(ctx, err)
	}
	defer ws.CloseNow()
	ws.SetReadLimit(api.MaxExecMessage)
	e.Given = out.inside()
	first, err := json.Marshal(e)
	if err != nil {
		return exit, fmt.Errorf("%w: the command cannot be written as JSON: %w", errSession, err)
	}
	if err := ws.Write(ctx, websocket.MessageText, first); err != nil {
		return exit, err
	}
	sending, stop := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() { out.send(sending, ws) })
	defer sender.Wait() // or it could take input away from the next connection
	defer stop()
	if exit, err = receive(ctx, ws, s, out, &e.Got); err == nil {
		_ = ws.Close(websocket.StatusNormalClosure, "")
	}
	return exit, err
}

// receive copies output until the last message, and counts it.
func receive(ctx context.Context, ws *websocket.Conn, s Streams, out *outbox, got *int64) (exit api.ExecExit, err error) {
	for {
		kind, msg, err := ws.Read(ctx)
		if err != nil {
			return exit, err
		}
		if kind != websocket.MessageBinary || len(msg) == 0 {
			return exit, fmt.Errorf("%w: the agent sent something that is no message of a session", errSession)
		}
		data := msg[1:]
		if msg[0] == api.ExecStdout || msg[0] == api.ExecStderr {
			*got += int64(len(data))
		}
		switch msg[0] {
		case api.ExecStdout:
			_, err = s.Stdout.Write(data)
		case api.ExecStderr:
			_, err = s.Stderr.Write(data)
		case api.ExecTaken:
			n, _ := strconv.Atoi(string(data))
			out.taken(n)
		case api.ExecDone:
			if err := json.Unmarshal(data, &exit); err != nil {
				return exit, fmt.Errorf("%w: its end cannot be read: %w", errSession, err)
			}
			return exit, nil
		}
		if err != nil {
			return exit, fmt.Errorf("%w: its output cannot be written: %w", errSession, err)
		}
	}
}
