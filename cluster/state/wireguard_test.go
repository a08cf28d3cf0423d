package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func reportKey(host string, mtu int) Command {
	return UpdateHost{Name: host, WireGuard: cluster.WireGuard{Key: "key of " + host, MTU: mtu}}
}

func reportNoWireGuard(host string) Command {
	return UpdateHost{Name: host, WireGuard: cluster.WireGuard{Fault: "the kernel has no WireGuard"}}
}

func addEncrypted() AddNetwork {
	return AddNetwork{cluster.Network{Name: "secret", Kind: cluster.NetworkOverlay, Encrypted: true}}
}

func TestEncryptionRefusals(t *testing.T) {
	keys := func(more ...Command) []Command {
		return append([]Command{reportKey("h1", 1370), reportKey("h2", 1370), reportKey("h3", 1370)}, more...)
	}
	inSecret := func(host string) CreateContainer {
		c := create(101, host)
		c.Container.Network = "secret"
		return c
	}
	plain, vlan := addEncrypted(), addEncrypted()
	plain.Network.Encrypted, vlan.Network.Kind, vlan.Network.VLAN = false, cluster.NetworkVLAN, 7
	publish := SetContainer{ID: 101, Publish: []cluster.PublishedPort{{Host: 7947, Container: 1, Proto: "udp"}}}
	testRefusals(t, []refused{
		{"a VLAN", keys(), vlan, cluster.ErrInvalid, "only an overlay"},
		{"a host without a report", nil, addEncrypted(), cluster.ErrConflict, `host "h1" cannot encrypt`},
		{
			"a host without WireGuard", keys(reportNoWireGuard("h2")), addEncrypted(), cluster.ErrConflict,
			`host "h2" cannot encrypt traffic: the kernel has no WireGuard`,
		},
		{"the name of a plain network", keys(plain), addEncrypted(), cluster.ErrConflict, "already exists"},
		{"a published port", keys(create(101, "h1"), publish), addEncrypted(), cluster.ErrConflict, "7947/udp"},
		{"publishing the port", keys(addEncrypted(), create(101, "h1")), publish, cluster.ErrConflict, "encrypted"},
		{
			"a join", keys(addEncrypted(), AddToken{token("t4")}),
			AddHost{Host: testHost(4), TokenID: "t4", At: at(3)},
			cluster.ErrConflict, "cannot join a cluster with an encrypted network",
		},
		{"a container", keys(addEncrypted(), reportNoWireGuard("h2")), inSecret("h2"), cluster.ErrNoFit, "WireGuard"},
		{
			"an interface", keys(addEncrypted(), reportNoWireGuard("h2"), create(101, "h2")),
			SetContainer{ID: 101, NICAdd: []cluster.NIC{{Name: "eth1", Network: "secret"}}},
			cluster.ErrConflict,
			"no WireGuard",
		},
		{
			"a migration", keys(addEncrypted(), inSecret("h1"), reportNoWireGuard("h2")),
			begin("op", 101, "h1", "h2", 1), cluster.ErrNoFit, "WireGuard",
		},
	})
}

func TestEncryptedNetworkSuitsAllHosts(t *testing.T) {
	witness := testHost(4)
	witness.Witness = true
	s := must(t, must(t, NewState(), threeHosts()...), reportKey("h1", 1370), reportKey("h2", 1290),
		reportKey("h3", 1350), addEncrypted(), AddToken{token("t4")}, AddHost{Host: witness, TokenID: "t4", At: at(3)},
		reportKey("h2", 1370))
	unchanged(t, s, addEncrypted())
	if n := s.Network("secret"); n.MTU != 1290 {
		t.Errorf("%+v", n)
	}
}

func TestEveryOverlayOfAnEncryptedClusterIsEncrypted(t *testing.T) {
	first := InitCluster{Settings: testSettings(), Host: testHost(1)}
	first.Settings.NAT, first.Settings.Encrypted = true, true
	first.Host.WireGuard = cluster.WireGuard{Key: "key", MTU: 1370}
	add := AddNetwork{cluster.Network{Name: "inner", Kind: cluster.NetworkOverlay}}
	s := must(t, NewState(), first, add)
	unchanged(t, s, add)
	for _, n := range s.Networks() {
		if !n.Encrypted || n.MTU != 1370 {
			t.Errorf("%+v", n)
		}
	}
}
