package agent

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// waitForEvents waits until the selected events include the given types, and returns them.
func (h *testHost) waitForEvents(t *testing.T, q api.EventQuery, types ...cluster.EventType) (events []api.Event) {
	t.Helper()
	eventually(t, fmt.Sprint("the timeline has ", types), func() (err error) {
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
	l, hosts := newCluster(t, 3)
	eventually(t, "three hosts vote", func() error { return threeVoters(hosts[0]) })
	leader, watcher, other := l.leader(), l.followers()[0], l.followers()[1]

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

	web := other.create("web", 64<<20)
	_, err := other.Action(ctx, "web", "destroy", api.ActionRequest{Now: true})
	must(t, err)
	_, err = other.Action(ctx, "nobody", "start", api.ActionRequest{})
	wantCode(t, err, api.CodeNotFound)
	other.waitForEvents(t, api.EventQuery{}, cluster.TypeRequestRefused)

	leader.stop()
	down := other.waitForEvents(t, api.EventQuery{Types: []string{"host.down"}}, cluster.TypeHostDown)
	if len(down) != 1 || down[0].Host != leader.cfg.Name {
		t.Errorf("%s is down, but the events are %+v", leader.cfg.Name, down)
	}
	leader.start()
	watcher.stop()
	other.create("db", 64<<20)
	watcher.start()
	other.waitForEvents(t, api.EventQuery{}, cluster.TypeHostUp)

	events := leader.waitForEvents(t, api.EventQuery{Container: "web"}, cluster.TypeContainerCreated, cluster.TypeContainerStarted, cluster.TypeContainerDestroyed)
	destroyed := func(e api.Event) bool {
		return e.Message == "destroy a container: web" && e.Container == web.ID && e.User != "" && e.Address == "local" && e.Host == other.cfg.Name
	}
	if len(slices.DeleteFunc(slices.Clone(events), func(e api.Event) bool { return !destroyed(e) })) != 1 {
		t.Errorf("the request to destroy web is not recorded once in %+v", events)
	}
	eventually(t, "the stream has the events of the list", func() error {
		all, err := other.Events(ctx, api.EventQuery{Limit: 3})
		mu.Lock()
		defer mu.Unlock()
		if err == nil && !slices.EqualFunc(all, streamed, func(e api.Event, id uint64) bool { return e.ID == id }) {
			err = fmt.Errorf("the stream has %v, and the list %+v", streamed, all)
		}
		return err
	})
}
