package view

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The view shows whether a container can migrate live.
func TestMigratable(t *testing.T) {
	verdict := cluster.NewPreflightResult([]cluster.Blocker{
		{Process: "12 dockerd", Unit: "docker.service", What: "it has a BPF program open", Remedy: "stop it"},
		{What: "a nfs file system is mounted on /mnt", Remedy: "unmount it"},
	})
	for want, c := range map[string]api.Container{
		"-":   {Status: cluster.Status{State: cluster.Stopped, Preflight: &verdict}},
		"yes": {Status: cluster.Status{State: cluster.Running, Preflight: &cluster.PreflightResult{}}},
		"no: 12 dockerd (docker.service): it has a BPF program open; stop it": {
			Status: cluster.Status{State: cluster.Running, Preflight: &verdict},
		},
	} {
		if got := migratable(c); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := blockers(api.Container{
		Status: cluster.Status{State: cluster.Running, Preflight: &verdict},
	}); strings.Count(got, "\n") != 2 || !strings.Contains(got, "/mnt") {
		t.Errorf("show says %q", got)
	}
}

func TestControlCharactersAreEscaped(t *testing.T) {
	v := View{Header: []string{"A", "B"}, Rows: [][]string{{"\x1b[2J", "é\nrow\r\u009b\u202e\xff"}}}
	if got, want := v.Table(), "A        B\n"+`\x1b[2J  é\nrow\r\u009b\u202e\xff`+"\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := (View{Fields: []string{"text", "a\a\nhost  b"}}).Table(),
		"text  a\\a\n      host  b\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOutdatedTemplate(t *testing.T) {
	for _, outdated := range []bool{false, true} {
		c := api.Container{Spec: cluster.Spec{Name: "web", Template: "base"}, TemplateOutdated: outdated}
		list, details := Containers([]api.Container{c}).Rows[0], strings.Join(Container(c, false).Fields, "\n")
		if slices.Contains(list, "base (outdated)") != outdated ||
			strings.Contains(details, "reinstall web") != outdated {
			t.Errorf("outdated: %v, but the list has %q and the details have %q", outdated, list, details)
		}
	}
}

func TestDowntimeSaysWhatItCovers(t *testing.T) {
	for want, times := range map[string]*cluster.RestartTimes{
		"4200 ms": nil,
		"4.2 s (shutdown 1.1 s, transfer 300 ms, boot 2.8 s)": {
			ShutdownMS: 1100, TransferMS: 300, BootMS: 2800, Booted: true,
		},
		"at least 4.2 s (shutdown 3.8 s, transfer 300 ms, first 100 ms of the boot)": {
			ShutdownMS: 3800, TransferMS: 300, BootMS: 100,
		},
	} {
		if got := Downtime(cluster.MoveResult{DowntimeMS: 4200, Restart: times}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestParkedHostsAreNotDown(t *testing.T) {
	hosts := []api.Host{
		{Name: "host1", State: cluster.HostParked},
		{Name: "host2", State: cluster.HostWaking, Detail: cluster.WakeFailure + "no answer"},
	}
	text := headline(api.Status{Hosts: hosts}) + healthLines(hosts) + strings.Join(Host(hosts[0]).Fields, " ")
	for _, want := range []string{"2 hosts (1 parked) (1 waking)\n", "host2 failed to wake: no answer", "health off"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing from %s", want, text)
		}
	}
}
