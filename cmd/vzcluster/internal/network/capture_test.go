package network

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestCaptureWritesAFileForTcpdump(t *testing.T) {
	testenv.NeedPrograms(t, "tcpdump")
	f := newAgent(t, map[api.Route]any{api.RouteCapture: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		frame := api.Frame{At: time.Unix(1700000000, 123456789), Length: 900, Data: make([]byte, 600)}
		copy(frame.Data[12:], "\x88\xb5")
		for _, line := range []api.Frame{frame, {Lost: 7}, frame} {
			_ = json.NewEncoder(w).Encode(line)
		}
		w.(http.Flusher).Flush()
		if r.URL.Query().Get("interface") == "eth1" {
			w.Header().Set(http.TrailerPrefix+api.TrailerError, "it has moved")
			return
		}
		<-r.Context().Done()
	})})
	for _, c := range []struct {
		flags, says  string
		code, frames int
	}{
		{"--duration 1s", "captured: 2, lost: 7", 0, 2},
		{"--max-size 1K", "raise --max-size", 1, 1},
		{"--nic eth1", "it has moved", 1, 2},
	} {
		file := filepath.Join(t.TempDir(), "web.pcap")
		args := append([]string{"capture", "web", file}, strings.Fields(c.flags)...)
		if r := f.Run(args...); r.Code != c.code || !strings.Contains(r.Stderr, c.says) {
			t.Errorf("%s: %+v", c.flags, r)
		}
		if r := f.Run(args...); !strings.Contains(r.Stderr, "already exists") {
			t.Errorf("the file was replaced: %+v", r)
		}
		saved, err := os.Open(file)
		testenv.Must(t, err)
		defer saved.Close()
		tcpdump := exec.Command("tcpdump", "-tt", "-e", "-r", "-")
		tcpdump.Stdin = saved
		out, err := tcpdump.Output()
		text := string(out)
		if err != nil || strings.Count(text, "1700000000.123456") != c.frames || !strings.Contains(text, "length 900") {
			t.Errorf("%s: %v: %.300s", c.flags, err, out)
		}
	}
}
