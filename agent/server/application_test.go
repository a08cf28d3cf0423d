package server_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The values of variables are as secret as the container's files, and a command is as powerful as exec.
func TestApplicationAccess(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	const env = `"env":{"PASSWORD":"hush"}`
	web := createIn(hc.customer, "acme", "web", env+`,"command":["sleep","9"],"user":"app"`)
	bound := createIn(hc.admin, "acme", "bound", env+`,"bind":["/etc:/mnt:shared"]`)
	if web.Env["PASSWORD"] != "hush" {
		t.Errorf("its owner sees %v", web.Env)
	}
	for _, project := range []string{"", "acme"} {
		viewer := hc.leader.As(hc.leader.NewUser("viewer"+project, cluster.RoleViewer, project))
		for _, route := range []api.Route{api.RouteContainer.With(web.ID), api.RouteContainers, api.RouteStatus} {
			if text := viewer.Want(http.StatusOK, route, ""); strings.Contains(text, "hush") ||
				!strings.Contains(text, "PASSWORD") {
				t.Errorf("a viewer gets from %s: %s", route, text)
			}
		}
	}
	if text := hc.operator.Want(http.StatusOK, api.RouteContainer.With(bound.ID), ""); strings.Contains(text, "hush") {
		t.Errorf("a user who may not enter the container gets %s", text)
	}
	for _, setting := range []string{
		`"command":["sh"]`, `"entrypoint":["sh"]`, `"env":{"LD_PRELOAD":"/x"}`, `"unset_env":["PASSWORD"]`,
	} {
		hc.operator.Want(http.StatusForbidden, api.RouteSet.With(bound.ID), "{"+setting+"}")
		hc.customer.Want(http.StatusOK, api.RouteSet.With(web.ID), "{"+setting+"}")
	}
	hc.admin.Want(http.StatusBadRequest, api.RouteSet.With(bound.ID), `{"user":"app"}`) // it boots an init
}
