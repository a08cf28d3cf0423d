package agent

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/server/confine"
	"github.com/vzcluster/vzcluster/cluster"
)

// hold starts a request and returns once the agent reads its body. The result sends the body and returns the status, or
// 0 if the agent has closed the connection.
func (u *remoteUser) hold(route api.Route, body string) (finish func() int) {
	u.t.Helper()
	from, to := io.Pipe()
	req, err := http.NewRequestWithContext(u.t.Context(), route.Method(), u.url+route.Path(), from)
	must(u.t, err)
	req.Header.Set("Authorization", "Bearer "+u.token)
	req.Header.Set("Expect", "100-continue")
	reading, status := make(chan struct{}), make(chan int, 1)
	req = req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{Got100Continue: func() { close(reading) }}))
	go func() {
		defer close(status)
		if res, err := u.http.Do(req); err == nil {
			res.Body.Close()
			status <- res.StatusCode
		}
	}()
	select {
	case <-reading:
	case got := <-status:
		u.t.Fatalf("%s ended early with status %d", route, got)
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
	thief := hc.leader.as(hc.leader.newUser("thief", cluster.RoleAdmin, ""))
	finish := thief.hold(api.RouteUserCreate, `{"name":"again","role":"admin"}`)
	hc.admin.want(http.StatusOK, api.RouteUserDelete.With("thief"), "")
	if status := finish(); status/100 == 2 || hc.leader.node().store.State().User("again") != nil {
		t.Errorf("a revoked token created a user: status %d", status)
	}

	finish = hc.customer.hold(api.RouteTemplatePut.With("one"), "a root")
	hc.customer.want(http.StatusConflict, api.RouteTemplatePut.With("two"), "another root")
	if status := finish(); status/100 != 2 {
		t.Errorf("the first upload ended with status %d", status)
	}
}

func TestReplacedTemplatesDoNotPileUp(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	customer := hc.leader.as(hc.customer.token)
	var first api.Template
	must(t, json.Unmarshal([]byte(customer.want(http.StatusOK, api.RouteTemplatePut.With("own"), "root 1")), &first))
	for _, archive := range []string{"root 2", "root 3"} {
		customer.want(http.StatusOK, api.RouteTemplatePut.With("own"), archive)
	}
	if text := hc.admin.want(http.StatusOK, api.RouteTemplateGC, `{"dry_run":true}`); strings.Contains(text, first.Digest) {
		t.Errorf("the first archive is still on a host: %s", text)
	}
}

func TestNoDetourToTheHost(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	hc.admin.want(http.StatusOK, api.RouteTemplatePut.With("base"), "a root")
	hc.admin.want(http.StatusOK, api.RouteVolumeCreate+"?project=acme", `{"name":"hostdir","source":"/srv/x"}`)
	hc.admin.want(http.StatusOK, api.RouteVolumeCreate+"?project=acme", `{"name":"programs","size":134217728}`)
	hc.admin.want(http.StatusOK, api.RouteCreate+"?project=acme",
		strings.Replace(small("bound", `"bind":["/srv/x:/mnt:shared"],"volume":["programs:/opt:ro"]`), "tiny", "base", 1))
	for _, u := range []*remoteUser{hc.leader.as(hc.customer.token), hc.leader.as(hc.operator.token)} {
		u.want(http.StatusForbidden, api.RouteTemplatePut.With("base")+"?project=acme&init=/bin/other", "a root")
		u.want(http.StatusForbidden, api.RouteCreate+"?project=acme", small("writer", `"volume":["programs:/opt"]`))
		u.want(http.StatusForbidden, api.RouteVolumeDelete.With("acme/hostdir"), "")
	}
	hc.operator.want(http.StatusOK, api.RouteTemplatePut.With("base"), "a newer root")

	for _, network := range []string{`"name":"storage","kind":"vlan","vlan":7`, `"name":"own","project":"acme","kind":"vlan","vlan":8`} {
		hc.admin.want(http.StatusOK, api.RouteNetworkCreate, "{"+network+"}")
	}
	web := hc.customer.create("acme", "web", `"network":"own"`)
	hc.customer.want(http.StatusForbidden, api.RouteCreate, small("bad", `"network":"storage"`))
	attach := `{"nic":[{"name":"eth1","network":"default/storage"}]}`
	hc.customer.want(http.StatusForbidden, api.RouteSet.With(web.ID), attach)
	hc.operator.want(http.StatusOK, api.RouteSet.With(web.ID), attach)

	half, ports := strings.Repeat("x", 3000), []string{}
	for port := range 33 {
		ports = append(ports, fmt.Sprintf(`"%d:80"`, 2000+port))
	}
	hc.customer.want(http.StatusOK, api.RouteSet.With(web.ID), `{"labels":{"a":"`+half+`"}}`)
	for _, setting := range []string{`"labels":{"b":"` + half + `"}`, `"description":"` + half + half + `"`, `"publish":[` + strings.Join(ports, ",") + `]`} {
		hc.customer.want(http.StatusForbidden, api.RouteSet.With(web.ID), "{"+setting+"}")
	}
}

func TestNothingLeaksBesideTheFilter(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	nobody := hc.leader.as("")
	_, real := nobody.call(api.RouteEnroll+"?project=acme", "{}")
	if _, missing := nobody.call(api.RouteEnroll+"?project=absent", "{}"); real != missing {
		t.Errorf("a stranger can tell which projects exist: %s and %s", real, missing)
	}

	hc.customer.want(http.StatusOK, api.RouteCreate, strings.Replace(small("big", `"wait_for_capacity":true`), "16M", "900G", 1))
	if text := hc.leader.as(hc.customer.token).want(http.StatusConflict, api.RouteLogs.With("big"), ""); !strings.Contains(text, confine.NoCapacity) {
		t.Errorf("a waiting container describes the hosts: %s", text)
	}

	hc.admin.want(http.StatusOK, api.RouteSnapshotCreate.With(hc.admin.create("rival", "db", "").ID), `{"name":"secret"}`)
	for project, want := range map[api.Route]bool{"acme": false, "rival": true} {
		if text := hc.operator.want(http.StatusOK, api.RouteOperations+"?project="+project, ""); strings.Contains(text, "secret") != want {
			t.Errorf("operations of project %s: %s", project, text)
		}
	}
}
