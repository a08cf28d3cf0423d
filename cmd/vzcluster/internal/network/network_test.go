package network

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestNetworkCommands(t *testing.T) {
	ct := clitest.Web()
	ct.Firewall = &cluster.Firewall{
		In: cluster.Deny, Rules: []cluster.FirewallRule{{Action: cluster.Allow, Proto: "tcp", First: 80, Last: 80}},
	}
	smtp := cluster.RuleOrigin{Project: true, Number: 2, FirewallRule: cluster.FirewallRule{
		Action: cluster.Deny, Out: true, Proto: "tcp", First: 25, Last: 25,
	}}
	f := newAgent(t, map[api.Route]any{
		api.RouteContainer: ct, api.RouteSet: ct,
		api.RouteFirewallDrops: api.FirewallDrops{
			Rules: []api.RuleDrops{
				{RuleOrigin: cluster.RuleOrigin{FirewallRule: cluster.FirewallRule{Action: cluster.Deny}}, Packets: 12},
				{RuleOrigin: smtp, Packets: 34},
			},
			Log: []api.Attempt{
				{Out: true, Proto: "tcp", Source: "10.0.0.1:4000", Destination: "10.0.0.2:25", Rule: &smtp},
			},
		},
		api.RouteNetworks:       []api.Network{{Name: "default", Kind: cluster.NetworkLAN}},
		api.RouteNetworkAddPool: api.Network{Name: "default"},
		api.RouteNetworkFloating: api.Network{
			Name: "default", Floating: &api.Floating{Addresses: []string{"192.0.2.9"}, Host: "host2"},
		},
	})
	for args, want := range map[string]string{
		"network add-pool default fd00::/64":               `{"prefix":"fd00::/64","first":"","last":""}`,
		"network set default --floating 192.0.2.9,fd01::9": `{"addresses":["192.0.2.9","fd01::9"]}`,
		"network set default --floating none":              `{}`,
		"set web --ip-add auto6 --ip-del 10.77.1.1":        `{"ip_add":["auto6"],"ip_del":["10.77.1.1"]}`,
		"set web --ip 10.77.1.2,fd00::2":                   `{"ip":"10.77.1.2,fd00::2"}`,
		"firewall deny web udp/53-54 --peer 10.0.0.0/8":    `{"firewall":{"in":"deny","rules":[{"action":"allow","proto":"tcp","first":80,"last":80},{"action":"deny","proto":"udp","first":53,"last":54,"peer":"10.0.0.0/8"}]}}`,
		"firewall allow web icmp --at 1 --out":             `{"firewall":{"in":"deny","rules":[{"action":"allow","out":true,"proto":"icmp"},{"action":"allow","proto":"tcp","first":80,"last":80}]}}`,
		"firewall policy web --in allow --out deny":        `{"firewall":{"in":"allow","out":"deny","rules":[{"action":"allow","proto":"tcp","first":80,"last":80}]}}`,
		"firewall rm web 1":                                `{"firewall":{"in":"deny"}}`,
		"firewall clear web":                               `{"firewall":{}}`,
	} {
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || f.LastBody() != want {
			t.Errorf("%s sends\n  %s, want\n  %s (%+v)", args, f.LastBody(), want, r)
		}
	}
	asked := len(f.Requests)
	for _, args := range []string{
		"set web --ip nonsense", "set web --ip-add none", "firewall allow web sctp/5", "firewall allow web tcp/0",
		"firewall policy web",
		"firewall policy web --in maybe", "firewall allow web tcp/80 --peer x", "network set default",
	} {
		if r := f.Run(strings.Fields(args)...); r.Code != 2 || len(f.Requests) != asked {
			t.Errorf("%s: %+v, want it refused before the cluster is asked", args, r)
		}
	}
	if r := f.Run("network", "set", "default", "--floating", "192.0.2.9"); !strings.Contains(r.Stdout,
		"192.0.2.9  host2") {
		t.Errorf("network set shows %s", r.Stdout)
	}
	for command, want := range map[string]string{
		"ls": "1 in allow tcp/80 - - default in deny all - 12 default out allow all - - " +
			"project 2 out deny tcp/25 - 34",
		"log": "out tcp 10.0.0.1:4000 10.0.0.2:25 project 2",
	} {
		r := f.Run("firewall", command, "web")
		if !strings.HasSuffix(strings.Join(strings.Fields(r.Stdout), " "), want) {
			t.Errorf("firewall %s shows %s", command, r.Stdout)
		}
	}
	if r := f.Run("firewall", "rm", "web", "2"); r.Code != 2 {
		t.Errorf("a rule that is not there: %+v", r)
	}
}
