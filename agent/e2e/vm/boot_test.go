package vm

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// All hosts, including the only voter, reboot or lose power at once. Afterwards their containers must be back: with
// their memory if it could be saved, and otherwise from disk.
func TestContainersSurviveTheirHosts(t *testing.T) {
	testenv.NeedLong(t)
	h := sharedLab(t).newBootFixture()
	defer func() { // the other tests need clocks that differ
		k := sharedLab(t)
		if err := k.lab.Machines()[1].Reboot(t.Context(), k.lab); err != nil {
			t.Fatal(err)
		}
		k.waitForCluster()
	}()
	t.Run("reboot", func(t *testing.T) {
		k := sharedLab(t)
		last := k.count(address(h.rich) + ":9000").finish()
		k.reboot()
		k.waitForStates(map[string]cluster.ContainerState{
			"rich": cluster.Running, "plain": cluster.Running, "asleep": cluster.Suspended, "stopped": cluster.Stopped,
		}, 0)
		if now := k.count(address(h.rich) + ":9000").finish(); now <= last {
			t.Errorf("the program had counted to %d and is at %d", last, now)
		}
		if got := k.inside("plain", "cat /dev/shm/memory"); got != "kept" {
			t.Errorf("what ran on the other host has %q in its memory", got)
		}
		h.checkAll(k)
	})
	t.Run("power cut", func(t *testing.T) {
		k := sharedLab(t)
		k.vz("set", "stopped", "--onboot", "yes")
		for _, m := range k.lab.Machines() {
			if err := m.CutPower(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range k.lab.Machines() {
			if err := m.Reconnect(t.Context(), k.lab); err != nil {
				t.Fatal(err)
			}
		}
		k.waitForStates(map[string]cluster.ContainerState{"rich": cluster.Running, "plain": cluster.Running}, 1)
		k.waitForStates(map[string]cluster.ContainerState{"stopped": cluster.Running, "asleep": cluster.Suspended}, 0)
		h.checkAll(k)
	})
}

// TestHungAgentIsRestarted runs a remedy of docs/recovery.md that needs the real unit of the agent.
func TestHungAgentIsRestarted(t *testing.T) {
	runAlone(t)
	k := ownLab(t, vm.Options{Hosts: 1, Binary: shared.vzcluster, Memory: 768 << 20, NoProfiles: true})
	k.run("web", "busybox")
	k.inside("web", "touch /dev/shm/mark")
	// A frozen agent handles no signal, so systemd must kill it.
	k.administer(`cd /sys/fs/cgroup; mkdir hung; echo 1 >hung/cgroup.freeze
		systemctl show -P MainPID vzcluster >hung/cgroup.procs; systemctl restart vzcluster; rmdir hung`)
	k.waitForCluster()
	k.inside("web", "cat /dev/shm/mark")
}

// A removed host must boot without its containers.
func TestDisabledAgentStartsNoContainer(t *testing.T) {
	runAlone(t)
	k := ownLab(t, vm.Options{Hosts: 1, Binary: shared.vzcluster, Memory: 768 << 20, NoProfiles: true})
	k.run("web", "busybox")
	// The lab waits for an agent after a reboot, so this unit starts one after it has looked at the booted machine.
	k.administer(`cd /etc/systemd/system; cp /opt/lab/*.service .
		sed -i 's|exec sh /opt/lab/start|grep -v ^systemctl /opt/lab/start >/run/start; sh /run/start|' lab.service
		systemctl enable vzcluster vzcluster-shutdown; systemctl disable vzcluster
		printf '%s\n' '[Unit]' After=multi-user.target '[Service]' Type=oneshot \
			'ExecStart=-sh -c "(systemctl is-active vzcluster; grep -c /containers/ /proc/mounts) >/run/seen"' \
			'ExecStart=systemctl start --no-block vzcluster' >/etc/systemd/system/look.service
		systemctl add-wants multi-user.target look.service`)
	k.reboot()
	k.waitForCluster()
	k.administer(`cat /run/seen >&2; test "$(xargs </run/seen)" = "inactive 0"`)
}

// bootFixture is a set of containers that use everything a host must set up again when it boots. "rich" and the
// suspended "asleep" are on one host, "plain" and "stopped" on the other.
type bootFixture struct {
	rich, plain api.Container
	limits      string
}

func (k *kit) newBootFixture() *bootFixture {
	k.t.Helper()
	k.waitForCluster()
	k.vz("volume", "create", "data")
	k.vzAfterTest("volume", "rm", "-y", "data")
	k.vz("network", "create", "inner", "--overlay", "--pool", "10.79.0.0/24")
	k.vzAfterTest("network", "rm", "inner")
	h := &bootFixture{plain: k.run("plain", "busybox", "--host", "host1", "--network", "inner")}
	k.run("rich", "busybox", "--host", "host2", "--ram", "96M", "--pids", "99", "--volume", "data:/srv")
	k.vz("set", "rich", "--nic-add", "eth1,network=inner", "--publish", "8080:9000", "--firewall", "allow tcp/9000",
		"--firewall", "deny else")
	k.installProgram("rich", shared.traffic, "serve :9000 /var/log/counter")
	k.run("asleep", "busybox", "--host", "host2")
	k.inside("rich", "echo kept | tee /srv/file > /root/file")
	for _, name := range []string{"plain", "asleep"} {
		k.inside(name, "echo kept | tee /root/file > /dev/shm/memory") // /dev/shm is empty after each start
	}
	k.run("stopped", "busybox", "--host", "host1")
	k.vz("stop", "stopped")
	for _, m := range k.lab.Machines() {
		k.on(m.Name, "sync") // unsynced data may be lost with the power
	}
	k.vz("suspend", "asleep") // a suspend syncs by itself
	h.rich = vzJSON[api.Container](k, "show", "rich")
	h.limits = k.limits(h.rich.Host, h.rich.ID)
	h.checkRich(k)
	return h
}

// checkAll checks all containers, including the suspended one.
func (h *bootFixture) checkAll(k *kit) {
	k.t.Helper()
	h.checkRich(k)
	k.vz("start", "asleep")
	for _, script := range []string{"cat /dev/shm/memory", "cat /root/file"} {
		if got := k.inside("asleep", script); got != "kept" {
			k.t.Errorf("in the resumed container, %s prints %q", script, got)
		}
	}
	k.vz("suspend", "asleep")
	if got := k.inside("plain", "cat /root/file"); got != "kept" {
		k.t.Errorf("the file of the other host's container has %q", got)
	}
}

func (h *bootFixture) checkRich(k *kit) {
	k.t.Helper()
	if now := vzJSON[api.Container](k, "show", "rich"); !slices.Equal(now.Addresses, h.rich.Addresses) ||
		now.Host != h.rich.Host {
		k.t.Errorf("it was %v on %s and is %v on %s", h.rich.Addresses, h.rich.Host, now.Addresses, now.Host)
	}
	if got := k.inside("rich", "cat /srv/file /root/file"); got != "kept\nkept" {
		k.t.Errorf("its volume and its layer have %q", got)
	}
	if now := k.limits(h.rich.Host, h.rich.ID); now != h.limits || !strings.Contains(now, "./pids.max:99") {
		k.t.Errorf("its limits were\n%s\nand are\n%s", h.limits, now)
	}
	for _, m := range k.lab.Machines() {
		k.count(m.Address + ":8080").finish()
	}
	// Nothing listens on this port, so a packet that passes the firewall is rejected at once.
	ctx, cancel := context.WithTimeout(k.t.Context(), 5*time.Second)
	defer cancel()
	if _, err := k.lab.Dial(ctx, address(h.rich)+":9"); !os.IsTimeout(err) {
		k.t.Errorf("its firewall lets everything through: %v", err)
	}
	k.waitFor("it reaches the other host's container over the overlay", func() error {
		_, err := k.try(nil, "exec", "rich", "--", "ping", "-c", "1", "-W", "10", address(h.plain))
		return err
	})
}

// reboot reboots all hosts in an orderly way.
func (k *kit) reboot() {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), 2*timeout)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	for _, m := range k.lab.Machines() {
		k.on(m.Name, "systemctl start vzcluster-shutdown")
	}
	for _, m := range k.lab.Machines() {
		g.Go(func() error { return m.Reboot(ctx, k.lab) })
	}
	if err := g.Wait(); err != nil {
		k.t.Fatal(err)
	}
}

// waitForStates waits until the containers have these states and this restart count.
func (k *kit) waitForStates(want map[string]cluster.ContainerState, restarted int) {
	k.t.Helper()
	for name, state := range want {
		k.waitFor(name+" is "+string(state), func() error {
			out, err := k.try(nil, "show", name, "-o", "json")
			if err != nil {
				return err // the cluster may have no leader yet
			}
			var c api.Container
			if err := json.Unmarshal([]byte(out), &c); err != nil {
				return err
			}
			if c.State != state || c.Restarted != restarted {
				return fmt.Errorf("the state is %s and was restarted %d times: %s", c.State, c.Restarted, c.Detail)
			}
			return nil
		})
	}
}
