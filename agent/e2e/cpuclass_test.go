package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// setCPUTag restarts a host's agent with another CPU class, and returns the class.
func (k *kit) setCPUTag(host, tag string) (class string) {
	k.t.Helper()
	old := k.host(host).CPUClass
	if out, code := k.on(host,
		fmt.Sprintf(`sed -i 's/^cpu_tag:.*/cpu_tag: %q/' /etc/vzcluster/agent.yaml`, tag)); code != 0 {
		k.t.Fatal(out)
	}
	if err := k.lab.Kill(k.t.Context(), host, false); err != nil {
		k.t.Fatal(err)
	}
	k.waitFor(host+" has another CPU class", time.Minute, func() error {
		h := k.host(host)
		if class = h.CPUClass; class == old || !h.Healthy {
			return fmt.Errorf("it has %s, and is healthy: %t", class, h.Healthy)
		}
		return nil
	})
	return class
}

// Processes never continue in another CPU class, and a refusal changes nothing.
func TestCPUClasses(t *testing.T) {
	k := ownLab(t, "cpu", 3)
	usual, other := k.host("host1").CPUClass, k.setCPUTag("host2", "other")
	if list := k.vz("host", "ls"); usual == "" || strings.Count(list, usual) != 2 || strings.Count(list, other) != 1 {
		t.Errorf("the hosts are\n%s", list)
	}
	if out, _ := k.on("host2", "vzcluster doctor"); !strings.Contains(out, other) {
		t.Errorf("doctor does not show %s:\n%s", other, out)
	}
	k.run("web", "busybox", "--host", "host1")
	k.inside("web", "hostname remembered")
	expect := func(host string, state cluster.ContainerState) {
		t.Helper()
		if c := k.show("web"); c.Host != host || c.State != state {
			t.Fatalf("it is %s on %s, want %s on %s", c.State, c.Host, state, host)
		}
		if state == cluster.Running && k.inside("web", "hostname") != "remembered" {
			t.Fatal("it has lost its memory")
		}
	}
	differs := []string{usual, other, `cpu_tag is "other"`}

	k.mustFail(7, append(differs, "--offline"), "migrate", "web", "host2")
	k.mustFail(7, differs, "migrate", "web", "host2", "--mode", "post-copy")
	k.vz("migrate", "web")
	expect("host3", cluster.Running)

	// The CPU of its host changes while it is suspended.
	k.vz("snapshot", "create", "web", "s", "--memory")
	k.vz("suspend", "web")
	k.mustFail(7, append(differs, "stop --force"), "migrate", "web", "host2")
	k.setCPUTag("host3", "other")
	k.mustFail(7, append(differs, "stop --force"), "resume", "web")
	expect("host3", cluster.Suspended)
	k.vz("host", "drain", "host3")
	k.vz("resume", "web")
	expect("host1", cluster.Running)

	// Only a host of the other class is left.
	k.mustFail(7, differs, "migrate", "web")
	k.mustFail(4, []string{"needs a restart", "--offline"}, "host", "drain", "host1")
	expect("host1", cluster.Running)
	plan := vzJSON[api.Operation](k, "host", "drain", "host1", "--offline")
	if s := plan.Steps; len(s) != 1 || s[0].Status != cluster.StepDone ||
		!strings.Contains(s[0].Why, "requires a restart") {
		t.Fatalf("the drain has the steps %+v", s)
	}
	k.inside("web", "hostname remembered")
	k.mustFail(7, append(differs, "--discard-memory"), "snapshot", "switch", "-y", "web", "s")
	expect("host2", cluster.Running)
	k.vz("snapshot", "switch", "-y", "web", "s", "--discard-memory")
}
