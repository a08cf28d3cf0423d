package agent

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The follower applies each create late. It is the container's host, and for some requests also the entry.
func TestRequestsRightAfterAChange(t *testing.T) {
	t.Parallel()
	var slow atomic.Value
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, failpoint: func(host, point string) {
		if slow.Load() == host && point == "raft.committed.CreateContainers" {
			time.Sleep(300 * time.Millisecond)
		}
	}}
	l.grow(2)
	leader, follower := l.leader(), l.followers()[0]
	_, err := leader.CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	must(t, err)
	admin, token := leader.as(leader.newUser("boss", cluster.RoleAdmin, "")), leader.newUser("ann", cluster.RoleAdmin, "acme")
	slow.Store(follower.cfg.Name)
	here := `"host":"` + follower.cfg.Name + `"`

	admin.create("acme", "web", here)
	leader.as(token).want(http.StatusOK, api.RouteCustomize.With("web"), "{}")
	admin.create("acme", "db", here)
	follower.as(token).want(http.StatusOK, api.RouteCustomize.With("db"), "{}")

	// The name passes to another container, which the user may not enter.
	admin.want(http.StatusOK, api.RouteSet.With("web")+"?project=acme", `{"name":"old"}`)
	bound := admin.create("acme", "web", here+`,"bind":["/srv/x:/mnt:shared"]`)
	if text := follower.as(token).want(http.StatusForbidden, api.RouteCustomize.With("web"), "{}"); !strings.Contains(text, bound.Ref()) {
		t.Errorf("the request did not reach the new container: %s", text)
	}
	follower.as(token).want(http.StatusOK, api.RouteCustomize.With("old"), "{}")
}
