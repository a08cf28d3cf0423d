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

// execChunk is the maximum number of stdin bytes in one message.
const execChunk = 32 << 10

// outbox queues input, signals and terminal sizes for an exec session. It keeps input until the agent acknowledges it,
// so that a new connection can resend it.
type outbox struct {
	mu      sync.Mutex
	changed chan struct{} // closed and replaced on every change

	unacked  []byte // input that is not acknowledged yet
	sent     int    // bytes of unacked sent on the current connection
	eof      bool   // stdin has reached EOF
	eofSent  bool   // EOF was sent on the current connection
	eofAcked bool   // the agent acknowledged EOF
	size     *api.Resize
	sizeSent bool
	signals  []syscall.Signal
	acked    int64 // total bytes acknowledged
}

func newOutbox() *outbox { return &outbox{changed: make(chan struct{})} }

func (o *outbox) change(do func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	do()
	close(o.changed)
	o.changed = make(chan struct{})
}

// readStdin queues stdin, reading at most api.ExecWindow ahead. It returns ErrDetached if stdin did, and nil otherwise.
func (o *outbox) readStdin(stdin io.Reader) error {
	buf := make([]byte, execChunk)
	for stdin != nil {
		n, err := stdin.Read(buf)
		o.change(func() { o.unacked = append(o.unacked, buf[:n]...) })
		if errors.Is(err, ErrDetached) {
			return err
		}
		if err != nil {
			break
		}
		for {
			o.mu.Lock()
			full := len(o.unacked) > api.ExecWindow-execChunk
			changed := o.changed
			o.mu.Unlock()
			if !full {
				break
			}
			<-changed
		}
	}
	o.change(func() { o.eof = true })
	return nil
}

// listen queues signals and terminal sizes until ctx is done.
func (o *outbox) listen(ctx context.Context, s Streams) {
	for s.Signals != nil || s.Resize != nil {
		select {
		case <-ctx.Done():
			return
		case sig, ok := <-s.Signals:
			o.queueSignal(sig)
			if !ok {
				s.Signals = nil
			}
		case size, ok := <-s.Resize:
			if !ok {
				s.Resize = nil
				continue
			}
			o.change(func() {
				o.size = &size
				o.sizeSent = false
			})
		}
	}
}

func (o *outbox) queueSignal(sig os.Signal) {
	if n, known := sig.(syscall.Signal); known {
		o.change(func() { o.signals = append(o.signals, n) })
	}
}

// ack records that the agent has delivered n more bytes. 0 acknowledges EOF.
func (o *outbox) ack(n int) {
	o.change(func() {
		if n == 0 {
			o.eofAcked = true
		}
		o.acked += int64(n)
		n = max(0, min(n, o.sent))
		o.unacked = o.unacked[n:]
		o.sent = o.sent - n
	})
}

// ackedBytes returns the total number of acknowledged bytes.
func (o *outbox) ackedBytes() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.acked
}

// send writes the queue to a new connection until it breaks or ctx is done.
func (o *outbox) send(ctx context.Context, ws *websocket.Conn) {
	o.change(func() {
		o.sent = 0
		o.eofSent = false
		o.sizeSent = false
	})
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
			return // receive reports the broken connection
		}
	}
}

// next returns the next message, or nil and a channel that is closed on the next change.
func (o *outbox) next() (msg []byte, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch rest := o.unacked[o.sent:]; {
	case len(o.signals) > 0:
		msg = strconv.AppendInt([]byte{api.ExecSignal}, int64(o.signals[0]), 10)
		o.signals = o.signals[1:]
	case o.size != nil && !o.sizeSent:
		b, _ := json.Marshal(o.size) // cannot fail
		msg = append([]byte{api.ExecResize}, b...)
		o.sizeSent = true
	case len(rest) > 0:
		rest = rest[:min(len(rest), execChunk)]
		msg = append([]byte{api.ExecStdin}, rest...)
		o.sent = o.sent + len(rest)
	case o.eof && !o.eofSent && !o.eofAcked:
		msg = []byte{api.ExecStdinEnd}
		o.eofSent = true
	}
	return msg, o.changed
}
