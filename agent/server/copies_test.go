package server_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestRightsToCaptureAndListChanges(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	web := createIn(hc.customer, "acme", "web", "")
	other := createIn(hc.admin, "rival", "secret", "")
	user := hc.leader.As(hc.leader.NewUser("uma", cluster.RoleUser, "acme"))
	viewer := hc.leader.As(hc.leader.NewUser("vera", cluster.RoleViewer, "acme"))
	queries := map[api.Route]api.Route{api.RouteCapture: "?interface=absent", api.RouteChanges: "?since=absent"}
	for route, query := range queries {
		viewer.Want(http.StatusForbidden, route.With(web.ID)+query, "")
		if text := user.Want(http.StatusNotFound, route.With(web.ID)+query, ""); !strings.Contains(text, "absent") {
			t.Errorf("%s has not reached its handler: %s", route, text)
		}
		if text := user.Want(http.StatusNotFound, route.With(other.ID)+query, ""); strings.Contains(text, "absent") {
			t.Errorf("%s has reached the container of another project: %s", route, text)
		}
	}
}

func TestRightsToUseAndCopyAContainer(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	web := createIn(hc.customer, "acme", "web", `"rm":true`)

	user := hc.leader.As(hc.leader.NewUser("uma", cluster.RoleUser, "acme"))
	user.Want(http.StatusOK, api.RouteAction.With(web.ID, "start"), `{}`)
	user.Want(http.StatusOK, api.RouteAction.With(web.ID, "stop"), `{}`)
	user.Want(http.StatusOK, api.RouteContainer.With("web"), "") // it is not in the trash
	for _, route := range []api.Route{
		api.RouteAction.With(web.ID, "destroy"), api.RouteDestroy.With(web.ID), api.RouteSet.With(web.ID),
		api.RouteReinstall.With(web.ID), api.RouteClones.With(web.ID), api.RouteTemplateCreate.With(web.ID),
	} {
		user.Want(http.StatusForbidden, route, `{}`)
	}

	for _, body := range []string{`{"project":"rival"}`, `{"host":"host1"}`, `{"clone":{"id":500}}`} {
		hc.customer.Want(http.StatusForbidden, api.RouteClones.With(web.ID), body)
	}
	hc.operator.Want(http.StatusForbidden, api.RouteChangeProject.With(web.ID), `{"project":"rival"}`)
	hc.customer.Want(http.StatusForbidden, api.RouteChangeProject.With(web.ID), `{"project":"rival"}`)
	create := api.RouteTemplateCreate.With(web.ID)
	hc.customer.Want(http.StatusForbidden, create, `{"name":"t","nameless":true}`)
	hc.customer.Want(http.StatusNotFound, create, `{"name":"default/t"}`)
	hc.operator.Want(http.StatusOK, api.RouteSet.With(web.ID), `{"disabled":true}`)
	hc.customer.Want(http.StatusForbidden, create, `{"name":"t"}`)
	hc.customer.Want(http.StatusForbidden, api.RouteClones.With(web.ID), `{"count":2}`)
}

func TestUnusedVolumeFollowsItsNextContainer(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	hc.admin.Want(http.StatusOK, api.RouteVolumeCreate, `{"name":"data","size":134217728}`)
	wantOn := func(host, more string) {
		t.Helper()
		c := createIn(hc.admin, "default", "db", `"volume":["data:/srv"]`+more)
		s := hc.leader.Node().Services.Store.State()
		if v := s.Volume("data"); c.Host != host || v.Host != host || s.Count() != 1 {
			t.Fatalf("db is on %s and its volume on %s, with %d containers; want %s", c.Host, v.Host, s.Count(), host)
		}
		hc.leader.Act("db", "destroy", api.ActionRequest{Now: true})
	}
	wantOn("host1", `,"host":"host1"`)
	wantOn("host2", `,"host":"host2"`)
	hc.admin.Want(http.StatusOK, api.RouteHostState.With("host2"), `{"state":"cordoned"}`)
	wantOn("host1", "")
}
