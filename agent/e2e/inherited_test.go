package e2e

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// hostileStart starts an agent by hand. It lowers no hard limit, because only CAP_SYS_RESOURCE could raise it again.
const hostileStart = `umask 077; ulimit -S -n 100; ulimit -S -s 2048; ulimit -S -t 9000; ulimit -S -c hard
echo 500 >/proc/self/oom_score_adj
nohup setsid nice chrt --batch 0 ionice -c 3 env --ignore-signal --block-signal SECRET=1 LISTEN_FDS=1 PATH=/run/bin \
	vzcluster agent 7</etc/passwd <&- >>/run/lab/agent.log 2>&1 &`

// inheritedProbe prints what the process $p may have inherited. Fields 19 and 41 are the nice value and the policy.
const inheritedProbe = `grep -E '^(Umask|SigBlk|SigIgn)' /proc/$p/status; cat /proc/$p/limits /proc/$p/oom_score_adj
cut -d ' ' -f 19,41 /proc/$p/stat; ionice; ls -l /proc/$p/fd | grep passwd; grep -c SECRET /proc/$p/environ; :`

// Containers, commands and action scripts are the same on a host whose agent was started in a hostile state.
func TestNothingIsInheritedFromTheAgent(t *testing.T) {
	k := ownLab(t, "inherit", 2)
	if err := k.lab.Kill(t.Context(), "host2", true); err != nil {
		t.Fatal(err)
	}
	k.on("host2", hostileStart)
	if err := k.lab.WaitReady(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}

	probe := func(name string) map[string]string {
		return map[string]string{
			"init":   k.inside(name, "p=1; "+inheritedProbe),
			"exec":   k.inside(name, "p=self; "+inheritedProbe),
			"script": k.inside(name, "cat /probe"),
		}
	}
	start := func(name, host string) map[string]string {
		k.ensureTemplate("busybox")
		k.vz("create", name, "--template", "busybox", "--ram", "128M", "--host", host)
		script := "exec >$VE_ROOT/probe; p=self; " + inheritedProbe
		if r := k.at("host1", strings.NewReader(script), "script", "set", name, "mount", "-"); r.code != 0 {
			t.Fatal(r)
		}
		k.vz("start", name)
		return probe(name)
	}
	want := start("usual", "host1")
	if diff := cmp.Diff(want, start("other", "host2")); diff != "" {
		t.Errorf("after a start (-usual +hostile):\n%s", diff)
	}
	k.migrate("usual")
	if diff := cmp.Diff(want, probe("usual")); diff != "" {
		t.Errorf("after a migration (-usual +hostile):\n%s", diff)
	}
}
