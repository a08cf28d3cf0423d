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
)

// A connection that breaks during post-copy only costs time. The source's copy stays frozen, the source reconnects, and
// the target repeats its unanswered requests. Only the target decides that the memory is lost: when the source reports
// an error, or when no reply arrives for too long.

// reconnectTimeout is how long the source tries to reach the target. The target gives up sooner.
const lendFor = 30 * time.Second

// servePages serves the frozen copy's memory over new connections until the target needs no more. Pages is nil after an
// agent restart.
func (src *Source) lend(ctx context.Context, op *cluster.Operation, answers Answerer) {
	if op.Mode != cluster.ModePostCopy || op.Final() {
		return
	}
	if answers == nil {
		pids, _ := src.Host.PIDs(op.Container) // if they have exited, the first reply tells the target
		var err error
		if answers, err = src.Answers(memory.NewSender(), pids); err != nil {
			src.Log.Error("failed to read the memory of the source's copy", "container", op.Container, "error", err)
			return
		}
	}
	for end := time.Now().Add(lendFor); time.Now().Before(end); {
		reached, err := src.lendOnce(ctx, op, answers)
		var lost *lostError
		if err == nil {
			return
		}
		if !errors.As(err, &lost) {
			src.Log.Error("failed to serve post-copy pages", "container", op.Container, "error", err)
			return
		}
		if reached {
			end = time.Now().Add(lendFor)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(retryEvery):
		}
	}
	src.Log.Error("failed to reach the target during post-copy", "container", op.Container, "for", lendFor)
}

// servePagesOnce serves pages over one new connection and reports whether the target accepted it. It returns nil if the
// target needs no more pages.
func (src *Source) lendOnce(ctx context.Context, op *cluster.Operation, answers Answerer) (reached bool, err error) {
	conn, err := src.Dial(ctx, op.To)
	if err != nil {
		return false, &lostError{"failed to reach host " + op.To, err}
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	if c, is := conn.(Hurrier); is {
		c.Hurry()
	}
	s := newStream(conn)
	if err := s.send(msgAgain, againMsg{Version, op.ID}); err != nil {
		return false, err
	}
	k, body, err := s.read()
	if err == nil && k == msgWhole {
		return false, nil
	}
	if err == nil {
		err = s.is(k, body, msgReady, nil, op.To)
	}
	if err != nil {
		return false, err
	}
	for {
		k, question, err := s.read()
		if err == nil {
			err = s.is(k, question, msgWant, nil, op.To)
		}
		if err != nil {
			return true, err
		}
		if err := answer(s, answers, question); err != nil {
			_ = s.send(msgError, errorMsg{err.Error()}) // fails if err is a connection error
			return true, err
		}
	}
}

// lazyCopies holds this host's copies that are in post-copy, by operation.
type waiting struct {
	mu     sync.Mutex
	copies map[string]*arrival
}

// acceptReconnects lets the source reconnect until refuseReconnects is called.
func (a *arrival) expectAgain() {
	a.waiting.mu.Lock()
	defer a.waiting.mu.Unlock()
	if a.waiting.copies == nil {
		a.waiting.copies = map[string]*arrival{}
	}
	a.waiting.copies[a.op.ID] = a
}

func (a *arrival) expectNoMore() {
	a.waiting.mu.Lock()
	if a.waiting.copies[a.op.ID] == a {
		delete(a.waiting.copies, a.op.ID)
	}
	last := a.renewed
	a.waiting.mu.Unlock()
	if last != nil {
		last.Close()
	}
}

// requestPages sends a page request. A request that is lost is repeated after the source reconnects.
func (a *arrival) ask(question []byte) { _ = a.source.Load().post(msgWant, question) }

// disconnected handles the end of a post-copy connection. Once the commit is requested, a broken connection is not
// fatal.
func (a *arrival) parted(err error) {
	var lost *lostError
	if !a.committing.Load() || !errors.As(err, &lost) {
		a.lacking.Lose(err)
	}
}

// reconnect serves a new post-copy connection until it closes.
func (t *Target) again(conn io.Closer, s *stream, body []byte, peer string) error {
	var msg againMsg
	if err := json.Unmarshal(body, &msg); err != nil {
		return fmt.Errorf("failed to decode a message from %s: %w", peer, err)
	}
	if msg.Version != Version {
		return s.send(msgError, errorMsg{fmt.Sprintf("%s uses version %d of the migration protocol", t.Name, Version)})
	}
	t.waiting.mu.Lock()
	a := t.waiting.copies[msg.Operation]
	if a == nil || a.peer != peer || !a.committing.Load() {
		t.waiting.mu.Unlock()
		return s.send(msgWhole, struct{}{}) // this operation needs no pages
	}
	last := a.renewed
	a.renewed = conn
	t.waiting.mu.Unlock()
	if last != nil {
		last.Close()
	}
	if err := s.send(msgReady, struct{}{}); err != nil {
		return err
	}
	a.Log.Info("post-copy resumed on a new connection", "container", a.spec.ID)
	a.source.Store(s)
	a.lacking.Again()
	for {
		k, body, err := s.read()
		if err == nil {
			err = s.is(k, body, msgPages, nil, peer)
		}
		if err == nil {
			err = a.lacking.Take(body)
		}
		if err != nil {
			a.parted(err)
			return nil
		}
	}
}
