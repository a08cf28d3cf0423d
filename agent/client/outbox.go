package client

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strconv"
	"sync"
	"syscall"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
)

// execChunk is how much of stdin one message carries.
const execChunk = 32 << 10

// outbox holds what is to go to a process inside. Input stays in it until it is there: if a connection breaks, the next
// one begins with what the last has not delivered.
type outbox struct {
	mu      sync.Mutex
	changed chan struct{} // closed at every change

	kept    []byte // input that is not inside yet
	sent    int    // how much of it is on its way
	ended   bool   // there is no more
	end     bool   // its end is on its way
	endDone bool   // its end is known inside
	size    *api.Resize
	sized   bool
	signals []syscall.Signal
	given   int64 // bytes that are inside
}

func newOutbox() *outbox { return &outbox{changed: make(chan struct{})} }

func (o *outbox) change(do func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	do()
	close(o.changed)
	o.changed = make(chan struct{})
}

// readStdin reads ahead as far as may be sent, and returns why it ended. A Read that does not return is abandoned with the
// session.
func (o *outbox) readStdin(stdin io.Reader) error {
	buf := make([]byte, execChunk)
	for stdin != nil {
		n, err := stdin.Read(buf)
		o.change(func() { o.kept = append(o.kept, buf[:n]...) })
		if errors.Is(err, ErrDetached) {
			return err
		}
		if err != nil {
			break
		}
		for {
			o.mu.Lock()
			full, changed := len(o.kept) > api.ExecWindow-execChunk, o.changed
			o.mu.Unlock()
			if !full {
				break
			}
			<-changed
		}
	}
	o.change(func() { o.ended = true })
	return nil
}

// listen notes signals and sizes.
func (o *outbox) listen(ctx context.Context, s Streams) {
	for s.Signals != nil || s.Resize != nil {
		select {
		case <-ctx.Done():
			return
		case sig, ok := <-s.Signals:
			o.heard(sig)
			if !ok {
				s.Signals = nil
			}
		case size, ok := <-s.Resize:
			if !ok {
				s.Resize = nil
				continue
			}
			o.change(func() { o.size, o.sized = &size, false })
		}
	}
}

func (o *outbox) heard(sig os.Signal) {
	if n, known := sig.(syscall.Signal); known {
		o.change(func() { o.signals = append(o.signals, n) })
	}
}

// taken notes that n bytes more are inside; 0: the end of the input is known there.
func (o *outbox) taken(n int) {
	o.change(func() {
		if n == 0 {
			o.endDone = true
		}
		o.given += int64(n)
		n = max(0, min(n, o.sent))
		o.kept, o.sent = o.kept[n:], o.sent-n
	})
}

// inside is how many bytes are known to be inside.
func (o *outbox) inside() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.given
}

// send sends on a new connection until that breaks or ctx ends.
func (o *outbox) send(ctx context.Context, ws *websocket.Conn) {
	o.change(func() { o.sent, o.end, o.sized = 0, false, false })
	for {
		msg, changed := o.next()
		if msg == nil {
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
			continue
		}
		if ws.Write(ctx, websocket.MessageBinary, msg) != nil {
			return // who receives sees the broken session too
		}
	}
}

// next returns the next message; nil: there is none until something changes.
func (o *outbox) next() (msg []byte, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch rest := o.kept[o.sent:]; {
	case len(o.signals) > 0:
		msg = strconv.AppendInt([]byte{api.ExecSignal}, int64(o.signals[0]), 10)
		o.signals = o.signals[1:]
	case o.size != nil && !o.sized:
		b, _ := json.Marshal(o.size) // two numbers
		msg, o.sized = append([]byte{api.ExecResize}, b...), true
	case len(rest) > 0:
		rest = rest[:min(len(rest), execChunk)]
		msg, o.sent = append([]byte{api.ExecStdin}, rest...), o.sent+len(rest)
	case o.ended && !o.end && !o.endDone:
		msg, o.end = []byte{api.ExecStdinEnd}, true
	}
	return msg, o.changed
}
