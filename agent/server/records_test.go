package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestUsageRecordsOfProjects(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	admin := h.As(h.NewUser("boss", cluster.RoleAdmin, ""))
	usage := func(u *agenttest.User, query string) (r api.UsageReport, rows string) {
		t.Helper()
		agenttest.Must(t, json.Unmarshal([]byte(u.Want(http.StatusOK, api.RouteUsage+api.Route(query), "")), &r))
		for _, c := range r.Containers {
			rows += fmt.Sprintf("%s/%s deleted=%t;", c.Project, c.Name, c.ProjectDeleted)
		}
		return r, rows
	}
	admin.Want(http.StatusOK, api.RouteProjectCreate, `{"name":"acme"}`)
	old := createIn(admin, "acme", "old", "")
	h.Engine.With(func(e *agenttest.Engine) { e.CPU = map[int]int64{old.ID: 2e6} })
	h.Stop() // the agent saves the counters, and the next one reports them
	h.Start()
	agenttest.Eventually(t, "the project is deleted", func() error {
		admin.Call(api.RouteDestroy.With(old.ID)+"?now=1&force=1", "")
		if status, body := admin.Call(api.RouteProjectDelete.With("acme"), ""); status >= 300 {
			return fmt.Errorf("%d: %s", status, body)
		}
		return nil
	})
	agenttest.Eventually(t, "its counters are reported", func() error {
		if r, rows := usage(admin, "?project=acme"); rows != "acme/old deleted=true;" || len(r.Projects) != 1 ||
			r.Containers[0].Destroyed.IsZero() || r.Projects[0].CPUSeconds != 2.005 || r.Projects[0].LocalInBytes != 7 {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})

	admin.Want(http.StatusOK, api.RouteProjectCreate, `{"name":"acme"}`)
	createIn(admin, "acme", "new", "")
	customer := h.As(h.NewUser("ann", cluster.RoleViewer, "acme"))
	if r, rows := usage(customer, ""); rows != "acme/new deleted=false;" || len(r.Projects) != 1 {
		t.Errorf("the next project of that name sees %+v", r)
	}
	if months := customer.Want(http.StatusOK, api.RouteUsageMonths, ""); !strings.Contains(months, "cpu_seconds") ||
		strings.Contains(months, "2.0") {
		t.Errorf("its months are %s", months)
	}
	if r, _ := usage(admin, ""); len(r.Projects) != 3 || len(r.Containers) != 3 {
		t.Errorf("the administrator sees %+v", r)
	}
	if status, body := customer.Call(api.RouteUsage+"?project=default", ""); status < 400 {
		t.Errorf("another project: %s", body)
	}
	admin.Want(http.StatusBadRequest, api.RouteUsage+"?month=2026-13", "")
	for _, query := range []string{"project=typo", "month=1999-12", fmt.Sprintf("month=%d-01", time.Now().Year()+2)} {
		admin.Want(http.StatusNotFound, api.RouteUsage+api.Route("?"+query), "")
	}
}
