package agent_test

import (
	"context"
	"net"
	"os"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/agenttest"
)

func TestAliveNeedsNoQuorumButAnAnswer(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	h := hosts[0]
	h.WaitForThreeVoters()
	hosts[1].Stop()
	hosts[2].Stop()
	agenttest.Eventually(t, "the leader is lost", func() error {
		if leader, _ := h.Node().Store.Leader(); leader != "" {
			return os.ErrExist
		}
		return nil
	})
	agenttest.Eventually(t, "the agent is alive", func() error { return h.Agent.Alive(t.Context()) })

	// A socket that nobody accepts connections on is what a hanging server leaves.
	agenttest.Must(t, os.Remove(h.Agent.SocketPath()))
	silent, err := net.Listen("unix", h.Agent.SocketPath())
	agenttest.Must(t, err)
	defer silent.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if h.Agent.Alive(ctx) == nil {
		t.Error("an agent whose socket does not answer is alive")
	}
	agent.Cancel(h.Agent)
	if err := h.Agent.Alive(ctx); err != nil {
		t.Errorf("an agent that is stopping is not alive: %v", err)
	}
}
