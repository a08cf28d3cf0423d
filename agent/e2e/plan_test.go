package e2e

import (
	"context"
	"fmt"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// countedContainer is a container with a counting client.
type countedContainer struct {
	name   string
	client *counter
}

// runCounted creates a container on a host and starts a counting client for it.
func (k *kit) runCounted(name, host string) countedContainer {
	k.t.Helper()
	c := k.run(name, "busybox", "--host", host)
	k.serveCounter(c)
	return countedContainer{name, k.count(address(c) + ":" + port)}
}

// checkAllLive checks that no container was restarted and that every connection survived.
func (k *kit) checkAllLive(all []countedContainer) {
	k.t.Helper()
	for _, c := range all {
		c.client.waitForProgress()
		c.client.stop()
		if now := k.show(c.name); now.Restarted != 0 || now.State != cluster.Running {
			k.t.Errorf("%s is %s and was restarted %d times", c.name, now.State, now.Restarted)
		}
	}
}

func (k *kit) activateAfterTest(host string) {
	k.t.Cleanup(func() {
		if out, err := k.command(context.Background(), "host1", "host", "activate", host).CombinedOutput(); err != nil {
			k.t.Errorf("activate %s: %v: %s", host, err, out)
		}
	})
}

func TestCordonedHostTakesNothingNew(t *testing.T) {
	k := sharedLab(t)
	k.activateAfterTest("host2")
	kept := k.run("kept", "busybox", "--host", "host2")
	if h := vzJSON[api.Host](k, "host", "cordon", "host2"); h.State != cluster.HostCordoned {
		t.Fatalf("the state is %s", h.State)
	}
	for i := range 3 {
		if c := k.run(fmt.Sprintf("elsewhere%d", i), "busybox"); c.Host == "host2" {
			t.Errorf("%s was put on the cordoned host", c.Name)
		}
	}
	k.mustFail(4, []string{"host2", "cordoned"}, "create", "pinned", "--template", "busybox", "--ram", "64M", "--cpus",
		"0.1", "--host", "host2")
	k.mustFail(4, []string{"host2", "cordoned"}, "migrate", "elsewhere0", "host2")
	if n := k.copies(kept.ID); len(n) != 1 || n[0] != "host2" {
		t.Errorf("what it had runs on %v", n)
	}
	k.vz("host", "activate", "host2")
	k.run("again", "busybox", "--host", "host2")
}

func TestDrain(t *testing.T) {
	k := sharedLab(t)
	k.activateAfterTest("host3")
	all := []countedContainer{k.runCounted("drain0", "host3"), k.runCounted("drain1", "host3")}
	k.run("drain2", "busybox", "--host", "host3")
	k.vz("stop", "drain2")
	before := k.clusterFacts()
	if plan := vzJSON[api.Operation](k, "host", "drain", "host3", "--dry-run"); len(plan.Steps) != 3 {
		t.Errorf("the plan is %+v", plan.Steps)
	}
	if after := k.clusterFacts(); after != before {
		t.Errorf("showing the plan has changed\n%s\ninto\n%s", before, after)
	}
	op := vzJSON[api.Operation](k, "host", "drain", "host3", "-y")
	if op.Status != cluster.OpDone || len(op.Steps) != 3 {
		t.Errorf("the operation ended as %+v", op)
	}
	if h := k.host("host3"); h.Containers != 0 || h.Reserved != (cluster.Resources{}) ||
		h.State != cluster.HostCordoned {
		t.Errorf("the drained host is %+v", h)
	}
	k.checkAllLive(all)
	for _, step := range op.Steps {
		k.waitForCleanup("host3", step.Container)
	}
	if c := k.show("drain2"); c.State != cluster.Stopped || c.Host == "host3" {
		t.Errorf("the stopped container is %s on %s", c.State, c.Host)
	}
}

func TestConsolidate(t *testing.T) {
	k := sharedLab(t)
	all := []countedContainer{
		k.runCounted("pack1", "host1"), k.runCounted("pack2", "host2"), k.runCounted("pack3", "host3"),
	}
	before := k.clusterFacts()
	plan := vzJSON[api.Operation](k, "consolidate", "--dry-run")
	if len(plan.Steps) != 2 {
		t.Fatalf("the plan is %+v", plan.Steps)
	}
	for _, s := range plan.Steps {
		if s.Why == "" || s.From == s.To {
			t.Errorf("a step is %+v", s)
		}
	}
	if after := k.clusterFacts(); after != before {
		t.Errorf("showing the plan has changed\n%s\ninto\n%s", before, after)
	}
	op := vzJSON[api.Operation](k, "consolidate", "-y")
	if op.Status != cluster.OpDone {
		t.Errorf("the operation ended as %+v", op)
	}
	k.checkAllLive(all)
	empty := 0
	for _, h := range vzJSON[[]api.Host](k, "host", "ls") {
		if h.Containers == 0 {
			empty++
		}
	}
	if empty != 2 {
		t.Errorf("%d hosts are empty", empty)
	}
	if again := vzJSON[api.Operation](k, "consolidate", "-y"); len(again.Steps) != 0 {
		t.Errorf("a second consolidation still has steps: %+v", again.Steps)
	}
}

// TestPreemptionMigratesLive makes a low-priority container migrate live to free capacity for a high-priority one. The
// migrating container serves an outside client all the time.
func TestPreemptionMigratesLive(t *testing.T) {
	k := sharedLab(t)
	low := countedContainer{name: "low"}
	c := k.run(low.name, "busybox", "--host", "host1", "--ram", "3G")
	k.serveCounter(c)
	low.client = k.count(address(c) + ":" + port)
	for host, ram := range map[string]string{"host1": "2G", "host2": "4G", "host3": "4G"} {
		k.run("firm-"+host, "busybox", "--host", host, "--ram", ram, "--priority", "10")
	}
	flags := []string{"--template", "busybox", "--ram", "5G", "--cpus", "0.1"}
	k.mustFail(4, []string{"no host can take it"}, append([]string{"create", "humble"}, flags...)...)
	k.destroyAfter("vip")
	if r := k.try(append([]string{"run", "vip", "--priority", "10"}, flags...)...); r.code != 0 {
		t.Fatal(r)
	}
	k.waitFor("the high-priority container runs", 2*recoveryTimeout, func() error {
		if c := k.show("vip"); c.State != cluster.Running || c.Host != "host1" {
			return fmt.Errorf("the state is %s on %q: %s", c.State, c.Host, c.Detail)
		}
		return nil
	})
	if now := k.show(low.name); now.Host == "host1" || now.LastMove == nil || now.LastMove.DowntimeMS == 0 {
		t.Errorf("the low-priority container is on %s, its last migration was %+v", now.Host, now.LastMove)
	}
	k.checkAllLive([]countedContainer{low})
	var made []api.Operation
	for _, op := range vzJSON[[]api.Operation](k, "plan", "ls") {
		if op.Kind == cluster.OpPreempt {
			made = append(made, op)
		}
	}
	if len(made) != 1 || made[0].Status != cluster.OpDone || len(made[0].Steps) != 1 {
		t.Errorf("the preemption plans are %+v", made)
	}
}
