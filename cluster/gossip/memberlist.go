package gossip

import (
	"bytes"
	"context"
	"log/slog"

	"github.com/hashicorp/memberlist"
	"golang.org/x/time/rate"
)

// events and delegate implement memberlist's callbacks, keeping them out of Gossip's method set.
type (
	events   struct{ g *Gossip }
	delegate struct{ g *Gossip }
)

func (e *events) NotifyJoin(n *memberlist.Node)   { e.g.record(n, true) }
func (e *events) NotifyUpdate(n *memberlist.Node) { e.g.record(n, true) }

func (e *events) NotifyLeave(n *memberlist.Node) {
	e.g.record(n, false)
	if c := e.g.cfg.Clock; c != nil {
		c.Forget(n.Name)
	}
}

// NodeMeta returns the encoded Meta. Meta.encode checked its size, because memberlist panics if it is too long.
func (d *delegate) NodeMeta(int) []byte {
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	return bytes.Clone(d.g.meta)
}

func (*delegate) NotifyMsg([]byte)                {}
func (*delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (*delegate) LocalState(bool) []byte          { return nil }
func (*delegate) MergeRemoteState([]byte, bool)   {}

// logWriter converts memberlist's lines ("date time [LEVEL] memberlist: text") to log records. Unreachable hosts are
// routine, so the highest level is a warning.
type logWriter struct {
	log *slog.Logger
	// anyone can cause a warning, with any packet or connection; the excess is logged for debugging
	warnings *rate.Limiter
}

func newLogWriter(log *slog.Logger) *logWriter { return &logWriter{log, rate.NewLimiter(1, 30)} }

func (w *logWriter) Write(line []byte) (int, error) {
	level := slog.LevelDebug
	text := line
	if _, rest, ok := bytes.Cut(line, []byte("[")); ok {
		name, message, _ := bytes.Cut(rest, []byte("]"))
		text = bytes.TrimPrefix(bytes.TrimSpace(message), []byte("memberlist: "))
		switch string(name) {
		case "INFO":
			level = slog.LevelInfo
		case "WARN", "ERR", "ERROR":
			if w.warnings.Allow() {
				level = slog.LevelWarn
			}
		}
	}
	w.log.Log(context.Background(), level, string(bytes.TrimSpace(text)))
	return len(line), nil
}
