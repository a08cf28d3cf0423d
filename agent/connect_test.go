package agent

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestCrashWhileConnecting(t *testing.T) {
	t.Parallel()
	h := (&testCluster{t: t, engines: map[string]*fakeEngine{}}).host("host1")
	path := h.agent.rollbackPath()
	h.stop()
	var undone atomic.Int32
	var record atomic.Pointer[[]byte]
	h.connector.undo = func(r runtime.Rollback) {
		if r.Uplink == "eth0" {
			undone.Add(1)
		}
	}
	h.connector.connect = func() error {
		raw, _ := os.ReadFile(path)
		if record.Swap(&raw) == nil {
			return errors.New("no gateway")
		}
		return nil
	}
	restartAfterCrash := func() {
		h.stop()
		must(t, os.WriteFile(path, *record.Load(), 0o600))
		h.start()
		if _, err := os.Stat(path); err == nil {
			t.Error("the record has remained")
		}
	}
	h.start()
	lan := api.InitRequest{Pool: "10.77.0.0/16"}
	if _, err := h.Init(t.Context(), lan); err == nil || undone.Load() != 1 {
		t.Fatalf("a failed init: %v, undone %d times", err, undone.Load())
	}
	if restartAfterCrash(); undone.Load() != 2 {
		t.Fatal("a host without a cluster has kept its bridge")
	}
	_, err := h.Init(t.Context(), lan)
	must(t, err)
	if restartAfterCrash(); undone.Load() != 2 {
		t.Fatal("a member has lost its bridge")
	}
}

func TestJoinFromTheConfiguredAddress(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	h := l.host("host2")
	h.stop()
	taken, err := net.Listen("tcp", h.cfg.Listen) // the host cannot use its address before Connect
	must(t, err)
	defer taken.Close()
	h.cfg.Network.Address, h.connector.connect = "10.77.0.12/16", taken.Close
	h.start()
	_, err = h.Join(t.Context(), api.JoinRequest{Address: hosts[0].cfg.Advertise, Token: hosts[0].token(time.Hour)})
	must(t, err)
}
