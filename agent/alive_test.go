package agent

import (
	"context"
	"net"
	"os"
	"testing"
	"time"
)

func TestAliveNeedsNoQuorumButAnAnswer(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	h := hosts[0]
	eventually(t, "three voters", func() error { return threeVoters(h) })
	hosts[1].stop()
	hosts[2].stop()
	eventually(t, "the leader is lost", func() error {
		if leader, _ := h.node().store.Leader(); leader != "" {
			return os.ErrExist
		}
		return nil
	})
	eventually(t, "the agent is alive", func() error { return h.agent.Alive(t.Context()) })

	// A socket that nobody accepts connections on is what a hanging server leaves.
	must(t, os.Remove(h.agent.SocketPath()))
	silent, err := net.Listen("unix", h.agent.SocketPath())
	must(t, err)
	defer silent.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if h.agent.Alive(ctx) == nil {
		t.Error("an agent whose socket does not answer is alive")
	}
	h.agent.cancel()
	if err := h.agent.Alive(ctx); err != nil {
		t.Errorf("an agent that is stopping is not alive: %v", err)
	}
}
