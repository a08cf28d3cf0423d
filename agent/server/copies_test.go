package server_test

import (
	"net/http"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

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
