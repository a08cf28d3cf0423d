package admin

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestJoinTokens(t *testing.T) {
	st := api.Status{Host: "host1", Joined: true, Leader: "host1", Quorum: true, Hosts: clitest.Hosts()}
	f := newAgent(t, map[api.Route]any{
		api.RouteJoin: st, api.RouteTokenCreate: api.TokenReply{Token: "vz1.a.b.c", ID: "a", Expires: clitest.At(9)},
		api.RouteTokenRevoke: struct{}{},
		api.RouteTokens:      []api.Token{{ID: "a", Created: clitest.At(1), Expires: clitest.At(9), UsedBy: "host2"}},
	})
	token := "vz1." + strings.Repeat("a", 8) + "." + strings.Repeat("b", 32) + "." + strings.Repeat("c", 64)
	if r := f.Run("join", "host1:7443", "--token", token); r.Code != 0 ||
		f.LastBody() != `{"address":"host1:7443","token":"`+token+`"}` ||
		!strings.Contains(r.Stderr, "host1 joined the cluster, which now has 2 hosts") ||
		!strings.Contains(r.Stderr, "vzcluster doctor --live") {
		t.Errorf("join: %+v, sent %s", r, f.LastBody())
	}
	classes := "host1 has CPU class amd-x86-64-v3-5f0c2a; a container needs a restart to migrate between classes:\n" +
		"  amd-x86-64-v3-5f0c2a: host1\n  amd-x86-64-v4-933548: host2\n"
	if r := f.Run("join", "host1:7443", "--token", token); !strings.Contains(r.Stderr, classes) {
		t.Errorf("join does not list the CPU classes: %+v", r)
	}
	// Only the token goes to stdout, so that TOKEN=$(vzcluster token create) works.
	if r := f.Run("token", "create", "--ttl", "90"); r.Stdout != "vz1.a.b.c\n" || f.LastBody() != `{"ttl":"1m30s"}` {
		t.Errorf("token create: %+v, sent %s", r, f.LastBody())
	}
	if r := f.Run("token", "list"); r.Stdout != "ID  CREATED               EXPIRES               USED BY\na   "+
		"2026-03-01T12:00:01Z  2026-03-01T12:00:09Z  host2\n" {
		t.Errorf("token list: %+v", r)
	}
	if r := f.Run("token", "revoke", "a"); r.Stdout != "revoked a\n" {
		t.Errorf("token revoke: %+v", r)
	}
}

func TestStatusOfAShortHostThatReservesByDemand(t *testing.T) {
	h := clitest.Hosts()[0]
	h.Reserved = cluster.Resources{MilliCPU: 5000, RAM: 18 << 30} // times the ratios
	h.ByDemand = &api.HostDemand{
		Reserved: cluster.Demand{MilliCPU: 500, RAM: 6 << 30}, Limits: cluster.Demand{MilliCPU: 8000, RAM: 32 << 30},
	}
	h.Shortages = []api.Shortage{{Resource: api.ShortOfMemory, Detail: "92% is in use", Remedy: "add a host"}}
	st := api.Status{Host: "host1", Joined: true, Leader: "host1", Quorum: true, Hosts: []api.Host{h}}
	got := newAgent(t, map[api.Route]any{api.RouteStatus: st}).Run("status").Stdout
	for _, want := range []string{
		"reserved by demand", "0.5/4   0.25 (6%)  2x\n", "[########..]  6G/8G   1G (12%)   4x\n",
		"warning: host1 is short of memory: 92% is in use; add a host\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the status lacks %q:\n%s", want, got)
		}
	}
}

func TestStatus(t *testing.T) {
	st := api.Status{
		Host: "host1", Joined: true, Leader: "host1", Quorum: true, Hosts: clitest.Hosts(),
		Containers: []api.Container{clitest.Web(), clitest.DB()},
	}
	st.Operations = []api.Operation{
		{Operation: cluster.Operation{
			ID: "op7", Kind: cluster.OpMigrate, Status: cluster.OpRunning, Container: 101, From: "host2",
			Migration: cluster.Migration{To: "host1"}, Started: clitest.At(0),
		}},
	}
	f := newAgent(t, map[api.Route]any{api.RouteStatus: func() any { return st }})
	want := `leader host1, quorum, 2 hosts (1 down)
2 containers (1 running), reported by host1

HOST   STATE                RESERVED               USED       OVERCOMMIT
host1  active         cpus  [..........]  0/4      0.25 (6%)  0x, max 1x
       leader         ram   [###.......]  2G/8G    1G (12%)   0.25x, max 1x
       1 container    disk  [..........]  0/100G   5G (5%)    0x, max 1x
host2  down,cordoned  cpus  [####......]  1.5/4    -          0.38x, max 2x
       voter          ram   [#.........]  512M/8G  -          0.06x, max 1x
       1 container    disk  [#.........]  2G/100G  -          0.02x, max 1x

ID   NAME  HOST   STATE    ADDRESS       RAM   CPUS  TEMPLATE   PORTS
101  web   host2  running  10.77.0.5/16  512M  1.5   debian-12  -
102  db    host1  stopped  -             2G    -     busybox    -

ID   KIND     STATUS   TARGET              STARTED               DETAIL
op7  migrate  running  101 host2 -> host1  2026-03-01T12:00:00Z  -
`
	if r := f.Run("status"); r.Stdout != want {
		t.Errorf("status:\n%s\nwant\n%s", r.Stdout, want)
	}
	st.Quorum, st.Leader = false, ""
	if r := f.Run("status"); !strings.HasPrefix(r.Stdout,
		"no leader, NO QUORUM: the cluster is read-only until more hosts are up, ") {
		t.Errorf("without quorum: %s", r.Stdout)
	}
	st.Full = []string{"host1"}
	if r := f.Run("status"); !strings.Contains(r.Stdout, "until there is disk space on host1, ") {
		t.Errorf("with a full disk: %s", r.Stdout)
	}
	st.Quorum, st.Leader = true, "host1"
	if r := f.Run("status"); !strings.HasPrefix(r.Stdout,
		"leader host1, DISK FULL: only changes that free space are accepted until there is disk space on host1, ") {
		t.Errorf("with a full disk under the only vote: %s", r.Stdout)
	}
	st.Upgrade = "0.2.0 on host1; 0.1.0 on host2"
	if r := f.Run("status"); !strings.Contains(r.Stdout, "\nPARTLY UPGRADED: "+st.Upgrade+"\n") {
		t.Errorf("during an upgrade: %s", r.Stdout)
	}
	st = api.Status{Host: "host9"}
	if r := f.Run("status"); r.Stdout !=
		"host9 is not in a cluster; run 'vzcluster init' or 'vzcluster join ADDR --token TOKEN'\n" {
		t.Errorf("not joined: %s", r.Stdout)
	}
}

func TestLinkToAnUnknownProjectIsNoted(t *testing.T) {
	var linked api.Settings
	linked.Policy.ProjectLinks = "front>nosuch,front:*"
	var front api.Project
	front.Name = "front"
	f := newAgent(t, map[api.Route]any{
		api.RouteSettings: linked, api.RouteSettingsUpdate: linked, api.RouteProjects: []api.Project{front},
	})
	r := f.Run("settings", "set", "--project-links", string(linked.Policy.ProjectLinks))
	if r.Code != 0 || strings.Count(r.Stderr, "no project") != 1 || !strings.Contains(r.Stderr, "no project nosuch") {
		t.Errorf("%+v", r)
	}
}
