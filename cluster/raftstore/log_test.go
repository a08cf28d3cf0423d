package raftstore

import (
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func TestStopLogsNoWarning(t *testing.T) {
	for err, want := range map[error]bool{net.ErrClosed: false, raft.ErrTransportShutdown: false, io.EOF: true} {
		var out strings.Builder
		hclogTo(slog.New(slog.NewTextHandler(&out, nil))).Error("failed", "peers", []string{"a"}, "error", err)
		if strings.Contains(out.String(), "WARN") != want {
			t.Errorf("for %v, the log has %q", err, &out)
		}
	}
}
