package agent

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Clients would wait for ever if a host went off with connections through NAT that it has not ended.
func TestHostWithUnendedConnectionsStaysOn(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	calls := l.hooks(t)
	l.grow(4)
	h, ctx := l.hosts[0], t.Context()
	eventually(t, "three voters", func() error { return threeVoters(h) })
	const cause = "conntrack does not answer"
	l.engines["host4"].flows.err.Store(new(errors.New(cause)))

	for name, start := range map[string]func() (api.Operation, error){
		"drain": func() (api.Operation, error) { return h.Drain(ctx, "host4", api.PlanRequest{}) },
		"leave": func() (api.Operation, error) { return h.Leave(ctx, "host4", api.PlanRequest{}) },
	} {
		op, err := start()
		must(t, err)
		if op = h.finished(op.ID); op.Status != cluster.OpFailed || !strings.Contains(op.Error, cause) {
			t.Errorf("%s is %s: %s", name, op.Status, op.Error)
		}
	}

	_, err := h.SetHost(ctx, "host4", api.HostSetRequest{Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "switch"}})
	must(t, err)
	_, err = h.SetHostState(ctx, "host4", cluster.HostParked)
	must(t, err)
	eventually(t, "parking fails", func() error {
		if host := h.node().store.State().Host("host4"); host.State == cluster.HostParking || !strings.Contains(host.Detail, cause) {
			return fmt.Errorf("host4 is %s: %s", host.State, host.Detail)
		}
		return nil
	})

	op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{"host4"}, Hook: "switch"})
	must(t, err)
	eventually(t, "the maintenance pauses", func() error {
		if op, err = h.Operation(ctx, op.ID, 0); err != nil || op.Status != cluster.OpPaused || !strings.Contains(op.Error, cause) {
			return fmt.Errorf("it is %s: %s (%v)", op.Status, op.Error, err)
		}
		return nil
	})
	if calls() != "" {
		t.Errorf("the hook was called with %q", calls())
	}
}
