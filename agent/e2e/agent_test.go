package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// waitForMembers waits until each of the hosts answers and sees all hosts that are not parked as alive.
func (k *kit) waitForMembers(hosts []string) {
	k.t.Helper()
	k.waitFor("all hosts see each other", recoveryTimeout, func() error {
		for _, asked := range hosts {
			r := k.at(asked, nil, "host", "ls", "-o", "json")
			var seen []api.Host
			if err := json.Unmarshal([]byte(r.stdout), &seen); err != nil || r.code != 0 {
				return fmt.Errorf("%s: %v", asked, r)
			}
			for _, h := range seen {
				if h.State != cluster.HostParked && !h.Alive {
					return fmt.Errorf("%s is down for %s", h.Name, asked)
				}
			}
		}
		return nil
	})
}

func TestContainersOutliveTheAgent(t *testing.T) {
	k := debianLab(t)
	c := k.runDebian("outlives", "--host", "host2")
	bb := k.runCounted("outlives2", "host2")
	init, log := k.initPIDs("host2", c.ID), k.vz("logs", "outlives")
	if len(init) != 1 || log == "" {
		t.Fatalf("before the kill: PID 1 is %v, log is %q", init, log)
	}
	ends := map[string]func() error{
		"a forced":   func() error { return k.lab.Kill(t.Context(), "host2", false) },
		"an orderly": func() error { _, _ = k.on("host2", "kill -TERM $(cat /run/lab/agent.pid)"); return nil },
	}
	for how, end := range ends {
		before, err := k.lab.AgentPID("host2")
		if err != nil {
			t.Fatal(err)
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		k.waitFor("a new agent", recoveryTimeout, func() error {
			if pid, err := k.lab.AgentPID("host2"); err != nil || pid == 0 || pid == before {
				return fmt.Errorf("the agent's pid is %d (%v)", pid, err)
			}
			return nil
		})
		k.waitForMembers(k.lab.Hosts())
		if now := k.initPIDs("host2", c.ID); !slices.Equal(now, init) {
			t.Errorf("after %s exit of the agent, PID 1 changed from %v to %v", how, init, now)
		}
		if now := k.show("outlives"); now.State != cluster.Running || now.Restarted != 0 {
			t.Errorf("after %s exit of the agent, the container is %s and was restarted %d times", how, now.State,
				now.Restarted)
		}
		bb.client.waitForProgress()
		if got := k.vz("logs", "outlives"); !strings.HasPrefix(got, log) {
			t.Errorf("after %s exit of the agent, the boot log (%d bytes) does not start with the earlier %d bytes",
				how, len(got), len(log))
		}
		k.inside("outlives", "systemctl restart nginx")
	}
	bb.client.stop()
	// The new agent has adopted the containers: it can migrate and stop them.
	k.migrate("outlives2")
	k.vz("stop", "outlives")
	k.checkNotRunning("host2", c.ID)
}

// checkNotRunning checks that no copy of a container runs on a host.
func (k *kit) checkNotRunning(host string, id int) {
	k.t.Helper()
	if n := k.initPIDs(host, id); len(n) != 0 {
		k.t.Errorf("%s still runs container %d as %v", host, id, n)
	}
}

func TestStopWhileTheAgentIsDown(t *testing.T) {
	k := sharedLab(t)
	c := k.run("meanwhile", "busybox", "--host", "host3")
	if k.leader() == "host3" {
		k.moveLeadership("host3")
	}
	if err := k.lab.Kill(t.Context(), "host3", true); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = k.lab.Start(context.Background(), "host3") }) // the test has ended by then
	r := k.try("stop", "--timeout", "1s", "meanwhile")
	if r.code != 6 {
		t.Errorf("with its agent down: %v", r)
	}
	if n := k.copies(c.ID); len(n) != 1 {
		t.Errorf("the container runs on %v", n)
	}
	if err := k.lab.Start(t.Context(), "host3"); err != nil {
		t.Fatal(err)
	}
	k.waitForMembers(k.lab.Hosts())
	k.waitFor("it is stopped", recoveryTimeout, func() error {
		if now := k.show("meanwhile"); now.State != cluster.Stopped || len(k.copies(c.ID)) != 0 {
			return fmt.Errorf("the state is %s", now.State)
		}
		return nil
	})
}

// moveLeadership makes sure that a host other than from is the leader.
func (k *kit) moveLeadership(from string) {
	k.t.Helper()
	k.waitFor("the leader is not "+from, 2*recoveryTimeout, func() error {
		if k.leader() != from {
			return nil
		}
		if err := k.lab.Kill(k.t.Context(), from, true); err != nil {
			return err
		}
		var now string
		k.waitFor("another leader", recoveryTimeout, func() error {
			for _, h := range k.lab.Hosts() {
				if h != from {
					if now = k.statusOf(h).Leader; now != "" && now != from {
						return nil
					}
				}
			}
			return fmt.Errorf("got %q", now)
		})
		return k.lab.Start(k.t.Context(), from)
	})
}

func TestLeaderIsKilled(t *testing.T) {
	k := sharedLab(t)
	old := k.leader()
	on := k.runCounted("led", old)
	alive := k.otherHost(old)
	if err := k.lab.Kill(t.Context(), old, true); err != nil {
		t.Fatal(err)
	}
	started := false
	t.Cleanup(func() {
		if !started {
			_ = k.lab.Start(context.Background(), old)
		}
	})
	k.destroyAfter("orphan")
	k.waitFor("the other hosts accept a create", recoveryTimeout, func() error {
		r := k.at(alive, nil, "run", "orphan", "--template", "busybox", "--ram", "64M", "--cpus", "0.1",
			"--host", alive)
		if r.code != 0 && !strings.Contains(r.stderr, "taken") {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	if st := k.statusOf(alive); st.Leader == old || st.Leader == "" {
		t.Errorf("the leader is %q, %s was killed", st.Leader, old)
	}
	on.client.waitForProgress() // the containers of the killed agent keep running
	if err := k.lab.Start(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	started = true
	k.waitForMembers(k.lab.Hosts())
	k.migrate("led")
	k.checkAllLive([]countedContainer{on})
}
