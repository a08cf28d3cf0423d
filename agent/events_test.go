package agent_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// waitForEvents waits until the selected events include the given types, and returns them.
func waitForEvents(h *agenttest.Host, q api.EventQuery, types ...cluster.EventType) (events []api.Event) {
	t := h.T
	t.Helper()
	agenttest.Eventually(t, fmt.Sprint("the timeline has ", types), func() (err error) {
		events, err = h.Events(t.Context(), q)
		for _, want := range types {
			if err == nil && !slices.ContainsFunc(events, func(e api.Event) bool { return e.Type == want }) {
				err = fmt.Errorf("no %s in %+v", want, events)
			}
		}
		return err
	})
	return events
}

// The timeline outlives a container and a leader, and a stream has every event once although its host restarts.
func TestTimeline(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	leader, watcher, other := l.Leader(), l.Followers()[0], l.Followers()[1]

	var mu sync.Mutex
	var streamed []uint64
	ctx, cancel := context.WithCancel(t.Context())
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	follower := watcher.Client
	following.Go(func() {
		_ = follower.FollowEvents(ctx, api.EventQuery{}, client.EventHandler{Event: func(e api.Event) error {
			mu.Lock()
			defer mu.Unlock()
			streamed = append(streamed, e.ID)
			return nil
		}})
	})

	web := other.Run("web", 64<<20)
	_, err := other.Action(ctx, "web", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, err)
	_, err = other.Action(ctx, "nobody", "start", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeNotFound)
	waitForEvents(other, api.EventQuery{}, cluster.TypeRequestRefused)

	leader.Stop()
	down := waitForEvents(other, api.EventQuery{Types: []string{"host.down"}}, cluster.TypeHostDown)
	if len(down) != 1 || down[0].Host != leader.Config.Name {
		t.Errorf("%s is down, but the events are %+v", leader.Config.Name, down)
	}
	leader.Start()
	watcher.Stop()
	other.Run("db", 64<<20)
	watcher.Start()
	waitForEvents(other, api.EventQuery{}, cluster.TypeHostUp)

	events := waitForEvents(leader, api.EventQuery{Container: "web"}, cluster.TypeContainerCreated,
		cluster.TypeContainerStarted, cluster.TypeContainerDestroyed)
	destroyed := func(e api.Event) bool {
		return e.Message == e.User+" asked to destroy container web" && e.Container == web.ID && e.User != "" &&
			e.Address == "local" && e.Host == other.Config.Name
	}
	if len(slices.DeleteFunc(slices.Clone(events), func(e api.Event) bool { return !destroyed(e) })) != 1 {
		t.Errorf("the request to destroy web is not recorded once in %+v", events)
	}
	agenttest.Eventually(t, "the stream has the events of the list", func() error {
		all, err := other.Events(ctx, api.EventQuery{Limit: 3})
		mu.Lock()
		defer mu.Unlock()
		if err == nil && !slices.EqualFunc(all, streamed, func(e api.Event, id uint64) bool { return e.ID == id }) {
			err = fmt.Errorf("the stream has %v, and the list %+v", streamed, all)
		}
		return err
	})
}
