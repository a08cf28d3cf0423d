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
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Streams are the caller's side of an exec session.
type Streams struct {
	Stdin          io.Reader // nil: the process reads EOF immediately
	Stdout, Stderr io.Writer
	Resize         <-chan api.Resize // new terminal sizes; may be nil
	Signals        <-chan os.Signal  // forwarded to the process; may be nil
}

// Reconnection of an exec session.
const (
	reconnectTimeout = 20 * time.Second
	reconnectDelay   = 100 * time.Millisecond
)

// Exec runs a process in a container and returns its exit code. An error means that the session could not start or was
// lost, never that the process failed. Exec returns as soon as the process exits, and abandons any pending Read of
// Stdin.
//
// The session survives a migration of the container and a restart of the agents involved. Exec then reattaches and
// resends the unacknowledged input. It gives up at once if access is denied.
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
	var lost time.Time // when the connection was lost; zero if it was not
	for {
		begun := time.Now()
		exit, err := c.execOnce(ctx, ct, &e, s, out)
		if err == nil && exit.Error != nil {
			err = exit.Error
		}
		var refused *api.Error
		switch is := errors.As(err, &refused); {
		case errors.Is(context.Cause(ctx), ErrDetached):
			return 0, ErrDetached
		case ctx.Err() != nil:
			return 0, c.transportError(ctx, ctx.Err())
		case errors.Is(err, errSession):
			return 0, c.transportError(ctx, err)
		case exit.Lost:
			return 0, err
		case err == nil && !exit.Moved && !exit.Again:
			return exit.Code, nil
		case is && lost.IsZero():
			return 0, refused
		case is && refused.Code.DeniesAccess():
			return 0, api.Errorf(refused.Code, refused.Hint, "the exec session was lost: %s", refused.Message)
		case is && refused.Code == api.CodeNotFound:
			return 0, api.Errorf(api.CodeFailed, "",
				"the exec session was lost: its command has exited, or its container was restarted")
		case lost.IsZero(), !is && time.Since(begun) > time.Second: // a reattached connection was lost again
			lost = time.Now()
		case time.Since(lost) > reconnectTimeout && is:
			return 0, api.Errorf(refused.Code, refused.Hint, "the exec session was lost: %s", refused.Message)
		case time.Since(lost) > reconnectTimeout:
			return 0, api.Errorf(api.CodeFailed, "see 'vzcluster status'",
				"the exec session was lost: the container's host is unreachable")
		}
		e.Attach = e.Attach || !exit.Again
		_ = wait.Sleep(ctx, reconnectDelay)
	}
}

// ErrDetached is the error that Stdin returns to detach from a session. Exec then returns it too.
var ErrDetached = errors.New("detached")

// errSession wraps failures that reconnecting cannot fix.
var errSession = errors.New("the exec session failed")

// execOnce runs one connection of a session. An *api.Error means that the connection was refused or not established.
// Other errors mean that it broke.
func (c *Client) execOnce(
	ctx context.Context, ct string, e *api.Exec, s Streams, out *outbox,
) (exit api.ExecExit, err error) {
	ws, resp, err := websocket.Dial(ctx, c.url(api.RouteExec.With(ct)), &websocket.DialOptions{HTTPClient: c.http})
	if err != nil {
		if resp != nil && resp.StatusCode/100 != 2 && resp.StatusCode != 101 {
			return exit, c.responseError(resp)
		}
		return exit, c.transportError(ctx, err)
	}
	defer ws.CloseNow()
	ws.SetReadLimit(api.MaxExecMessage)
	e.Given = out.ackedBytes()
	first, err := json.Marshal(e)
	if err != nil {
		return exit, fmt.Errorf("%w: failed to encode the command: %w", errSession, err)
	}
	if err := ws.Write(ctx, websocket.MessageText, first); err != nil {
		return exit, err
	}
	sending, stop := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() { out.send(sending, ws) })
	defer sender.Wait() // otherwise it could take input meant for the next connection
	defer stop()
	if exit, err = receive(ctx, ws, s, out, &e.Got); err == nil {
		_ = ws.Close(websocket.StatusNormalClosure, "")
	}
	return exit, err
}

// receive copies output until the last message, and adds its length to *got.
func receive(
	ctx context.Context, ws *websocket.Conn, s Streams, out *outbox, got *int64,
) (exit api.ExecExit, err error) {
	for {
		kind, msg, err := ws.Read(ctx)
		if err != nil {
			return exit, err
		}
		if kind != websocket.MessageBinary || len(msg) == 0 {
			return exit, fmt.Errorf("%w: the agent sent an invalid message", errSession)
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
			out.ack(n)
		case api.ExecDone:
			if err := json.Unmarshal(data, &exit); err != nil {
				return exit, fmt.Errorf("%w: failed to decode the exit status: %w", errSession, err)
			}
			return exit, nil
		}
		if err != nil {
			return exit, fmt.Errorf("%w: failed to write the output: %w", errSession, err)
		}
	}
}
