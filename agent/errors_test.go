package agent

import (
	"context"
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Apply distinguishes a command that certainly failed from one whose outcome is unknown.
func TestApplyWithoutLeaderFailsDefinitely(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	follower := hosts[1]
	hosts[0].stop()
	ctx, cancel := context.WithTimeout(t.Context(), 2*testTick)
	defer cancel()
	_, err := follower.node().store.Commit(ctx, state.AddTemplateCopy{Digest: "none", Host: "host2"})
	if err == nil || !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("without a leader: %v", err)
	}
	if errors.Is(err, raftstore.ErrUnknownOutcome) {
		t.Errorf("nobody can have committed it, but the error says that it is not known: %v", err)
	}
}
