package leader_test

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Concurrent requests are placed in sequence, so each accounts for the earlier ones.
func TestConcurrentPlacements(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	hosts[0].Run("first", 64<<20) // also fetches the template
	var g errgroup.Group
	for i := range 8 {
		g.Go(func() error {
			_, err := hosts[i%3].Create(t.Context(), api.CreateRequest{
				Spec: cluster.Spec{
					Name: fmt.Sprintf("ct%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20},
				},
			})
			return err
		})
	}
	agenttest.Must(t, g.Wait())
	all, err := hosts[0].Hosts(t.Context())
	agenttest.Must(t, err)
	for _, h := range all {
		if h.Containers != 3 {
			t.Errorf("%s has %d containers, want 3 of 9", h.Name, h.Containers)
		}
	}
}

// A host whose agent just died may still look alive to gossip, and it has the most free capacity.
func TestPlacementSkipsUnreachableHost(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	hosts[0].Run("first", 64<<20)
	leader, rest := l.Leader(), l.Followers()
	for _, h := range []*agenttest.Host{leader, rest[0]} {
		_, err := hosts[0].Create(t.Context(), api.CreateRequest{
			Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 512 << 20}}, Host: h.Config.Name,
		})
		agenttest.Must(t, err)
	}
	rest[1].Stop()
	c, err := leader.Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Start: true})
	agenttest.Must(t, err)
	if c.Host == rest[1].Config.Name || c.State != cluster.Running {
		t.Errorf("it is %s on %s, want it to run on another host than the silent one", c.State, c.Host)
	}
}

// Under the survive policy, a container that would leave too little spare capacity waits and names the host whose loss
// could not be absorbed. It is placed when the policy is turned off.
func TestNewContainersKeepTheClusterSafe(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.RunOn("host1", "a", 500<<20)
	_, err := h.UpdateSettings(ctx, api.Settings{Policy: cluster.Policy{Survive: true}})
	agenttest.Must(t, err)
	ask := api.CreateRequest{
		Spec: cluster.Spec{Name: "b", Template: "tiny", Limits: cluster.Limits{RAM: 600 << 20}}, Start: true,
	}
	_, err = h.Create(ctx, ask)
	agenttest.WantError(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "could not survive the loss of host") {
		t.Errorf("the refusal is %v", err)
	}
	ask.WaitForCapacity = true
	c, err := h.Create(ctx, ask)
	agenttest.Must(t, err)
	if c.Host != "" || !strings.Contains(c.Detail, "could not survive the loss of host") {
		t.Errorf("it waits on %q: %s", c.Host, c.Detail)
	}
	_, err = h.UpdateSettings(ctx, api.Settings{})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "it runs", func() error {
		c, err := h.Container(ctx, "b")
		if err == nil && c.State != cluster.Running {
			err = fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return err
	})
}

// A container whose constraint no host satisfies is rejected without leftovers, or waits until a host satisfies it.
func TestImpossibleConstraint(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	ask := api.CreateRequest{
		Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Start: true,
	}
	ask.Rules.Constraints = []cluster.Constraint{{Key: "rack", Op: cluster.OpIn, Values: []string{"7"}}}
	_, err := h.Create(ctx, ask)
	agenttest.WantError(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "constraint rack=7 not met") {
		t.Errorf("the refusal is %v", err)
	}
	_, err = h.Container(ctx, "web")
	agenttest.WantError(t, err, api.CodeNotFound)
	ask.WaitForCapacity = true
	c, err := h.Create(ctx, ask)
	agenttest.Must(t, err)
	if c.Host != "" || !strings.Contains(c.Detail, "constraint rack=7 not met") {
		t.Errorf("it waits on %q: %s", c.Host, c.Detail)
	}
	_, err = h.SetHost(ctx, "host2", api.HostSetRequest{Labels: map[string]string{"rack": "7"}})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "it runs where it may", func() error {
		c, err := h.Container(ctx, "web")
		if err == nil && (c.State != cluster.Running || c.Host != "host2") {
			err = fmt.Errorf("it is %s on %q: %s", c.State, c.Host, c.Detail)
		}
		return err
	})
}

// A container is placed on the host of its volume without an explicit constraint.
func TestVolumeDecidesTheHost(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	hosts[0].Run("first", 64<<20)
	first, err := hosts[0].Container(t.Context(), "first")
	agenttest.Must(t, err)
	// That host now has less free capacity.
	_, err = hosts[0].CreateVolume(t.Context(), api.VolumeRequest{Name: "data", Source: "/srv/data", Host: first.Host})
	agenttest.Must(t, err)
	c, err := hosts[0].Create(t.Context(), api.CreateRequest{
		Spec: cluster.Spec{
			Name: "db", Template: first.Template, Limits: first.Limits, Addresses: []string{"none"},
			Mounts: []cluster.Mount{{Volume: "data", Path: "/srv"}},
		},
	})
	agenttest.Must(t, err)
	if c.Host != first.Host || c.Mounts[0].Source != "/srv/data" {
		t.Errorf("it is on %s with %+v, its volume on %s", c.Host, c.Mounts, first.Host)
	}
}

// A small host accepts dozens of containers with default limits.
func TestCoresOfANewClusterAreShared(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	many := func(n int) error {
		_, err := hosts[0].CreateMany(t.Context(), api.CreateManyRequest{Containers: []api.CreateRequest{
			{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20, MilliCPU: 1000}}, Count: n},
		}})
		return err
	}
	agenttest.Must(t, many(40)) // on four cores
	err := many(1)
	agenttest.WantError(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "cpu: needs 1, 0 free") {
		t.Errorf("one too many: %v", err)
	}
	_, err = hosts[0].Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20, MilliCPU: 4100}}})
	agenttest.WantError(t, err, api.CodeNoFit)
	more := int64(5000)
	if _, err = hosts[0].Set(t.Context(), "101", api.SetRequest{"cpus": cluster.Millicores(more)}); err == nil ||
		!strings.Contains(err.Error(), "cores: needs 5, the host has 4") {
		t.Errorf("more cores than there are: %v", err)
	}
}
