package agent_test

import (
	"errors"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

const noWireGuard = "the kernel has no WireGuard"

// setWireGuard restarts an agent on a kernel with or without WireGuard.
func setWireGuard(h *agenttest.Host, has bool) {
	h.Stop()
	if h.WireGuard.Fault = nil; !has {
		h.WireGuard.Fault = errors.New(noWireGuard)
	}
	h.Start()
}

func peers(h *agenttest.Host) []runtime.WireGuardPeer {
	return spec.Routes(h.Node().Store.State(), h.Config).Peers
}

func TestInitAndJoinNeedWireGuard(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	first, second := l.AddHost("host1"), l.AddHost("host2")
	second.Stop()
	second.Connector.OnConnect = func() error { return errors.New("the host's network was changed") }
	setWireGuard(second, false)
	encrypt := api.InitRequest{Encrypt: true}
	_, err := second.ProposeNetwork(t.Context(), encrypt)
	agenttest.WantError(t, err, api.CodeConflict, noWireGuard)
	_, err = second.Init(t.Context(), encrypt)
	agenttest.WantError(t, err, api.CodeConflict, noWireGuard, "doctor")

	_, err = first.Init(t.Context(), encrypt)
	agenttest.Must(t, err)
	if all, err := first.Networks(t.Context()); err != nil || !all[0].Encrypted || !all[0].NAT || all[0].MTU != 1370 {
		t.Errorf("%+v, %v", all, err)
	}
	join := api.JoinRequest{Address: first.Config.Advertise, Token: first.JoinToken(time.Hour)}
	_, err = second.Join(t.Context(), join)
	agenttest.WantError(t, err, api.CodeConflict, "cannot join", noWireGuard)

	second.Stop()
	second.Connector.OnConnect = nil
	setWireGuard(second, true)
	_, err = second.Join(t.Context(), join) // the token is still valid
	agenttest.Must(t, err)
	if got := peers(first); len(got) != 1 || got[0].Key != "key of host2" {
		t.Errorf("the peers are %v", got)
	}
	_, err = first.Leave(t.Context(), "host2", api.PlanRequest{})
	agenttest.Must(t, err)
	second.WaitUntilLeft()
	if l.WaitUntilRemoved("host2"); len(peers(first)) > 0 || !second.WireGuard.Removed {
		t.Errorf("the peers are %v; the host has removed its tunnel: %t", peers(first), second.WireGuard.Removed)
	}
}

func TestHostWithoutWireGuardGetsNoEncryptedContainer(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	first, second := hosts[0], hosts[1]
	reboot := func(has bool) {
		setWireGuard(second, has)
		agenttest.WaitUntil(t, "the host has reported", func() bool {
			n := first.Node()
			return (n.Store.State().Host("host2").WireGuard.Key != "") == has && n.Peers.Follows("host2")
		})
	}
	network := api.Network{Name: "secret", Kind: cluster.NetworkOverlay, Encrypted: true}
	reboot(false)
	_, err := first.CreateNetwork(t.Context(), network)
	agenttest.WantError(t, err, api.CodeConflict, `host "host2"`, noWireGuard)
	reboot(true)
	_, err = first.CreateNetwork(t.Context(), network)
	agenttest.Must(t, err)

	reboot(false)
	if got := peers(first); len(got) > 0 {
		t.Errorf("the peers are %v", got)
	}
	create := func(name, network, host string) error {
		req := api.CreateRequest{Host: host}
		req.Name, req.Template, req.Network, req.Limits.RAM = name, "tiny", network, 64<<20
		_, err := first.Create(t.Context(), req)
		return err
	}
	agenttest.WantError(t, create("a", "secret", "host2"), api.CodeNoFit, "WireGuard")
	for _, name := range []string{"a", "b", "c"} { // they would be spread
		agenttest.Must(t, create(name, "secret", ""))
	}
	if n := first.Node().Store.State().CountOn("host2"); n > 0 {
		t.Errorf("host2 has %d containers", n)
	}
	_, err = first.Migrate(t.Context(), "a", api.MigrateRequest{})
	agenttest.WantError(t, err, api.CodeNoFit, "WireGuard")
	agenttest.Must(t, create("plain", "", "host2"))
}
