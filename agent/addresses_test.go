package agent

import (
	"fmt"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// moveTo changes the addresses of a host whose agent is stopped.
func (h *testHost) moveTo(address, gossip string) {
	h.cfg.Listen, h.cfg.Advertise, h.cfg.Gossip.Bind, h.cfg.Gossip.Advertise = address, address, gossip, gossip
}

// waitUntilHealed waits until every host has a leader that sees all hosts alive at their current addresses.
func waitUntilHealed(t *testing.T, hosts []*testHost) {
	t.Helper()
	for _, h := range hosts {
		eventually(t, h.cfg.Name+" sees all hosts", func() error {
			st, err := h.Status(t.Context())
			if err != nil || st.Stale {
				return fmt.Errorf("no leader: %v", err)
			}
			for i, seen := range st.Hosts {
				cfg, local := hosts[i].cfg, h.node().store.State().Host(seen.Name)
				if !seen.Alive || !h.node().peers.Alive(seen.Name) || seen.Gossip != cfg.Gossip.Advertise || local == nil || local.Address != cfg.Advertise {
					return fmt.Errorf("it sees %+v", seen)
				}
			}
			return nil
		})
	}
}

func TestAddressesChange(t *testing.T) {
	t.Parallel()
	renumber := func(hosts ...*testHost) {
		for _, h := range hosts {
			h.moveTo(uniqueAddress(), uniqueAddress())
		}
	}
	for name, c := range map[string]struct {
		size, stop int // the first stop hosts are down during the change
		change     func(hosts []*testHost)
		reconnect  bool
	}{
		"the only voter":        {2, 1, func(hs []*testHost) { renumber(hs[0]) }, false},
		"all but the non-voter": {4, 4, func(hs []*testHost) { renumber(hs[:3]...) }, false},
		"two swap": {3, 2, func(hs []*testHost) {
			a, b := hs[0].cfg, hs[1].cfg
			hs[0].moveTo(b.Advertise, b.Gossip.Advertise)
			hs[1].moveTo(a.Advertise, a.Gossip.Advertise)
		}, false},
		"all": {3, 3, func(hs []*testHost) { renumber(hs...) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, hosts := newCluster(t, c.size)
			if c.size >= 3 {
				eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
			}
			waitUntilHealed(t, hosts)
			last := hosts[len(hosts)-1]
			last.createHere("web", api.SetRequest{})
			for _, h := range hosts[:c.stop] {
				h.stop()
			}
			c.change(hosts)
			for _, h := range hosts[:c.stop] {
				h.start()
			}
			if c.reconnect {
				_, err := hosts[0].Reconnect(t.Context(), uniqueAddress())
				wantError(t, err, api.CodeFailed, "found no host")
				_, err = hosts[0].Reconnect(t.Context(), hosts[0].cfg.Advertise)
				wantError(t, err, api.CodeUsage, "this host")
				for _, other := range hosts[1:] {
					reply, err := hosts[0].Reconnect(t.Context(), other.cfg.Advertise)
					if err != nil || reply.Host != other.cfg.Name {
						t.Fatalf("found %+v, %v", reply, err)
					}
				}
			}
			waitUntilHealed(t, hosts)
			eventually(t, "the running container gets the new name servers", func() (err error) {
				last.engine.set(func(e *fakeEngine) {
					if len(e.edits) == 0 || e.starts != 1 {
						err = fmt.Errorf("it had %d edits and %d starts", len(e.edits), e.starts)
					}
				})
				return err
			})
			for _, h := range hosts {
				ct, err := h.Create(t.Context(), api.CreateRequest{Template: "tiny", Host: h.cfg.Name, Limits: cluster.Limits{RAM: 64 << 20}, Start: true})
				if err != nil || ct.State != cluster.Running {
					t.Errorf("a new container on %s is %s, %v", h.cfg.Name, ct.State, err)
				}
			}
		})
	}
}

// Neither a host of another cluster nor a removed host gets into the address book.
func TestReconnectNeedsAMember(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	_, others := newCluster(t, 1)
	_, err := hosts[1].Reconnect(t.Context(), others[0].cfg.Advertise)
	wantError(t, err, api.CodeFailed, "not a member of this cluster")
	if got := hosts[1].node().store.AddressOf("host1"); got != hosts[0].cfg.Advertise {
		t.Errorf("host1 is now at %s", got)
	}

	hosts[1].stop()
	eventually(t, "host2 is removed", func() error {
		return hosts[0].Call(t.Context(), api.RouteHostRemove.With("host2"), nil, nil)
	})
	eventually(t, "host1 forgets it", func() error {
		if all := hosts[0].node().peers.Book.Contacts(); len(all) != 1 {
			return fmt.Errorf("it knows %v", all)
		}
		return nil
	})
	hosts[1].start()
	_, err = hosts[1].Reconnect(t.Context(), hosts[0].cfg.Advertise)
	wantError(t, err, api.CodeDenied, "does not know host2")
}
