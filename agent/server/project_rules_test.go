package server_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

func TestProjectDefaultsAndMaxima(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	set := api.RouteProjectSet.With("acme")
	for _, bad := range []string{
		`{"maxima":{"name":"x"}}`, `{"maxima":{"ram":"1K"}}`, `{"defaults":{"ram":"lots"}}`, `{"firewall":["drop"]}`,
	} {
		hc.admin.Want(http.StatusBadRequest, set, bad)
	}
	hc.admin.Want(http.StatusNotFound, set, `{"grant_networks":{"absent":1}}`)
	old := createIn(hc.customer, "acme", "old", `"pids":9000`)
	rules := `{"defaults":{"pids":"500","net_out":"10mbit"},"maxima":{"pids":"5000","net-out":"50mbit",` +
		`"write_rate":"8M"}}`
	hc.customer.Want(http.StatusForbidden, set, rules)
	if text := hc.admin.Want(http.StatusOK, set, rules); !strings.Contains(text, "is above the maximum of pids") {
		t.Errorf("the response does not name %s: %s", old.Name, text)
	}
	if c := createIn(hc.customer, "acme", "web", ""); c.PIDs != 500 || c.NetOut != 10e6 || c.WriteRate != 8<<20 {
		t.Errorf("a new container has %+v", c.Limits)
	}
	agenttest.WaitUntil(t, "the follower's table of settings has the project's default", func() bool {
		return strings.Contains(hc.customer.Want(http.StatusOK, api.RouteContainerSettings, ""), `"10mbit"`)
	})
	// The usual default must reach the server if the user has chosen it.
	chosen := api.CreateRequest{Spec: setting.Defaults(), Project: "acme", Chosen: []string{"pids"}}
	chosen.Template, chosen.RAM, chosen.MilliCPU, chosen.Disk = "tiny", 16<<20, 100, 128<<20
	if c, err := hc.leader.Create(t.Context(), chosen); err != nil || c.PIDs != 4096 || c.NetOut != 10e6 {
		t.Errorf("a container with chosen limits has %+v: %v", c.Limits, err)
	}
	hc.customer.Want(http.StatusOK, api.RouteSet.With("web"), `{"net_out":"50mbit"}`)
	for _, u := range []*agenttest.User{hc.customer, hc.admin} {
		u.Want(http.StatusForbidden, api.RouteSet.With("web")+"?project=acme", `{"net_out":"51mbit"}`)
		u.Want(http.StatusForbidden, api.RouteCreate+"?project=acme", small("bad", `"write_rate":0`))
		u.Want(http.StatusForbidden, api.RouteCreate+"?project=acme", // no host has that capacity
			`{"name":"huge","template":"tiny","ram":"1T","pids":5001}`)
	}
}

func TestDisabledContainerCannotBeCopied(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	ann := hc.leader.As(hc.customer.Token)
	ann.Want(http.StatusOK, api.RouteTemplatePut.With("own"), "a root")
	ann.Want(http.StatusOK, api.RouteVolumeCreate, `{"name":"data","size":134217728}`)
	createIn(ann, "acme", "spam", `"volume":["data:/srv"]`)
	createIn(ann, "acme", "web", "")
	ann.Want(http.StatusOK, api.RouteDestroy.With(createIn(ann, "acme", "old", "").ID), "")
	hc.admin.Want(http.StatusOK, api.RouteSet.With("spam")+"?project=acme", `{"disabled":true}`)
	from := func(template string) string { return strings.Replace(small("copy", ""), "tiny", template, 1) }
	for route, body := range map[api.Route]string{
		api.RouteCreate: from("own"), api.RouteImport: from(cluster.ImportedOther),
		api.RouteClone.With("spam"): `{"name":"copy"}`, api.RouteReinstall.With("web"): `{"template":"own"}`,
		api.RouteSet.With("web"): `{"volume":["data:/srv:ro"]}`, api.RouteTrashRestore.With("old"): "{}",
	} {
		if text := ann.Want(http.StatusForbidden, route, body); !strings.Contains(text, "is disabled") {
			t.Errorf("%s: %s", route, text)
		}
	}
	createIn(ann, "acme", "fresh", "")
}

func TestSuspendProject(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	web, idle := createIn(hc.customer, "acme", "web", `"state":"running"`), createIn(hc.customer, "acme", "idle", "")
	want := func(c api.Container, state cluster.ContainerState) {
		t.Helper()
		agenttest.Must(t, json.Unmarshal([]byte(hc.admin.Want(http.StatusOK, api.RouteContainer.With(c.ID), "")), &c))
		if c.State != state {
			t.Errorf("%s is %s, want %s", c.Name, c.State, state)
		}
	}
	hc.customer.Want(http.StatusForbidden, api.RouteAction.With("web", "stop"), `{"grace":"1h"}`)

	follow := api.RouteLogs.With("web") + "?follow=1"
	var streams []io.ReadCloser
	for range 32 {
		res := hc.customer.Open(follow, "")
		defer res.Body.Close()
		streams = append(streams, res.Body)
	}
	hc.customer.Want(http.StatusTooManyRequests, follow, "")
	hc.customer.Want(http.StatusOK, api.RouteContainers, "")

	hc.operator.Want(http.StatusForbidden, api.RouteProjectSuspend.With("acme"), "")
	hc.admin.Want(http.StatusOK, api.RouteProjectSuspend.With("acme"), `{"reason":"unpaid invoice"}`)
	want(web, cluster.Stopped)
	for _, stream := range streams {
		_, _ = io.Copy(io.Discard, stream) // it must end
	}
	if text := hc.customer.Want(http.StatusForbidden, api.RouteContainers, ""); !strings.Contains(text, "unpaid") {
		t.Errorf("the refusal lacks the reason: %s", text)
	}
	hc.admin.Want(http.StatusConflict, api.RouteAction.With(web.ID, "start"), "")

	hc.admin.Want(http.StatusOK, api.RouteProjectResume.With("acme"), "")
	want(web, cluster.Running)
	want(idle, cluster.Stopped)
	hc.customer.Want(http.StatusOK, api.RouteLogs.With("web"), "")
}
