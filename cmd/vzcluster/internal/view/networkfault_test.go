package view

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestNetworkFaultOfAHost(t *testing.T) {
	h := api.Host{Name: "h1", Alive: true, NetworkFault: cluster.NetworkFault{Reason: "vzx7 is missing"}}
	c := api.Container{Status: cluster.Status{NetworkFault: "vzx7 is missing"}, NetworkFaultOfHost: true}
	for want, shown := range map[string]any{
		"warning: h1 has a network fault": Status(api.Status{Joined: true, Hosts: []api.Host{h}}),
		"REASON":                          Hosts([]api.Host{h}),
		"health network fault":            Host(h),
		"a restart does not help":         networkFault(c),
	} {
		if text := fmt.Sprint(shown); !strings.Contains(text, want) || !strings.Contains(text, "vzx7") {
			t.Errorf("want %q and the reason in %s", want, text)
		}
	}
}
