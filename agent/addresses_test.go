package agent_test

import (
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// moveTo changes the addresses of a host whose agent is stopped.
func moveTo(h *agenttest.Host, address, gossip string) {
	h.Config.Listen, h.Config.Advertise, h.Config.Gossip.Bind, h.Config.Gossip.Advertise =
		address, address, gossip, gossip
}

// waitUntilHealed waits until every host has a leader that sees all hosts alive at their current addresses.
func waitUntilHealed(t *testing.T, hosts []*agenttest.Host) {
	t.Helper()
	for _, h := range hosts {
		agenttest.Eventually(t, h.Config.Name+" sees all hosts", func() error {
			st, err := h.Status(t.Context())
			if err != nil || st.Stale {
				return fmt.Errorf("no leader: %v", err)
			}
			for i, seen := range st.Hosts {
				cfg, local := hosts[i].Config, h.Node().Store.State().Host(seen.Name)
				if !seen.Alive || !h.Node().Peers.Alive(seen.Name) || seen.Gossip != cfg.Gossip.Advertise ||
					local == nil || local.Address != cfg.Advertise {
					return fmt.Errorf("it sees %+v", seen)
				}
			}
			return nil
		})
	}
}

func TestAddressesChange(t *testing.T) {
	t.Parallel()
	renumber := func(hosts ...*agenttest.Host) {
		for _, h := range hosts {
			moveTo(h, agenttest.UniqueAddress(), agenttest.UniqueAddress())
		}
	}
	for name, c := range map[string]struct {
		size, stop int // the first stop hosts are down during the change
		change     func(hosts []*agenttest.Host)
		reconnect  bool
	}{
		"the only voter":        {2, 1, func(hs []*agenttest.Host) { renumber(hs[0]) }, false},
		"all but the non-voter": {4, 4, func(hs []*agenttest.Host) { renumber(hs[:3]...) }, false},
		"two swap": {3, 2, func(hs []*agenttest.Host) {
			a, b := hs[0].Config, hs[1].Config
			moveTo(hs[0], b.Advertise, b.Gossip.Advertise)
			moveTo(hs[1], a.Advertise, a.Gossip.Advertise)
		}, false},
		"all": {3, 3, func(hs []*agenttest.Host) { renumber(hs...) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, hosts := agenttest.NewCluster(t, c.size)
			if c.size >= 3 {
				hosts[0].WaitForThreeVoters()
			}
			waitUntilHealed(t, hosts)
			last := hosts[len(hosts)-1]
			last.RunHere("web", api.SetRequest{})
			for _, h := range hosts[:c.stop] {
				h.Stop()
			}
			c.change(hosts)
			for _, h := range hosts[:c.stop] {
				h.Start()
			}
			if c.reconnect {
				_, err := hosts[0].Reconnect(t.Context(), agenttest.UniqueAddress())
				agenttest.WantError(t, err, api.CodeFailed, "found no host")
				_, err = hosts[0].Reconnect(t.Context(), hosts[0].Config.Advertise)
				agenttest.WantError(t, err, api.CodeUsage, "this host")
				for _, other := range hosts[1:] {
					reply, err := hosts[0].Reconnect(t.Context(), other.Config.Advertise)
					if err != nil || reply.Host != other.Config.Name {
						t.Fatalf("found %+v, %v", reply, err)
					}
				}
			}
			waitUntilHealed(t, hosts)
			agenttest.Eventually(t, "the running container gets the new name servers", func() (err error) {
				last.Engine.With(func(e *agenttest.Engine) {
					if len(e.Edits) == 0 || e.Starts != 1 {
						err = fmt.Errorf("it had %d edits and %d starts", len(e.Edits), e.Starts)
					}
				})
				return err
			})
			for _, h := range hosts {
				ct, err := h.Create(t.Context(),
					api.CreateRequest{
						Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
						Host: h.Config.Name, Start: true,
					})
				if err != nil || ct.State != cluster.Running {
					t.Errorf("a new container on %s is %s, %v", h.Config.Name, ct.State, err)
				}
			}
		})
	}
}

// runAt runs the container "web" with the IP address of a host's endpoint.
func runAt(h *agenttest.Host, endpoint string) {
	h.T.Helper()
	loopback := cluster.AddressPool{Prefix: "127.0.0.0/8", First: "127.0.0.2", Last: "127.255.255.254"}
	lan := api.Network{Name: "lan", Kind: cluster.NetworkBridge, Bridge: "br1", Pools: []cluster.AddressPool{loopback}}
	_, err := h.CreateNetwork(h.T.Context(), lan)
	agenttest.Must(h.T, err)
	request := requestOn("web", h.Config.Name)
	request.Network = "lan"
	_, err = h.Create(h.T.Context(), request)
	agenttest.Must(h.T, err)
	setIP(h, netip.MustParseAddrPort(endpoint).Addr().String())
}

func setIP(h *agenttest.Host, ip string) {
	h.T.Helper()
	_, err := h.Set(h.T.Context(), "web", api.SetRequest{"ip": []string{ip}})
	agenttest.Must(h.T, err)
}

func TestHostTakesTheAddressOfAContainer(t *testing.T) {
	t.Parallel()
	restartAt := func(h *agenttest.Host, address string) {
		h.Stop()
		moveTo(h, address, agenttest.UniqueAddress())
		h.Start()
	}
	for name, remedy := range map[string]func(leader, h *agenttest.Host){
		"change the host":      func(_, h *agenttest.Host) { restartAt(h, agenttest.UniqueAddress()) },
		"change the container": func(leader, _ *agenttest.Host) { setIP(leader, "127.255.0.1") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var attempts atomic.Int32
			l := &agenttest.Cluster{T: t, Failpoint: func(host, point string) {
				if host == "host1" && point == "raft.applied.UpdateHost" {
					attempts.Add(1)
				}
			}}
			l.Grow(2)
			leader := l.Hosts[0]
			h := l.Hosts[1]
			old := h.Config.Advertise
			taken := agenttest.UniqueAddress()
			runAt(leader, taken)
			db := h.RunWithData("db")

			attempts.Store(0)
			restartAt(h, taken)
			agenttest.WaitUntil(t, "host2 repeats its report", func() bool { return attempts.Load() >= 2 })
			if got := leader.Node().Store.State().Host("host2").Address; got != old {
				t.Fatalf("the record of host2 has the address %s, want %s", got, old)
			}

			remedy(leader, h)
			waitUntilHealed(t, l.Hosts)
			leader.WaitForState("web", cluster.Running, 0)
			leader.Act("db", "restart", api.ActionRequest{})
			h.WantData(&db, "db")
		})
	}
}

// Neither a host of another cluster nor a removed host gets into the address book.
func TestReconnectNeedsAMember(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	_, others := agenttest.NewCluster(t, 1)
	_, err := hosts[1].Reconnect(t.Context(), others[0].Config.Advertise)
	agenttest.WantError(t, err, api.CodeFailed, "not a member of this cluster")
	if got := hosts[1].Node().Store.AddressOf("host1"); got != hosts[0].Config.Advertise {
		t.Errorf("host1 is now at %s", got)
	}

	hosts[1].Stop()
	agenttest.Eventually(t, "host2 is removed", func() error {
		return hosts[0].Call(t.Context(), api.RouteHostRemove.With("host2"), nil, nil)
	})
	agenttest.Eventually(t, "host1 forgets it", func() error {
		if all := hosts[0].Node().Peers.Book.Contacts(); len(all) != 1 {
			return fmt.Errorf("it knows %v", all)
		}
		return nil
	})
	hosts[1].Start()
	_, err = hosts[1].Reconnect(t.Context(), hosts[0].Config.Advertise)
	agenttest.WantError(t, err, api.CodeDenied, "does not know host2")
}
