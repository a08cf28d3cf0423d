package plans_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Clients would wait for ever if a host went off with connections through NAT that it has not ended.
func TestHostWithUnendedConnectionsStaysOn(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	calls := installHook(l)
	l.Grow(4)
	h, ctx := l.Hosts[0], t.Context()
	h.WaitForThreeVoters()
	const cause = "conntrack does not answer"
	l.Host("host4").Engine.With(func(e *agenttest.Engine) { e.FlowsErr = errors.New(cause) }) // it has no containers

	for _, start := range []func(context.Context, string, api.PlanRequest) (api.Operation, error){h.Drain, h.Leave} {
		op, err := start(ctx, "host4", api.PlanRequest{})
		agenttest.Must(t, err)
		if op = h.Finished(op.ID); op.Status != cluster.OpFailed || !strings.Contains(op.Error, cause) {
			t.Errorf("the %s is %s: %s", op.Kind, op.Status, op.Error)
		}
	}

	_, err := h.SetHost(ctx, "host4",
		api.HostSetRequest{Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "switch"}})
	agenttest.Must(t, err)
	_, err = h.SetHostState(ctx, "host4", cluster.HostParking)
	agenttest.Must(t, err)
	agenttest.Eventually(t, "parking fails", func() error {
		if host := h.Node().Store.State().Host("host4"); host.State == cluster.HostParking ||
			!strings.Contains(host.Detail, cause) {
			return fmt.Errorf("host4 is %s: %s", host.State, host.Detail)
		}
		return nil
	})

	op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{"host4"}, Hook: "switch"})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "the maintenance pauses", func() error {
		if op, err = h.Operation(ctx, op.ID, 0); err != nil || op.Status != cluster.OpPaused ||
			!strings.Contains(op.Error, cause) {
			return fmt.Errorf("it is %s: %s (%v)", op.Status, op.Error, err)
		}
		return nil
	})
	if calls() != "" {
		t.Errorf("the hook was called with %q", calls())
	}
}
