package server_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/server/confine"
	"github.com/vzcluster/vzcluster/cluster"
)

// hold starts a request and returns once the agent reads its body. The result sends the body and returns the status, or
// 0 if the agent has closed the connection.
func hold(u *agenttest.User, route api.Route, body string) (finish func() int) {
	u.T.Helper()
	from, to := io.Pipe()
	req, err := http.NewRequestWithContext(u.T.Context(), route.Method(), u.URL+route.Path(), from)
	agenttest.Must(u.T, err)
	req.Header.Set("Authorization", "Bearer "+u.Token)
	req.Header.Set("Expect", "100-continue")
	reading, status := make(chan struct{}), make(chan int, 1)
	req = req.WithContext(httptrace.WithClientTrace(req.Context(),
		&httptrace.ClientTrace{Got100Continue: func() { close(reading) }}))
	go func() {
		defer close(status)
		if res, err := u.HTTP.Do(req); err == nil {
			res.Body.Close()
			status <- res.StatusCode
		}
	}()
	select {
	case <-reading:
	case got := <-status:
		u.T.Fatalf("%s ended early with status %d", route, got)
	}
	return func() int {
		_, _ = io.WriteString(to, body) // fails if the request has ended
		to.Close()
		return <-status
	}
}

func TestHeldRequests(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	thief := hc.leader.As(hc.leader.NewUser("thief", cluster.RoleAdmin, ""))
	finish := hold(thief, api.RouteUserCreate, `{"name":"again","role":"admin"}`)
	hc.admin.Want(http.StatusOK, api.RouteUserDelete.With("thief"), "")
	if status := finish(); status/100 == 2 || hc.leader.Node().Store.State().User("again") != nil {
		t.Errorf("a revoked token created a user: status %d", status)
	}

	finish = hold(hc.customer, api.RouteTemplatePut.With("one"), "a root")
	hc.customer.Want(http.StatusConflict, api.RouteTemplatePut.With("two"), "another root")
	if status := finish(); status/100 != 2 {
		t.Errorf("the first upload ended with status %d", status)
	}
}

func TestReplacedTemplatesDoNotPileUp(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	customer := hc.leader.As(hc.customer.Token)
	var first api.Template
	agenttest.Must(t, json.Unmarshal([]byte(customer.Want(http.StatusOK, api.RouteTemplatePut.With("own"), "root 1")),
		&first))
	for _, archive := range []string{"root 2", "root 3"} {
		customer.Want(http.StatusOK, api.RouteTemplatePut.With("own"), archive)
	}
	if text := hc.admin.Want(http.StatusOK, api.RouteTemplateGC, `{"dry_run":true}`); strings.Contains(text,
		first.Digest) {
		t.Errorf("the first archive is still on a host: %s", text)
	}
}

func TestNoDetourToTheHost(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	hc.admin.Want(http.StatusOK, api.RouteTemplatePut.With("base"), "a root")
	hc.admin.Want(http.StatusOK, api.RouteVolumeCreate+"?project=acme", `{"name":"hostdir","source":"/srv/x"}`)
	hc.admin.Want(http.StatusOK, api.RouteVolumeCreate+"?project=acme", `{"name":"programs","size":134217728}`)
	hc.admin.Want(http.StatusOK, api.RouteCreate+"?project=acme",
		strings.Replace(small("bound", `"bind":["/srv/x:/mnt:shared"],"volume":["programs:/opt:ro"]`), "tiny",
			"base", 1))
	for _, u := range []*agenttest.User{hc.leader.As(hc.customer.Token), hc.leader.As(hc.operator.Token)} {
		u.Want(http.StatusForbidden, api.RouteTemplatePut.With("base")+"?project=acme&init=/bin/other", "a root")
		u.Want(http.StatusForbidden, api.RouteCreate+"?project=acme", small("writer", `"volume":["programs:/opt"]`))
		u.Want(http.StatusForbidden, api.RouteVolumeDelete.With("acme/hostdir"), "")
	}
	hc.operator.Want(http.StatusOK, api.RouteTemplatePut.With("base"), "a newer root")

	for _, network := range []string{
		`"name":"storage","kind":"vlan","vlan":7`, `"name":"own","project":"acme","kind":"vlan","vlan":8`,
	} {
		hc.admin.Want(http.StatusOK, api.RouteNetworkCreate, "{"+network+"}")
	}
	web := createIn(hc.customer, "acme", "web", `"network":"own"`)
	hc.customer.Want(http.StatusForbidden, api.RouteCreate, small("bad", `"network":"storage"`))
	attach := `{"nic":[{"name":"eth1","network":"default/storage"}]}`
	hc.customer.Want(http.StatusForbidden, api.RouteSet.With(web.ID), attach)
	hc.operator.Want(http.StatusForbidden, api.RouteSet.With(web.ID), attach)
	hc.admin.Want(http.StatusOK, api.RouteProjectSet.With("acme"), `{"grant_networks":{"storage":0}}`)
	hc.customer.Want(http.StatusOK, api.RouteSet.With(web.ID), attach)

	half, ports := strings.Repeat("x", 3000), []string{}
	for port := range 33 {
		ports = append(ports, fmt.Sprintf(`"%d:80"`, 2000+port))
	}
	hc.customer.Want(http.StatusOK, api.RouteSet.With(web.ID), `{"labels":{"a":"`+half+`"}}`)
	for _, setting := range []string{
		`"labels":{"b":"` + half + `"}`, `"description":"` + half + half + `"`,
		`"publish":[` + strings.Join(ports, ",") + `]`,
	} {
		hc.customer.Want(http.StatusForbidden, api.RouteSet.With(web.ID), "{"+setting+"}")
	}
}

func TestNothingLeaksBesideTheFilter(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	nobody := hc.leader.As("")
	_, real := nobody.Call(api.RouteEnroll+"?project=acme", "{}")
	if _, missing := nobody.Call(api.RouteEnroll+"?project=absent", "{}"); real != missing {
		t.Errorf("a stranger can tell which projects exist: %s and %s", real, missing)
	}

	hc.customer.Want(http.StatusOK, api.RouteCreate,
		strings.Replace(small("big", `"wait_for_capacity":true`), "16M", "900G", 1))
	if text := hc.leader.As(hc.customer.Token).Want(http.StatusConflict, api.RouteLogs.With("big"),
		""); !strings.Contains(text, confine.NoCapacity) {
		t.Errorf("a waiting container describes the hosts: %s", text)
	}

	hc.admin.Want(http.StatusOK, api.RouteSnapshotCreate.With(createIn(hc.admin, "rival", "db", "").ID),
		`{"name":"secret"}`)
	for project, want := range map[api.Route]bool{"acme": false, "rival": true} {
		if text := hc.operator.Want(http.StatusOK, api.RouteOperations+"?project="+project,
			""); strings.Contains(text, "secret") != want {
			t.Errorf("operations of project %s: %s", project, text)
		}
	}
}
