package agent_test

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestCrashWhileConnecting(t *testing.T) {
	t.Parallel()
	h := (&agenttest.Cluster{T: t}).AddHost("host1")
	path := agent.RollbackPath(h.Agent)
	h.Stop()
	var undone atomic.Int32
	var record atomic.Pointer[[]byte]
	h.Connector.OnUndo = func(r runtime.Rollback) {
		if r.Uplink == "eth0" {
			undone.Add(1)
		}
	}
	h.Connector.OnConnect = func() error {
		raw, _ := os.ReadFile(path)
		if record.Swap(&raw) == nil {
			return errors.New("no gateway")
		}
		return nil
	}
	restartAfterCrash := func() {
		h.Stop()
		agenttest.Must(t, os.WriteFile(path, *record.Load(), 0o600))
		h.Start()
		if _, err := os.Stat(path); err == nil {
			t.Error("the record has remained")
		}
	}
	h.Start()
	lan := api.InitRequest{Pool: "10.77.0.0/16"}
	if _, err := h.Init(t.Context(), lan); err == nil || undone.Load() != 1 {
		t.Fatalf("a failed init: %v, undone %d times", err, undone.Load())
	}
	if restartAfterCrash(); undone.Load() != 2 {
		t.Fatal("a host without a cluster has kept its bridge")
	}
	_, err := h.Init(t.Context(), lan)
	agenttest.Must(t, err)
	if restartAfterCrash(); undone.Load() != 2 {
		t.Fatal("a member has lost its bridge")
	}
}

func TestJoinFromTheConfiguredAddress(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	h := l.AddHost("host2")
	h.Stop()
	taken, err := net.Listen("tcp", h.Config.Listen) // the host cannot use its address before Connect
	agenttest.Must(t, err)
	defer taken.Close()
	h.Config.Network.Address, h.Connector.OnConnect = "10.77.0.12/16", taken.Close
	h.Start()
	_, err = h.Join(t.Context(),
		api.JoinRequest{Address: hosts[0].Config.Advertise, Token: hosts[0].JoinToken(time.Hour)})
	agenttest.Must(t, err)
}
