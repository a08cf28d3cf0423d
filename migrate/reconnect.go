package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/migrate/wire"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// A connection that breaks during post-copy only costs time. The source's copy stays frozen, the source reconnects, and
// the target repeats its unanswered requests. Only the target decides that the memory is lost: when the source reports
// an error, or when no reply arrives for too long.

// reconnectTimeout is how long the source tries to reach the target. The target gives up sooner.
const reconnectTimeout = 30 * time.Second

// servePages serves the frozen copy's memory over new connections until the target needs no more. Pages is nil after an
// agent restart.
func (src *Source) servePages(ctx context.Context, op *cluster.Operation, pages PageSource) {
	if op.Mode != cluster.ModePostCopy || op.Final() {
		return
	}
	if pages == nil {
		pids, _ := src.Host.PIDs(op.Container) // if they have exited, the first reply tells the target
		var err error
		if pages, err = src.NewPageSource(memory.NewSender(), pids); err != nil {
			src.Log.Error("failed to read the memory of the source's copy", "container", op.Container, "error", err)
			return
		}
	}
	for end := time.Now().Add(reconnectTimeout); time.Now().Before(end); {
		reached, err := src.servePagesOnce(ctx, op, pages)
		var lost *wire.ConnError
		if err == nil {
			return
		}
		if !errors.As(err, &lost) {
			src.Log.Error("failed to serve post-copy pages", "container", op.Container, "error", err)
			return
		}
		if reached {
			end = time.Now().Add(reconnectTimeout)
		}
		if wait.Sleep(ctx, retryInterval) != nil {
			return
		}
	}
	src.Log.Error("failed to reach the target during post-copy", "container", op.Container, "for", reconnectTimeout)
}

// servePagesOnce serves pages over one new connection and reports whether the target accepted it. It returns nil if the
// target needs no more pages.
func (src *Source) servePagesOnce(
	ctx context.Context, op *cluster.Operation, pages PageSource,
) (reached bool, err error) {
	conn, err := src.Dial(ctx, op.To)
	if err != nil {
		return false, &wire.ConnError{What: "failed to reach host " + op.To, Err: err}
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	if c, ok := conn.(Unthrottler); ok {
		c.Unthrottle()
	}
	s := wire.New(conn)
	if err := s.Send(msgReconnect, reconnectMsg{op.ID}); err != nil {
		return false, err
	}
	k, body, err := s.Receive()
	if err == nil && k == msgComplete {
		return false, nil
	}
	if err == nil {
		err = s.Decode(k, body, msgReady, nil, op.To)
	}
	if err != nil {
		return false, err
	}
	for {
		k, request, err := s.Receive()
		if err == nil {
			err = s.Decode(k, request, msgPageRequest, nil, op.To)
		}
		if err != nil {
			return true, err
		}
		if err := replyToRequest(s, pages, request); err != nil {
			_ = s.SendError(err.Error()) // fails if err is a connection error
			return true, err
		}
	}
}

// lazyCopies holds this host's copies that are in post-copy, by operation.
type lazyCopies struct {
	mu     sync.Mutex
	copies map[string]*incoming
}

// acceptReconnects lets the source reconnect until refuseReconnects is called.
func (a *incoming) acceptReconnects() {
	a.lazyCopies.mu.Lock()
	defer a.lazyCopies.mu.Unlock()
	if a.lazyCopies.copies == nil {
		a.lazyCopies.copies = map[string]*incoming{}
	}
	a.lazyCopies.copies[a.op.ID] = a
}

func (a *incoming) refuseReconnects() {
	a.lazyCopies.mu.Lock()
	if a.lazyCopies.copies[a.op.ID] == a {
		delete(a.lazyCopies.copies, a.op.ID)
	}
	last := a.reconnected
	a.lazyCopies.mu.Unlock()
	if last != nil {
		last.Close()
	}
}

// requestPages sends a page request. A request that is lost is repeated after the source reconnects.
func (a *incoming) requestPages(request []byte) { _ = a.source.Load().SendRaw(msgPageRequest, request) }

// disconnected handles the end of a post-copy connection. Once the commit is requested, a broken connection is not
// fatal.
func (a *incoming) disconnected(err error) {
	var lost *wire.ConnError
	if !a.committing.Load() || !errors.As(err, &lost) {
		a.lazy.Abort(err)
	}
}

// reconnect serves a new post-copy connection until it closes.
func (t *Target) reconnect(conn io.Closer, s *wire.Stream, body []byte, peer string) error {
	var msg reconnectMsg
	if err := json.Unmarshal(body, &msg); err != nil {
		return fmt.Errorf("failed to decode a message from %s: %w", peer, err)
	}
	t.lazyCopies.mu.Lock()
	a := t.lazyCopies.copies[msg.Operation]
	if a == nil || a.peer != peer || !a.committing.Load() {
		t.lazyCopies.mu.Unlock()
		return s.Send(msgComplete, struct{}{}) // this operation needs no pages
	}
	last := a.reconnected
	a.reconnected = conn
	t.lazyCopies.mu.Unlock()
	if last != nil {
		last.Close()
	}
	if err := s.Send(msgReady, struct{}{}); err != nil {
		return err
	}
	a.Log.Info("post-copy resumed on a new connection", "container", a.spec.ID)
	a.source.Store(s)
	a.lazy.Resend()
	for {
		k, body, err := s.Receive()
		if err == nil {
			err = s.Decode(k, body, msgPages, nil, peer)
		}
		if err == nil {
			err = a.lazy.Deliver(body)
		}
		if err != nil {
			a.disconnected(err)
			return nil
		}
	}
}
