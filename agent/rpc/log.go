package rpc

import (
	"log"
	"log/slog"
	"strings"
)

// ServerLog returns the ErrorLog of an http.Server. A handler that panics is an error. The other messages, such as
// failed handshakes, are for debugging, because any client can cause them.
func ServerLog(to *slog.Logger) *log.Logger { return log.New(serverLog{to}, "", 0) }

type serverLog struct{ to *slog.Logger }

func (l serverLog) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	if strings.HasPrefix(text, "http: panic serving") {
		l.to.Error("a request has failed unexpectedly; report this as a bug", "error", text)
	} else {
		l.to.Debug("a connection has failed", "error", text)
	}
	return len(line), nil
}
