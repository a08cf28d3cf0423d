package server_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
)

func TestDryRun(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	web := createIn(hc.customer, "acme", "web", "")
	address := `"ip":["` + web.Addresses[0] + `"]`
	createIn(hc.admin, "rival", "other", `"publish":["8080:80"]`)
	container := func(name, more string) string { return `{"container":` + small(name, more) + `}` }
	const (
		volume  = `{"volume":{"name":"data","size":134217728}}`
		project = `{"project":{"name":"new","containers":1}}`
		network = `{"network":{"name":"new/inner","kind":"overlay","pools":[{"prefix":"10.9.0.0/24"}]}}`
		raise   = `{"update":true,"project":{"name":"new","containers":2}}`
	)
	full := project + "," + container("new/a", "")
	for _, c := range []struct {
		user                   *agenttest.User
		assume, check, refusal string
	}{
		{hc.customer, "", container("db", ""), ""},
		{hc.customer, "", `{"container":{"template":"tinx"}}`, "tinx"},
		{hc.customer, "", `{"container":{"template":"tiny","ram":"900T"}}`, "enough free capacity"},
		{hc.customer, "", container("db", `"user_data":"#!/bin/sh"`), "does not run cloud-init"},
		{hc.customer, "", container("db", `"pin":"host1"`), "may not"},
		{hc.customer, "", project, "may not"},
		{hc.customer, `{"remove_container":"web"}`, container("web", address), ""},
		{hc.customer, "", container("web", ""), "is taken"},
		{hc.customer, `{"remove_container":"102"}`, container("db", `"publish":["8080:80"]`), "8080"},
		{hc.customer, volume, container("db", `"volume":["data:/srv"]`), ""},
		{hc.customer, "", container("db", `"volume":["data:/srv"]`), "not found"},
		{hc.customer, volume + `,{"remove_volume":"data"}`, volume, ""},
		{hc.admin, project + "," + network, container("new/a", `"network":"inner"`), ""},
		{hc.admin, full, container("new/b", ""), "quota"},
		{hc.admin, full + "," + raise, container("new/b", ""), ""},
	} {
		status, text := c.user.Call(api.RouteDryRun, `{"assume":[`+c.assume+`],"check":`+c.check+`}`)
		refused := status >= http.StatusBadRequest
		if refused != (c.refusal != "") || !strings.Contains(text, c.refusal) {
			t.Errorf("%s after %s: got %d %s, want %q", c.check, c.assume, status, text, c.refusal)
		}
	}
	if s := hc.leader.Node().Store.State(); s.Count() != 2 || len(s.Volumes()) > 0 || s.Project("new") != nil {
		t.Error("a dry run has changed the state")
	}
}
