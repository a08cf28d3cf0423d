package plans_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The hosts have no containers, so only the floating address makes the commands wait.
func TestFloatingAddressLeavesAHostFirst(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	calls := installHook(l)
	l.Grow(4)
	first, ctx := l.Hosts[0], t.Context()
	_, err := first.CreateNetwork(ctx, api.Network{
		Name: "inner", Kind: cluster.NetworkOverlay, NAT: true, Pools: []cluster.AddressPool{{Prefix: "10.9.0.0/24"}},
		Floating: &api.Floating{Addresses: []string{"192.0.2.50"}},
	})
	agenttest.Must(t, err)
	roles := func() *cluster.Floating { return l.Leader().Node().Store.State().Floating("inner") }
	checkLeft := func(host, after string) {
		t.Helper()
		if f := roles(); f.Holder == host || f.Standby == host {
			t.Fatalf("after the %s of %s, the holder is %q and the standby %q", after, host, f.Holder, f.Standby)
		}
	}
	drain := func(host string) api.Operation {
		op, err := first.Drain(ctx, host, api.PlanRequest{})
		if agenttest.Must(t, err); op.ID == "" {
			t.Fatalf("the drain of %s waits for nothing", host)
		}
		return first.Finished(op.ID)
	}

	drained := roles().Holder
	if op := drain(drained); op.Status != cluster.OpDone {
		t.Fatalf("the drain is %s: %s", op.Status, op.Error)
	}
	checkLeft(drained, "drain")

	parked := roles().Holder
	_, err = first.SetHost(ctx, parked,
		api.HostSetRequest{Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "switch"}})
	agenttest.Must(t, err)
	_, err = first.SetHostState(ctx, parked, cluster.HostParking)
	agenttest.Must(t, err)
	agenttest.Eventually(t, parked+" is switched off", func() error {
		if !strings.Contains(calls(), "park "+parked) {
			return fmt.Errorf("the hook was called with %q", calls())
		}
		return nil
	})
	checkLeft(parked, "parking")

	agenttest.Eventually(t, "the holder knows another host", func() error {
		if roles().Standby == "" {
			return errors.New("there is no standby")
		}
		return nil
	})
	stopped := roles().Holder
	_, err = l.Hosts[slices.IndexFunc(l.Hosts,
		func(h *agenttest.Host) bool { return h.Config.Name == stopped })].Shutdown(ctx, api.ShutdownRequest{})
	agenttest.Must(t, err)
	checkLeft(stopped, "shutdown")
	_, err = first.SetHostState(ctx, stopped, cluster.HostCordoned)
	agenttest.Must(t, err)

	last := roles().Holder
	if op := drain(last); op.Status != cluster.OpFailed ||
		!strings.Contains(op.Error, "192.0.2.50 of network inner stays on "+last) {
		t.Errorf("the drain of the last host is %s: %s", op.Status, op.Error)
	}
	if n, err := first.SetFloating(ctx, "inner"); err != nil || n.Floating != nil || roles() != nil {
		t.Errorf("after the removal: %+v, %v", n, err)
	}
}
