package leader_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestCreateMany(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	ctx := t.Context()
	made, err := hosts[1].CreateMany(ctx,
		api.CreateManyRequest{
			Containers: []api.CreateRequest{agenttest.Request("web", 30, 16<<20), agenttest.Request("db", 1, 64<<20)},
		})
	agenttest.Must(t, err)
	on := map[string]int{}
	for _, c := range made {
		on[c.Host]++
		if c.Why == "" || len(c.Addresses) != 1 || c.State != cluster.Stopped {
			t.Errorf("%+v", c)
		}
	}
	if len(made) != 31 || made[0].Name != "web-1" || made[29].Name != "web-30" || made[30].Name != "db" ||
		len(on) != 3 {
		t.Errorf("%d were made, on %v", len(made), on)
	}
	for name, req := range map[string]api.CreateRequest{
		"a name that is taken": agenttest.Request("web", 2, 16<<20),
		"one address for several": {
			Spec: cluster.Spec{
				Template: "tiny", Name: "x", Addresses: []string{"10.0.0.7"}, Limits: cluster.Limits{RAM: 16 << 20},
			}, Count: 2,
		},
		"too many":                  agenttest.Request("y", api.MaxCreate+1, 16<<20),
		"a template that is not":    {Spec: cluster.Spec{Template: "none", Limits: cluster.Limits{RAM: 16 << 20}}},
		"more than the capacity":    agenttest.Request("z", 500, 16<<20),
		"limits that make no sense": agenttest.Request("w", 2, 1),
	} {
		before, err := hosts[0].Containers(ctx)
		agenttest.Must(t, err)
		if _, err := hosts[0].CreateMany(ctx,
			api.CreateManyRequest{Containers: []api.CreateRequest{agenttest.Request("good", 3, 16<<20), req}}); err ==
			nil {
			t.Errorf("%s: it was done", name)
		}
		after, err := hosts[0].Containers(ctx)
		agenttest.Must(t, err)
		if len(after) != len(before) {
			t.Errorf("%s: it was refused and yet %d containers came", name, len(after)-len(before))
		}
	}
	_, err = hosts[0].CreateMany(ctx,
		api.CreateManyRequest{Containers: []api.CreateRequest{agenttest.Request("z", 500, 16<<20)}})
	agenttest.WantError(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "of 500 containers fit") {
		t.Errorf("the refusal says %v", err)
	}
}

// A batch is atomic even if the leader fails. If nothing was created, the same request can be repeated.
func TestBatchIsAtomicOnLeaderLoss(t *testing.T) {
	t.Parallel()
	for _, point := range []string{"raft.asked.CreateContainers", "raft.committed.CreateContainers"} {
		t.Run(point, func(t *testing.T) {
			var stop sync.Once
			lost := make(chan struct{})
			l := &agenttest.Cluster{T: t, RAM: 1 << 40, RealTiming: true}
			l.Failpoint = func(host, at string) {
				if at == point && host == "host1" {
					stop.Do(func() { close(lost) })
					<-l.Hosts[0].Node().Services.Placement.Context.Done() // the agent is stopping
				}
			}
			l.Grow(3)
			l.Hosts[0].WaitForThreeVoters()
			req := api.CreateManyRequest{Containers: []api.CreateRequest{agenttest.Request("web", 1500, 16<<20)}}
			done := make(chan error, 1)
			go func() {
				_, err := l.Hosts[1].CreateMany(t.Context(), req)
				done <- err
			}()
			select {
			case <-lost:
			case err := <-done:
				t.Fatalf("the leader was another one, and was not lost: %v", err)
			}
			l.Hosts[0].Stop()
			if err := <-done; err == nil {
				t.Error("it was said to be done")
			}
			all, err := l.Leader().Containers(t.Context()) // another host's replica may lag
			agenttest.Must(t, err)
			if len(all) != 0 && len(all) != 1500 {
				t.Fatalf("%d of 1500 are there", len(all))
			}
			made, err := l.Hosts[1].CreateMany(t.Context(), req)
			if (err == nil) != (len(all) == 0) || err == nil && len(made) != 1500 {
				t.Errorf("with %d there, the same request made %d: %v", len(all), len(made), err)
			}
		})
	}
}

// With many concurrent clients, every container gets unique numbers and its own capacity.
func TestConcurrentCreates(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, RealTiming: true}
	l.Grow(3)
	hosts := l.Hosts
	var clients sync.WaitGroup
	for i := range 30 {
		clients.Go(func() {
			c, err := hosts[i%3].Create(t.Context(), agenttest.Request(fmt.Sprintf("c%d", i), 0, 16<<20))
			if err != nil || c.Name != fmt.Sprintf("c%d", i) {
				t.Errorf("client %d got %+v, %v", i, c.Name, err)
			}
		})
	}
	clients.Wait()
	all, err := hosts[0].Containers(t.Context())
	agenttest.Must(t, err)
	seen := map[string]bool{}
	for _, c := range all {
		seen[c.MAC], seen[c.Addresses[0]] = true, true
	}
	if len(all) != 30 || len(seen) != 60 {
		t.Errorf("%d containers with %d different numbers", len(all), len(seen))
	}
}

func TestWaitForCapacity(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	ctx := t.Context()
	first := hosts[0].Run("first", 700<<20)
	req := agenttest.Request("late", 0, 700<<20)
	req.Start = true
	_, err := hosts[0].Create(ctx, req)
	agenttest.WantError(t, err, api.CodeNoFit)
	req.WaitForCapacity = true
	late, err := hosts[0].Create(ctx, req)
	agenttest.Must(t, err)
	if late.Host != "" || late.State != cluster.Pending || !strings.Contains(late.Detail, "memory") {
		t.Fatalf("it is on %q, %s: %s", late.Host, late.State, late.Detail)
	}
	_, err = hosts[0].Migrate(ctx, "late", api.MigrateRequest{})
	agenttest.WantError(t, err, api.CodeConflict)

	_, err = hosts[0].Action(ctx, "first", "destroy", api.ActionRequest{Force: true})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "it runs once capacity is free", func() error {
		c, err := hosts[0].Container(ctx, "late")
		if err == nil && (c.State != cluster.Running || !l.Host("host1").Engine.Runs(c.ID)) {
			err = fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return err
	})
	if l.Host("host1").Engine.Runs(first.ID) {
		t.Error("the one before it still runs")
	}

	req.Name = "never"
	_, err = hosts[0].Create(ctx, req)
	agenttest.Must(t, err)
	_, err = hosts[0].Action(ctx, "never", "destroy", api.ActionRequest{})
	agenttest.Must(t, err)
	_, err = hosts[0].Container(ctx, "never")
	agenttest.WantError(t, err, api.CodeNotFound)
}

// Placement rules apply within a batch: three hosts take three containers of a group limited to one per host.
func TestRulesApplyWithinBatch(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	one := agenttest.Request("web", 4, 16<<20)
	one.Rules = cluster.Rules{Group: "web", MaxPerHost: 1}
	_, err := hosts[0].CreateMany(t.Context(), api.CreateManyRequest{Containers: []api.CreateRequest{one}})
	agenttest.WantError(t, err, api.CodeNoFit)
	one.Count = 3
	made, err := hosts[0].CreateMany(t.Context(), api.CreateManyRequest{Containers: []api.CreateRequest{one}})
	agenttest.Must(t, err)
	on := map[string]bool{}
	for _, c := range made {
		on[c.Host] = true
	}
	if len(on) != 3 {
		t.Errorf("three of a group with one per host are on %v", on)
	}
	pinned := agenttest.Request("db", 0, 16<<20)
	pinned.Rules.Pinned = "host2"
	if c, err := hosts[0].Create(t.Context(), pinned); err != nil || c.Host != "host2" {
		t.Errorf("what is pinned to host2 is on %s, %v", c.Host, err)
	}
}
