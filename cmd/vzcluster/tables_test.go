package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

const (
	longName    = "billing-reports-postgres-replica-02"
	longHost    = "compute-07.fra1.example.org"
	longAddress = "2001:db8:85a3:1234:5678:8a2e:370:7334/64"
	longText    = "the host has the most free memory of all hosts in the zone, and none of its containers is in the " +
		"same group"
)

// largeCluster returns the answers of a cluster with long names, IPv6 addresses and large numbers.
func largeCluster() map[api.Route]any {
	const size, project = 1234 << 27, "customer-portal"
	at, digest := clitest.At(0), "sha256:"+strings.Repeat("ab", 32)
	ct := clitest.Web()
	ct.Name, ct.Project, ct.Host, ct.Digest, ct.Placement, ct.Text =
		longName, project, longHost, digest, longText, longText
	ct.Addresses, ct.Trashed = []string{"192.168.100.200/24", longAddress}, at
	ct.Ports = []cluster.PublishedPort{
		{Host: 18080, Container: 8080, Proto: "tcp"}, {Host: 10053, Container: 53, Proto: "udp"},
	}
	ct.Snapshots = []api.Snapshot{{Name: "before-the-upgrade-to-17", Created: at, Bytes: size, Text: longText}}
	ct.Firewall = &cluster.Firewall{Rules: []cluster.FirewallRule{{Action: cluster.Allow, Peer: longAddress}}}
	cs, hosts := []api.Container{ct, clitest.DB()}, clitest.Hosts()
	hosts[0].Name, hosts[0].Unhealthy = longHost, longText
	hosts[0].Capacity, hosts[0].Reserved = cluster.Resources{MilliCPU: 128000, RAM: size, Disk: size},
		cluster.Resources{MilliCPU: 300500, RAM: size, Disk: size}
	plan := clitest.Plan(cluster.OpRunning, "done", "")
	plan.Host, plan.Error, plan.Kept = longHost, longText, []string{longText}
	plan.Steps[0] = cluster.Move{
		Container: 101, Name: longName, From: longHost, To: longHost, Why: longText, Gain: 12,
		Cost: cluster.MoveCost{Bytes: size, Seconds: 90, DowntimeMS: 250},
	}
	template := api.Template{
		Name: "debian-12-postgres-hardened", Project: project, Digest: digest, Hosts: []string{longHost, longHost},
		Created: at, Prepared: []string{longText},
	}
	quota := api.Amounts{Containers: 1000, MilliCPU: 128500, RAM: size, Disk: size, Addresses: 1000}
	p := api.Project{Name: longName, Amounts: quota, Usage: api.ProjectUsage{Amounts: quota}}
	saved := api.Backup{
		ID: digest[7:], Target: longName, Project: project, Name: longName, Time: at, Bytes: size, Schedule: longName,
	}
	return map[api.Route]any{
		api.RouteBackups: []api.Backup{saved}, api.RouteBackup: saved,
		api.RouteBackupTargets: []api.BackupTarget{
			{Name: longName, URL: "s3:https://" + longHost + "/" + longName, Created: at},
		},
		api.RouteBackupSchedules: []api.BackupSchedule{{
			Schedule: api.Schedule{Name: longName, Project: project, EveryMS: 1000, Next: at, Error: longText},
			Target:   longName,
		}},
		api.RouteNotificationTargets: []api.NotificationTarget{{
			Name: longName, Kind: "mail", To: []string{"ops@" + longHost}, Topics: cluster.Topics(), Delivered: at,
			Error: longText,
		}},
		api.RouteSnapshotSchedules: []api.Schedule{
			{Name: longName, Project: project, EveryMS: 1000, Next: at, Error: longText},
		},
		api.RouteContainers: cs, api.RouteContainer: ct, api.RouteTrash: cs, api.RouteHosts: hosts,
		api.RouteSettings: api.Settings{},
		api.RouteStatus: api.Status{
			Host: longHost, Leader: longHost, Joined: true, Hosts: hosts, Containers: cs,
			Operations: []api.Operation{plan}, CAFingerprint: digest,
		},
		api.RouteOperations: []api.Operation{plan}, api.RouteOperation: plan, api.RouteRebalance: plan,
		api.RouteTemplates: []api.Template{template}, api.RouteTemplate: template, api.RouteProjects: []api.Project{p},
		api.RouteProject: p,
		api.RouteTemplateGC: api.CollectResult{
			Copies: []api.TemplateCopy{{Host: longHost, Digest: digest, Bytes: size, Used: at}},
		},
		api.RouteTokens:    []api.Token{{ID: "0123456789ab", Created: at, Expires: at, UsedBy: longHost}},
		api.RouteUsers:     []api.User{{Name: longName, Role: cluster.RoleOperator, Project: project, Created: at}},
		api.RouteAPITokens: []api.APIToken{{ID: "0123456789ab", User: longName, Created: at, Expires: at}},
		api.RouteAccount:   api.Account{Tokens: []api.APIToken{{ID: "0123456789ab", User: longName}}},
		api.RouteOIDC:      api.OIDC{Groups: []cluster.GroupMapping{{Group: longName, Project: project}}},
		api.RouteVolumes: []api.Volume{{
			Name: longName, Project: project, Source: "/srv/storage/customers/portal/postgres", Host: longHost,
			Size: size,
		}},
		api.RouteStoragePools: []api.StoragePool{{
			Name: longName, Kind: cluster.StorageDir, Source: "/srv/storage/customers/portal/postgres", Created: at,
			Hosts: []api.StorageHost{{Host: longHost, Capacity: size, Reserved: size, Fault: longText}},
		}},
		api.RouteNetworks: []api.Network{{
			Name: longName, Project: project, Kind: cluster.NetworkOverlay, VNI: 100000,
			Pools: []cluster.AddressPool{{Prefix: longAddress, Gateway: longAddress}},
		}},
		api.RouteOrphans: api.OrphanList{Orphans: []api.Orphan{
			{ID: longName + "-3fa81c02", Name: longName, Host: longHost, Reason: longText, Expires: at, Bytes: size},
		}},
		api.RouteStats: []api.Stats{
			{ID: 101, Name: longName, Project: project, Host: longHost, RAM: size, RAMLimit: size},
		},
		api.RouteUsage: api.UsageReport{
			Projects:   []api.ProjectRecord{{Project: project}},
			Containers: []api.ContainerRecord{{ID: 101, Name: longName, Project: project}},
		},
		api.RouteDisk: []api.Disk{{
			ID: 101, Name: longName, Project: project, Host: longHost, Limit: size, Layer: size, Files: 1234567,
			Total: size,
		}},
		api.RouteUsageHistory: api.UsageHistory{
			Minutes: []api.UsagePoint{{End: at, Seconds: 900, RAM: size, Read: size, Pressure: &api.Pressure{}}},
		},
		api.RouteFirewallDrops: api.FirewallDrops{
			Log: []api.Attempt{
				{At: at, Proto: "tcp", Source: "192.168.100.100:40000", Destination: "192.168.100.101:25"},
			},
		},
		api.RouteChanges: api.Changes{Files: []api.FileChange{{
			Path: "/" + longName, Change: "changed", Differs: []string{"content", "attributes", "time"},
			Mode: "-rwsr-xr-x", UID: 65535, GID: 65535, Size: size,
		}}},
		api.RouteProcesses: []api.Process{{PID: 1234567, Command: longText}},
		api.RouteBeancounters: []api.Beancounter{
			{Name: "privvmpages", Held: size, MaxHeld: size, Barrier: size, Limit: size, Last: at},
		},
		api.RouteEvents: api.EventPage{
			Events: []api.Event{{
				Time: at, Type: "migration.committed", Project: project, Container: 101, Name: longName, User: "ann",
				Address: longAddress, Message: longText,
			}},
		},
		api.RoutePlace: api.PlaceReply{Host: longHost, Hosts: []api.PlaceHost{{Host: longHost, Reason: longText}}},
		api.RouteWhatIf: api.WhatIfReply{
			HostLoss: api.HostLoss{Outcomes: []api.Outcome{
				{Container: 101, Name: longName, What: api.FailsOver, Host: longHost, Why: longText},
			}},
		},
		api.RouteCertificates: api.CertificateStatus{
			CA:    api.Certificate{Fingerprint: digest},
			Hosts: []api.HostCredentials{{Host: longHost, Key: digest, Expires: at}},
		},
	}
}

func TestEveryTableFits(t *testing.T) {
	f, volume := newAgent(t, largeCluster()), "customer-portal/"+longName
	lines := []string{
		"status", "ls", "ls -c name,address,description", "show web", "host list", "host show " + longHost, "plan list",
		"plan show op9",
		"operation list", "operation show op9", "rebalance -n", "rebalance -n --explain", "settings show", "token list",
		"cert status",
		"project list", "project show p", "user list", "user show " + longName, "user token list", "snapshot list web",
		"script show web", "oidc show", "account token list",
		"trash list", "template list", "template show t", "template gc --dry-run", "volume list",
		"volume show " + volume, "network list",
		"network show " + volume, "firewall list web", "firewall log web", "changes web",
		"orphan list", "stats", "stats --net", "stats --history web",
		"top --once", "usage", "usage --totals",
		"top --once web", "df", "events", "ubc web", "place --why --template t", "whatif host-dies h", "top nodes",
		"get node " + longHost, "notify list",
		"storage list", "storage show " + longName,
		"backup list", "backup show 3fa8", "backup target list", "backup schedule list", "snapshot schedule list",
	}
	for _, line := range lines {
		r := f.RunWith(clitest.OnTerminal, "", strings.Fields(line)...)
		if r.Code != 0 || r.Stdout == "" {
			t.Errorf("%s: %+v", line, r)
		}
		checkWidth(t, line, r.Stdout)
		if piped := f.Run(strings.Fields(line)...).Stdout; strings.Contains(piped, "…") ||
			strings.Contains(r.Stdout, longName[:12]) && !strings.Contains(piped, longName) {
			t.Errorf("%s cuts values without a terminal:\n%s", line, piped)
		}
	}
	eachCommand(commands(), nil, func(words []string, c *cli.Command) {
		name := strings.Join(words, " ")
		local := words[0] == "lab" || words[0] == "context" // they do not ask the agent
		if (c.Name == "list" || c.Name == "show") && !local &&
			!slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, name) }) {
			t.Errorf("add %q to this test", name)
		}
	})
}

func TestLsSortsAndChoosesColumns(t *testing.T) {
	ct := func(name, address string, ram int64) api.Container {
		return api.Container{
			Spec:   cluster.Spec{Name: name, Addresses: []string{address}, Limits: cluster.Limits{RAM: ram << 20}},
			Status: cluster.Status{Host: "host1"},
		}
	}
	cs := []api.Container{ct("web-10", "10.0.0.9/8", 512), ct("web-2", "10.0.0.10/8", 2048), ct("db", "9.0.0.1/8", 512)}
	cs[0].Ports = []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}
	f := newAgent(t, map[api.Route]any{api.RouteContainers: cs, api.RouteHosts: clitest.Hosts()})
	for line, want := range map[string]string{
		"--sort name -o name": "db web-2 web-10", "--sort address -o name": "db web-10 web-2",
		"--sort -ram,name -o name":    "web-2 db web-10",
		"--columns PORTS,name web-10": "PORTS NAME 8080:80 web-10", "--on host2 -o name": "",
	} {
		if r := f.Run(strings.Fields("ls " + line)...); r.Code != 0 ||
			strings.Join(strings.Fields(r.Stdout), " ") != want {
			t.Errorf("ls %s: %+v, want %q", line, r, want)
		}
	}
	if r := f.Run("ls"); !strings.Contains(r.Stdout, "8080:80") {
		t.Errorf("ls lacks the published port: %+v", r)
	}
	for line, code := range map[string]int{"--sort size": 2, "--columns name,": 2, "--on host9": 3, "--on=": 3} {
		if r := f.Run(strings.Fields("ls " + line)...); r.Code != code || r.Stdout != "" {
			t.Errorf("ls %s: %+v, want exit code %d", line, r, code)
		}
	}
}

func TestSetShowsChanges(t *testing.T) {
	web, host := clitest.Web(), clitest.Hosts()[0]
	web.Limits.Disk, web.Features, host.Reserve.RAM = 7<<30, cluster.Features{"tun"}, 1<<30
	old, now := api.Settings{}, api.Settings{}
	now.Policy.CPUPercent = 400
	for line, c := range map[string]struct {
		answers    map[api.Route]any
		sent, want string
	}{
		"set web --disk +5G --feature tun": {
			map[api.Route]any{api.RouteContainer: clitest.Web(), api.RouteSet: web},
			`"delta":{"disk":5368709120}`,
			"web: disk 2G -> 7G\nweb: feature none -> tun (takes effect at the next start)\n",
		},
		"set web --memory 512Mi": {
			map[api.Route]any{api.RouteContainer: web, api.RouteSet: web},
			`{"ram":536870912}`,
			"web: nothing changed\n",
		},
		"host set host1 --reserve-ram +1G": {
			map[api.Route]any{api.RouteHosts: clitest.Hosts(), api.RouteHostSet: host},
			`{"reserve_ram_delta":1073741824}`, "host1: reserve-ram 0 -> 1G\n",
		},
		"project set p --ram -1G": {
			map[api.Route]any{
				api.RouteProject:    api.Project{Amounts: api.Amounts{RAM: 2 << 30}},
				api.RouteProjectSet: api.Project{Name: "p", Amounts: api.Amounts{RAM: 1 << 30}},
			},
			`{"ram_delta":-1073741824}`, "p: ram 2G -> 1G\n",
		},
		"volume resize v -1G": {
			map[api.Route]any{
				api.RouteVolumes:      []api.Volume{{Name: "v", Size: 2 << 30}},
				api.RouteVolumeResize: api.Volume{Name: "v", Size: 1 << 30},
			},
			`"delta":-1073741824`, "v: size 2G -> 1G\n",
		},
		"user set ann --role viewer": {
			map[api.Route]any{
				api.RouteUsers:   []api.User{{Name: "ann", Role: "admin"}},
				api.RouteUserSet: api.User{Name: "ann", Role: "viewer"},
			},
			"viewer", "ann: role admin -> viewer\n",
		},
		"settings set --cpu-percent 400": {
			map[api.Route]any{api.RouteSettings: old, api.RouteSettingsUpdate: now},
			"400",
			"settings: cpu-percent 100% -> 400%\n",
		},
	} {
		f := newAgent(t, c.answers)
		if r := f.Run(strings.Fields(line)...); r.Code != 0 || r.Stdout != c.want ||
			!strings.Contains(f.LastBody(), c.sent) {
			t.Errorf("%s: %+v after %s; want %q after %s", line, r, f.LastBody(), c.want, c.sent)
		}
	}
}

func TestVolumeRmAsks(t *testing.T) {
	for _, c := range []struct {
		terminal     func(*command.Env)
		answer, line string
		deletes      bool
	}{
		{nil, "y\n", "volume rm v", false},
		{nil, "", "volume rm -y v", true},
		{clitest.OnTerminal, "\n", "volume rm v", false},
		{clitest.OnTerminal, "y\n", "volume rm v", true},
	} {
		f := newAgent(t, map[api.Route]any{
			api.RouteVolumes: []api.Volume{{Name: "v", Source: "v.1", HasData: true}}, api.RouteVolumeDelete: "{}",
		})
		if r := f.RunWith(c.terminal, c.answer, strings.Fields(c.line)...); f.Deleted() != c.deletes ||
			(r.Code == 0) != c.deletes {
			t.Errorf("%s with the answer %q: %+v after %v", c.line, c.answer, r, f.Requests)
		}
	}
}
