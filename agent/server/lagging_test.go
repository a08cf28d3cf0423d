package server_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The follower applies each create late. It is the container's host, and for some requests also the entry.
func TestRequestsRightAfterAChange(t *testing.T) {
	t.Parallel()
	var slow atomic.Value
	l := &agenttest.Cluster{T: t, Failpoint: func(host, point string) {
		if slow.Load() == host && point == "raft.committed.CreateContainers" {
			time.Sleep(300 * time.Millisecond)
		}
	}}
	l.Grow(2)
	leader, follower := l.Leader(), l.Followers()[0]
	_, err := leader.CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	agenttest.Must(t, err)
	admin, token := leader.As(leader.NewUser("boss", cluster.RoleAdmin, "")), leader.NewUser("ann",
		cluster.RoleAdmin, "acme")
	slow.Store(follower.Config.Name)
	here := `"host":"` + follower.Config.Name + `"`

	createIn(admin, "acme", "web", here)
	leader.As(token).Want(http.StatusOK, api.RouteCustomize.With("web"), "{}")
	createIn(admin, "acme", "db", here)
	follower.As(token).Want(http.StatusOK, api.RouteCustomize.With("db"), "{}")

	// The name passes to another container, which the user may not enter.
	admin.Want(http.StatusOK, api.RouteSet.With("web")+"?project=acme", `{"name":"old"}`)
	bound := createIn(admin, "acme", "web", here+`,"bind":["/srv/x:/mnt:shared"]`)
	if text := follower.As(token).Want(http.StatusForbidden, api.RouteCustomize.With("web"),
		"{}"); !strings.Contains(text, bound.Ref()) {
		t.Errorf("the request did not reach the new container: %s", text)
	}
	follower.As(token).Want(http.StatusOK, api.RouteCustomize.With("old"), "{}")
}
