package view

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestUnhealthyHost(t *testing.T) {
	const reason = "its disk is stalled"
	hosts := []api.Host{
		{Name: "h1", State: cluster.HostActive, Alive: true, Healthy: true},
		{Name: "h2", State: cluster.HostCordoned, Alive: true, Unhealthy: reason},
	}
	for what, text := range map[string]string{
		"status":    Status(api.Status{Joined: true, Host: "h1", Leader: "h1", Quorum: true, Hosts: hosts}).Table(),
		"host ls":   Hosts(hosts).Table(),
		"host show": Host(hosts[1]).Table(),
	} {
		if !strings.Contains(text, "unhealthy,cordoned") || !strings.Contains(text, reason) {
			t.Errorf("%s lacks the state or the reason:\n%s", what, text)
		}
	}
	if text := Status(api.Status{Joined: true, Host: "h2", Hosts: hosts}).Table(); strings.Contains(text, "NO QUORUM") {
		t.Errorf("an unhealthy host cannot know that there is no quorum:\n%s", text)
	}
}

func TestHostsShowDifferentVersions(t *testing.T) {
	for version, want := range map[string]bool{"0.1.0": false, "0.2.0": true} {
		v := Hosts([]api.Host{{Name: "a", Version: "0.1.0"}, {Name: "b", Version: version, Unhealthy: "full"}})
		at := slices.Index(v.Header, "VERSION")
		if narrow := at < len(v.Header)-v.WideColumns; narrow != want || v.Rows[1][at] != version {
			t.Errorf("with %s: %+v", version, v)
		}
	}
}

func TestStatusShowsPreparedUpgrade(t *testing.T) {
	for _, restarting := range []bool{true, false} {
		h := api.NewHost(&cluster.Host{Name: "h1", Restarting: restarting})
		h.Alive = true
		text := Status(api.Status{Joined: true, Hosts: []api.Host{h}}).Table()
		if strings.Contains(text, "h1 begins no operation") != restarting {
			t.Errorf("with restarting %v:\n%s", restarting, text)
		}
	}
}
